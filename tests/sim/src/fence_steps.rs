//! The steps of leases and fences: told to [`c2_lease`](crate::checks::c2_lease), and written into a trace for [`crate::fence_trace`].
//!
//! Renewals, grants, elections, views and frames are told by the code that takes the step (`tracing`, target `fence`); what the log
//! says and what devices execute is seen by the observer. None of it is part of the trace's hash: a run is the same run whether it is
//! written or not.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock, Weak};

use ringfleet_coordinator_core::MemberState;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, NoSubscriber};
use tracing::{Dispatch, Event, Metadata, Subscriber};

use crate::checks::Violation;
use crate::checks::c2_lease::Leases;
use crate::cluster::Cluster;
use crate::exec::{HostId, current_host, lock};
use crate::observe::Checks;
use crate::scenario::Scenario;
use crate::world::name_of;

/// The target of the events that are steps.
const TARGET: &str = "fence";

/// Takes the steps out of the code's own log; everything else goes on to where it went before.
pub struct FenceLog {
    /// Weak: `tracing` holds its listeners on other threads, too, and what is left of a run must not be dropped there.
    run: (Weak<Cluster>, Weak<Checks>),
    before: Dispatch,
}

impl FenceLog {
    /// Of one run.
    #[must_use]
    pub fn new(cluster: &Arc<Cluster>, checks: &Arc<Checks>) -> Self {
        Self::of((Arc::downgrade(cluster), Arc::downgrade(checks)))
    }

    fn of(run: (Weak<Cluster>, Weak<Checks>)) -> Self {
        // While a process has only one subscriber, `tracing` asks the thread that first reaches an event whether anybody listens,
        // and remembers the answer. A thread without a run would turn the steps off for all.
        static SECOND: OnceLock<Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| Dispatch::new(NoSubscriber::new()));
        Self { run, before: tracing::dispatcher::get_default(Dispatch::clone) }
    }
}

/// The words of an event.
#[derive(Default)]
struct Words {
    step: String,
    fields: Vec<(&'static str, u64)>,
}

impl Words {
    fn check(&self, scenario: &Scenario, leases: &mut Leases, now_ns: u64) -> Result<(), Violation> {
        let Some(&(_, of)) = self.fields.iter().find(|(name, _)| *name == "incarnation") else { return Ok(()) };
        match self.step.as_str() {
            "granted" => leases.grant(of, now_ns, scenario.lease_ms),
            "accepted" if !scenario.has_wrong_clock() => leases.accept(of, now_ns)?,
            _ => {}
        }
        Ok(())
    }
}

impl Visit for Words {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.push((field.name(), value));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            self.step = format!("{value:?}");
        }
    }
}

impl Subscriber for FenceLog {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if metadata.target() == TARGET { Interest::always() } else { self.before.register_callsite(metadata) }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == TARGET || self.before.enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        if event.metadata().target() != TARGET {
            return self.before.event(event);
        }
        let mut words = Words::default();
        event.record(&mut words);
        let (Some(cluster), Some(checks)) = (self.run.0.upgrade(), self.run.1.upgrade()) else { return };
        let core = &cluster.world.core;
        if core.trace.is_written() {
            core.trace.step(core.now_ns(), &words.step, &name_of(current_host()), &words.fields);
        }
        if let Err(violation) = words.check(cluster.scenario, &mut lock(&checks.leases), core.now_ns()) {
            cluster.violation(violation);
        }
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.before.new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.before.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.before.record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        self.before.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.before.exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.before.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.before.try_close(span)
    }
}

/// What the observer has told of the log and of devices.
#[derive(Debug, Default)]
pub struct FenceSteps {
    /// The state that a coordinator showed last, by host: its start and the index.
    applied: BTreeMap<HostId, (u64, u64)>,
    /// Incarnations that have joined, and whether it was told that they are gone.
    members: BTreeMap<u64, bool>,
    /// The last millisecond in which an incarnation was seen to execute.
    executed: BTreeMap<u64, u64>,
}

impl FenceSteps {
    /// Looks at what the log has said since the last step.
    pub fn look(&mut self, cluster: &Cluster) {
        let core = &cluster.world.core;
        for (host, start, service) in cluster.services() {
            let state = service.group.published().state();
            let shown = (start, state.applied_index());
            if self.applied.insert(host, shown) == Some(shown) {
                continue;
            }
            for member in state.members() {
                let fields = [("incarnation", member.incarnation), ("index", member.since_index)];
                let gone = self.members.entry(member.incarnation).or_insert_with(|| {
                    core.trace.step(core.now_ns(), "joined", &member.name, &fields[..1]);
                    false
                });
                if !member.is_alive() && !*gone {
                    *gone = true;
                    let step = if member.state == MemberState::Left { "left" } else { "lost" };
                    core.trace.step(core.now_ns(), step, &member.name, &fields);
                }
            }
        }
    }

    /// A device of an incarnation has handled a message.
    pub fn executed(&mut self, cluster: &Cluster, host: HostId, incarnation: u64) {
        let core = &cluster.world.core;
        let now_ms = core.now_ns() / 1_000_000;
        if self.executed.insert(incarnation, now_ms) != Some(now_ms) {
            core.trace.step(core.now_ns(), "executed", &name_of(host), &[("incarnation", incarnation)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_heard_although_another_thread_reached_it_first() {
        let is_heard = || tracing::enabled!(target: TARGET, tracing::Level::TRACE);
        let _listening = tracing::subscriber::set_default(FenceLog::of(Default::default()));
        assert!(!std::thread::spawn(is_heard).join().expect("it does not panic"));
        assert!(is_heard());
    }
}
