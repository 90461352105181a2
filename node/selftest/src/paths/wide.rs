//! The paths of wide actors. Each deploys both wide types, so that all run the same kernel.

use ringfleet_probes::relay::{Mark, Read};
use ringfleet_probes::wide::{Parcel, Ship, Stir, WORDS};

use super::Lap;
use crate::outcome::Step;
use crate::rig::Rig;

/// Loops of a block on every worker, and loops of a warp with scratch memory.
pub(super) fn loops(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (fields, depots, mut slots) = (lap.sets[0], lap.sets[1], Vec::new());
    for at in 0..fields.count() * lap.scale {
        fields.tell(&mut slots, at % fields.count(), &Stir { steps: 2, left: 0 });
        fields.ask(&mut slots, at % fields.count(), &Read {});
    }
    for at in 0..3 * depots.count() * lap.scale {
        depots.tell(&mut slots, at % depots.count(), &Mark { value: lap.bits(at) });
    }
    rig.run(slots)?;
    Ok(rig.counters.handled)
}

/// Parcels of three sizes: between workers, within one, from the host and back to it.
pub(super) fn bulk(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (depots, mut slots) = (lap.sets[1], Vec::new());
    for (round, words) in (0..3 * lap.scale).zip([WORDS as u64, 200, 3_001].into_iter().cycle()) {
        for (from, to) in [(0, 5), (4, 1), (2, 3)] {
            depots.tell(&mut slots, from, &Ship { seed: lap.bits(round << 4 | from), to, words });
        }
    }
    depots.tell(&mut slots, 7, &Parcel { words: std::array::from_fn(|at| lap.bits(at as u64) as u32) });
    depots.ask(&mut slots, 7, &Read {});
    rig.run(slots)?;
    Ok(rig.counters.bulk_in)
}

/// One worker owns all loops. They get longer from lap to lap, until they are worth stealing.
pub(super) fn stealing(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (fields, mut slots) = (lap.sets[0], Vec::new());
    (0..fields.count()).for_each(|key| fields.tell(&mut slots, key, &Stir { steps: 8 * lap.scale as u32, left: 5 }));
    rig.run(slots)?;
    Ok(rig.counters.stolen_in_grid + rig.counters.stolen_in_cluster)
}
