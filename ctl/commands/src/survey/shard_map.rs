//! Where every shard is, in a few bytes each.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use ringfleet_proto::control::{Directory, ShardState};
use serde::Serialize;

/// In place of a device, for a shard without an owner.
const NOWHERE: i32 = -1;

#[derive(Debug, Hash, Serialize)]
pub(super) struct ShardMap {
    /// As `node/index`.
    devices: Vec<String>,
    /// By set and shard: the place of its device in `devices`.
    sets: BTreeMap<String, Vec<i32>>,
}

impl ShardMap {
    pub(super) fn of(directory: &Directory) -> Self {
        let mut members = Vec::from_iter(&directory.members);
        members.sort_by_key(|member| &member.name);
        let (mut devices, mut places) = (Vec::new(), BTreeMap::new());
        for member in members {
            for index in 0..member.devices.len() as u16 {
                places.insert((member.incarnation, index), devices.len() as i32);
                devices.push(format!("{}/{index}", member.name));
            }
        }
        let mut owners =
            BTreeMap::from_iter(directory.sets.iter().map(|set| (set.set, vec![NOWHERE; set.shards.into()])));
        for shard in directory.shards.iter().filter(|shard| shard.state != ShardState::Pending) {
            if let Some(owner) = owners.get_mut(&shard.set).and_then(|set| set.get_mut(usize::from(shard.index))) {
                *owner = places.get(&(shard.incarnation, shard.device)).copied().unwrap_or(NOWHERE);
            }
        }
        let sets = directory.sets.iter().filter_map(|set| Some((set.name.clone(), owners.remove(&set.set)?)));
        Self { devices, sets: sets.collect() }
    }

    /// Changes with the placement, unlike the directory's index, which changes with every entry of the log.
    pub(super) fn version(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    }
}
