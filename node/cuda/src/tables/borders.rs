//! The table of tags, by which each tenant's handlers find their own sets and those that are granted to them (C11).

use ringfleet_abi::border::{GRANTS_MAX, TENANT_NONE, tag_home};
use ringfleet_abi::{Border, SetId};
use ringfleet_kernels::geometry::{SETS_PER_DEVICE_MAX, TAG_SLOTS};

use super::{TableWrite, Tables};

/// While a node learns of a change, its sets may have the grants of before and of after it.
const _: () = assert!(SETS_PER_DEVICE_MAX as usize + 2 * GRANTS_MAX <= TAG_SLOTS);

/// What stays of a withdrawn grant. It matches no search, and ends none.
const WITHDRAWN: u64 = (TENANT_NONE as u64) << 48;

/// As `set_by_tag` in `device/send.cuh` reads it.
pub(super) fn tag_entry(tag: u32, tenant: u16, set: SetId) -> u64 {
    u64::from(tag) | u64::from(set.0) << 32 | u64::from(tenant) << 48
}

impl Tables {
    /// The first free place on the path of a search. Workers read the table at any time, so an entry stays where it is (C3).
    pub(super) fn tag_place(&self, tag: u32, tenant: u16) -> Option<usize> {
        let is_free = |at: &usize| {
            self.sets.values().all(|set| set.tag_place != *at && set.guests.iter().all(|(_, place)| place != at))
        };
        (0..TAG_SLOTS).map(|step| (tag_home(tag, tenant) as usize + step) % TAG_SLOTS).find(is_free)
    }

    pub(super) fn set_border(&mut self, set: SetId, border: Border) {
        let Some(known) = self.sets.get_mut(&set) else {
            self.borders.insert(set, border);
            return;
        };
        let actors_max = known.actors_per_shard.min(border.actors_per_shard);
        if std::mem::replace(&mut known.entry.actors_max, actors_max) != actors_max {
            let write = TableWrite::Set(known.place, known.entry);
            self.change(Some(write));
        }
        self.withdraw_grants(set, |guest| !border.guests.contains(&guest));
        for guest in border.guests() {
            if let Some(place) = self.tag_place(border.guest_tag, guest)
                && let Some(known) = self.sets.get_mut(&set)
                && known.guests.iter().all(|(granted, _)| *granted != guest)
            {
                known.guests.push((guest, place));
                self.change(Some(TableWrite::Tag(place, tag_entry(border.guest_tag, guest, set))));
            }
        }
    }

    pub(super) fn withdraw_grants(&mut self, set: SetId, is_withdrawn: impl Fn(u16) -> bool) {
        let Some(known) = self.sets.get_mut(&set) else { return };
        for (_, place) in Vec::from_iter(known.guests.extract_if(.., |(guest, _)| is_withdrawn(*guest))) {
            self.change(Some(TableWrite::Tag(place, WITHDRAWN)));
        }
    }
}
