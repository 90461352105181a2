//! The segments of durable topics that a group's nodes have stored, until a checkpoint commits them or a rollback drops them (C5).
//!
//! A node reports the segments from before a cut before its part, and those of a shard before that migrates. So the checkpoint `k` has
//! exactly the reported segments with a stamp below `k`, whoever owns their publishers by then.

use super::{Cut, Group, Groups, Staged};
use ringfleet_control::topics::{Folder, Segment, StoredTopic};

impl Group {
    /// The topics of the cut in progress, with its segments.
    pub(super) fn topics_of(&self, cut: &Cut, time_ms: u64) -> Vec<StoredTopic> {
        let covered = self.staged.iter().filter(|(_, segment)| segment.id.stamp < self.last_cut);
        let own = covered.chain(&cut.moved).filter(|(folder, _)| !self.may_repeat_deleted(*folder));
        let (segments, mut topics): (Staged, _) = (own.copied().collect(), cut.topics.clone());
        for topic in &mut topics {
            let folder = topic.log.home.as_ref().map(|home| home.folder);
            for (_, segment) in segments.iter().filter(|(of, _)| Some(*of) == folder) {
                topic.log.append(*segment, time_ms);
            }
        }
        topics
    }

    /// C5: a rollback to before a topic's deletion publishes its messages again, and nodes cannot tell them from those for its successor.
    /// That one takes effect with the next checkpoint, so it begins after that.
    fn may_repeat_deleted(&self, folder: Folder) -> bool {
        let is_rolled_back = self.recovery.as_ref().is_some_and(|recovery| recovery.id > self.committed());
        is_rolled_back && self.deleted_topics.contains(&folder.tag)
    }
}

impl Groups {
    pub(crate) fn topic_deleted(&mut self, name: &str, folder: Folder) {
        if let Some(group) = self.by_name.get_mut(name) {
            group.deleted_topics.insert(folder.tag);
        }
    }

    /// A topic of the group was declared or deleted. Only nodes that store topics may get the group's shards from now on.
    pub(crate) fn topics_changed(&mut self, index: u64, name: &str) {
        if let Some(group) = self.by_name.get_mut(name) {
            group.packed_journal = true;
            group.cut_again(index);
        }
    }

    /// A node has stored segments in the timeline of `recovery`: in the group's store, or for `moving_cut` in the next one.
    pub(crate) fn stage(
        &mut self,
        (incarnation, name): (u64, &str),
        (prefix, recovery): (&str, u64),
        moving_cut: Option<u64>,
        segments: impl Iterator<Item = (Folder, Segment)>,
    ) {
        let is_current = |group: &&mut Group| {
            group.prefix == prefix && group.recovery.as_ref().map_or(0, |last| last.id) == recovery
        };
        let Some(group) = self.by_name.get_mut(name).filter(is_current) else { return };
        let (committed, last_cut) = (group.committed(), group.last_cut);
        let is_awaited = group.cut.as_ref().is_some_and(|cut| cut.uploads.get(&incarnation) == Some(&None));
        for staged in segments {
            let id = staged.1.id;
            // An older stamp is that of a repeated report.
            if id.stamp < committed || id.incarnation != incarnation {
                continue;
            }
            match (&mut group.cut, moving_cut) {
                (Some(cut), Some(moving)) if cut.is_moving && moving == last_cut && is_awaited => {
                    cut.moved.insert(staged);
                }
                (_, Some(_)) => {}
                // The manifest may have been handed out, and must not change. Only a set that was deleted publishes so late.
                (Some(cut), None) if id.stamp < last_cut && !is_awaited && !cut.moved.contains(&staged) => {}
                (_, None) => _ = group.staged.insert(staged),
            }
        }
    }
}
