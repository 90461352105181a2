//! A device process's [`Profile`] in the memory that it shares with its agent: a sequence lock, a length, and four words for each activity.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicU64, Ordering, fence};

use super::shared::SharedMap;
use crate::profile::{ACTIVITIES_MAX, Activity, Profile, Spent};

const SEQUENCE: usize = 0;
const LENGTH: usize = 1;

fn word(map: &SharedMap, at: usize) -> &AtomicU64 {
    // SAFETY: within the part (asserted by `at`), which lives as long as the map, and aligned; both sides only use atomic accesses of this size.
    unsafe { AtomicU64::from_ptr(map.profile().at::<u64>(at)) }
}

fn entry(map: &SharedMap, index: usize) -> [&AtomicU64; 4] {
    [0, 1, 2, 3].map(|at| word(map, 4 * (index + 1) + at))
}

/// Device process: replaces the profile.
pub fn write(map: &SharedMap, profile: &Profile) {
    let sequence = word(map, SEQUENCE).load(Ordering::Relaxed) | 1;
    word(map, SEQUENCE).store(sequence, Ordering::Relaxed);
    // Release: pairs with the fence in `read`. Who has seen a new word finds the sequence changed.
    fence(Ordering::Release);
    let mut length = 0;
    for (activity, spent) in profile.iter().take(ACTIVITIES_MAX) {
        let values = [activity.encode(), spent.ns, spent.copies, spent.bytes];
        entry(map, length).into_iter().zip(values).for_each(|(word, value)| word.store(value, Ordering::Relaxed));
        length += 1;
    }
    word(map, LENGTH).store(length as u64, Ordering::Relaxed);
    // Release: pairs with the first load in `read`, and publishes the entries.
    word(map, SEQUENCE).store(sequence.wrapping_add(1), Ordering::Release);
}

/// Agent: `None` while the profile is being written, or if it holds what no device writes.
#[must_use]
pub fn read(map: &SharedMap) -> Option<Profile> {
    let sequence = word(map, SEQUENCE).load(Ordering::Acquire);
    let length = word(map, LENGTH).load(Ordering::Relaxed).min(ACTIVITIES_MAX as u64) as usize;
    let mut profile = Profile::default();
    for index in 0..length {
        let [activity, ns, copies, bytes] = entry(map, index).map(|word| word.load(Ordering::Relaxed));
        profile.add(Activity::decode(activity)?, Spent { ns, copies, bytes });
    }
    fence(Ordering::Acquire);
    (sequence.is_multiple_of(2) && word(map, SEQUENCE).load(Ordering::Relaxed) == sequence).then_some(profile)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::{Direction, HostPhase, Phase};
    use crate::shm::shape::SMALL;

    #[test]
    fn a_profile_arrives_whole_or_not_at_all_and_loses_only_handlers_beyond_the_limit() {
        let map = SharedMap::create(SMALL).expect("memory");
        let others = [Activity::Elapsed].into_iter().chain(Phase::ALL.map(Activity::Phase));
        let others = others.chain(HostPhase::ALL.map(Activity::Host)).chain(Direction::ALL.map(Activity::Copy));
        let mut profile = Profile::default();
        profile.extend(others.clone().map(|it| (it, Spent { ns: it.encode(), copies: 2, bytes: u64::MAX })));
        write(&map, &profile);
        assert_eq!(read(&map).as_ref(), Some(&profile));

        profile.extend((0..2000).map(|kind| (Activity::handler("a", kind), Spent::ns(1))));
        write(&map, &profile);
        let arrived = read(&map).expect("whole");
        assert_eq!(arrived.iter().count(), ACTIVITIES_MAX);
        others.for_each(|it| assert_eq!(arrived.of(it), profile.of(it)));

        word(&map, SEQUENCE).fetch_add(1, Ordering::Relaxed);
        assert_eq!(read(&map), None, "half written");
        write(&map, &profile);
        word(&map, LENGTH).store(u64::MAX, Ordering::Relaxed);
        assert_eq!(read(&map), Some(arrived));
        entry(&map, 0)[0].store(3 << 48 | 99, Ordering::Relaxed);
        assert_eq!(read(&map), None, "no such phase");
    }
}
