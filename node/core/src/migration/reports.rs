//! Reports wait for those of the same kind that are about to follow, so that a batch of migrations takes each step in one log record.
//!
//! A migration that is alone never waits. Failures are reported at once, and may overtake: the coordinator then ignores what was held.

use ringfleet_control::limits::MIGRATION_BATCH_MAX;
use ringfleet_control::migration::{MigrationEvent, MigrationPhase, MigrationReport};
use ringfleet_proto::now::NS_PER_MS;

use super::{Context, Migration, Step};
use crate::action::Action;
use crate::limits::{COMMIT_DELAY_MS, REPORT_DELAY_MS};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Prepared,
    Loaded,
    Done,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Prepared, Self::Loaded, Self::Done];

    fn of(event: &MigrationEvent) -> Self {
        match event {
            MigrationEvent::Prepared => Self::Prepared,
            MigrationEvent::Loaded { .. } => Self::Loaded,
            _ => Self::Done,
        }
    }

    fn delay_ns(self) -> u64 {
        NS_PER_MS * if self == Self::Loaded { COMMIT_DELAY_MS } else { REPORT_DELAY_MS }
    }
}

/// The held reports of one kind.
#[derive(Debug, Default)]
struct Batch {
    reports: Vec<MigrationReport>,
    /// The migrations that they are of. One within this node is done twice.
    migrations: usize,
    due_ns: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Reports([Batch; Kind::ALL.len()]);

impl Reports {
    pub fn is_empty(&self) -> bool {
        self.due_ns().is_none()
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.0.iter().filter_map(|batch| batch.due_ns).min()
    }

    /// Adds a migration's events to the batches of their kinds.
    pub fn hold(&mut self, now_ns: u64, migration: &mut Migration) {
        let id = migration.view.id;
        for event in migration.events.drain(..) {
            let kind = Kind::of(&event);
            let batch = &mut self.0[kind as usize];
            batch.due_ns.get_or_insert(now_ns + kind.delay_ns());
            batch.migrations += usize::from(batch.reports.last().is_none_or(|last| last.id != id));
            batch.reports.push(MigrationReport { id, event });
        }
    }

    /// Sends the batches that are full or overdue, or that none of `all` is about to join.
    pub fn release(&mut self, all: &[Migration], cx: &mut Context<'_>) {
        for (kind, batch) in Kind::ALL.into_iter().zip(&mut self.0) {
            let Some(due_ns) = batch.due_ns else { continue };
            let may_grow = batch.migrations < MIGRATION_BATCH_MAX && cx.now.mono_ns < due_ns;
            if !may_grow || !all.iter().any(|migration| migration.owes(kind)) {
                let reports = std::mem::take(batch).reports;
                reports.into_iter().for_each(|report| cx.effects.push(Action::ReportMigration(report)));
            }
        }
    }
}

impl Migration {
    /// Whether this node is at work on the step that ends with such a report.
    fn owes(&self, kind: Kind) -> bool {
        let arrives = self.is_target && !self.failed;
        match self.view.phase {
            MigrationPhase::Preparing => kind == Kind::Prepared && arrives && !self.prepared,
            MigrationPhase::Transferring => {
                kind == Kind::Loaded && arrives && self.began.is_some() && self.times.loaded.is_none()
            }
            MigrationPhase::Committed | MigrationPhase::Aborted => kind == Kind::Done && self.step != Step::Finished,
        }
    }
}
