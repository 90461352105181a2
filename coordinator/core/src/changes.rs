//! Which parts of the view changed last, so that who follows it is sent those and no others (C1).
//!
//! ```text
//!   a record changes a member, a set, a shard --> Changes::note(index, part): the only place that raises the placement index
//!   who has the view of index h               --> the parts noted after h, as they are now: there, or gone
//!             h is before all that is remembered --> nothing: the whole view is sent
//! ```
//! This is part of the state: every coordinator remembers the same, also after a snapshot, so a new leader goes on where the last one was.
//! Whatever is forgotten costs a longer answer and nothing else. That no change goes unnoted is looked at after every record
//! ([`ClusterState::check_since`](crate::ClusterState::check_since)), and once more by whoever puts a change and a view together (`NodeView::changed`).

use crate::limits::CHANGES_KEPT;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

record! {
    /// A part of the view.
    #[derive(Copy, PartialOrd, Ord)]
    pub(crate) enum Part {
        Coordinators,
        /// By node id.
        Member(u32),
        /// By set id.
        Set(u16),
        /// By packed shard id.
        Shard(u32),
        Migrations,
        Groups,
        /// Not in the view: nodes read the tables after each one.
        Tables,
        /// Not in the view: nodes get the durable topics before it.
        Topics,
        /// The same for grants and bounds on actors.
        Borders,
    }
}

record! {
    /// What is remembered.
    #[derive(Default)]
    pub struct Changes {
        /// The last record that changed a part: the placement index. A snapshot has it as a field of its own.
        #[serde(skip)]
        view_index: u64,
        /// Nothing that changed after this record is forgotten.
        from_index: u64,
        /// By the record that changed it.
        parts: BTreeSet<(u64, Part)>,
    }
}

impl Changes {
    /// The same memory, at this placement index.
    pub(crate) fn at(self, view_index: u64) -> Self {
        Self { view_index, ..self }
    }

    pub(crate) const fn view_index(&self) -> u64 {
        self.view_index
    }

    /// The record at `index` changes this part of the view.
    pub(crate) fn note(&mut self, index: u64, part: Part) {
        self.view_index = index;
        self.parts.insert((index, part));
        if self.parts.len() > CHANGES_KEPT
            && let Some((oldest, _)) = self.parts.pop_first()
        {
            self.from_index = oldest;
        }
    }

    /// What changed after the record at `index`, once each; `None` if some of it is forgotten.
    pub(crate) fn since(&self, index: u64) -> Option<BTreeSet<Part>> {
        let after = (index + 1, Part::Coordinators);
        (index >= self.from_index).then(|| self.parts.range(after..).map(|&(_, part)| part).collect())
    }

    /// Whether nothing but `part` is known to have changed after the record at `index`.
    pub(crate) fn is_only_since(&self, index: u64, part: Part) -> bool {
        let after = (index.saturating_add(1), Part::Coordinators);
        index >= self.from_index && self.parts.range(after..).all(|&(_, changed)| changed == part)
    }

    /// Hashes the youngest of them.
    pub(crate) fn hash_recent(&self, kept: usize, hasher: &mut impl Hasher) {
        hasher.write_usize(self.parts.len().min(kept));
        self.parts.iter().rev().take(kept).for_each(|noted| noted.hash(hasher));
    }
}
