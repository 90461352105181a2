//! The paths of an actor that was written in Python and uploaded, with windows and a model.

use ringfleet_abi::{DeadReason, Envelope};

use super::Lap;
use crate::card::{Pay, Spree};
use crate::models::{forest, number};
use crate::outcome::Step;
use crate::rig::Rig;
use crate::set::Set;

const MINUTE_MS: u64 = 60_000;
/// An hour before a midnight, so that the first lap ends a period of the daily window.
const FIRST_MS: u64 = 1_767_222_000_000;
/// The payments of each card in a lap of scale 1.
const PAYMENTS: u64 = 8;
/// The event time that one lap spans. Windows slide within it, and its last payments may be too old.
const LAP_MS: u64 = 150 * MINUTE_MS;

fn bind_model(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step {
    let set = lap.sets[0];
    rig.bind(set, &set.actor_type().tables()[0], lap.number + 1, bytemuck::cast_slice(&forest(lap.bits(0))))
}

/// Clients pay, out of order by up to 100 minutes. Then each card of the first half pays at one of the second.
pub(super) fn payments(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (set, keys, rounds) = (lap.sets[0], lap.sets[0].count(), PAYMENTS * lap.scale);
    bind_model(rig, lap)?;

    let (began_ms, mut slots) = (FIRST_MS + u64::from(lap.number) * LAP_MS, Vec::new());
    for at in 0..keys * rounds {
        let bits = lap.bits(at);
        let late_ms = if bits.is_multiple_of(4) { (bits >> 8) % (100 * MINUTE_MS) } else { 0 };
        let at_ms = began_ms + at / keys * LAP_MS / rounds - late_ms;
        set.ask(&mut slots, at % keys, &Pay { at_ms, shop: bits >> 58, amount: number(bits).into() });
    }
    rig.run(slots)?;

    let mut slots = Vec::new();
    for key in 0..keys / 2 {
        set.tell(&mut slots, key, &Spree { seed: lap.bits(key), at_ms: began_ms + LAP_MS, keys: keys as u32, left: 1 });
    }
    rig.run(slots)?;
    // A handler that faults on both devices gives equal results too.
    Ok(if rig.counters.failures == 0 { rig.counters.handled } else { 0 })
}

/// A spree among no keys divides by zero after it has changed every window, on a GPU in place. Every fourth card gets no other message.
pub(super) fn undo(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (set, keys, rounds) = (lap.sets[0], lap.sets[0].count(), PAYMENTS * lap.scale);
    bind_model(rig, lap)?;

    let (began_ms, mut slots) = (FIRST_MS + u64::from(lap.number) * LAP_MS, Vec::new());
    for at in 0..keys * rounds {
        let (seed, key, at_ms) = (lap.bits(at), at % keys, began_ms + at / keys * LAP_MS / rounds);
        let is_bad = key.is_multiple_of(4) || seed.is_multiple_of(4);
        set.tell(&mut slots, key, &Spree { seed, at_ms, keys: 0, left: is_bad.into() });
    }
    rig.run(slots)?;
    Ok(rig.counters.dead[DeadReason::HandlerFailed as usize])
}

/// A chain of payments. It begins later than any lap, and than any shorter chain ends.
pub(super) fn spree(set: Set, slots: &mut Vec<Envelope>, key: u64, seed: u64, steps: u32) {
    let at_ms = 2 * FIRST_MS + u64::from(steps) * MINUTE_MS;
    set.tell(slots, key, &Spree { seed, at_ms, keys: set.count() as u32, left: steps - 1 });
}
