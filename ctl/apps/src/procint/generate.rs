//! The built-in log: four months of made-up purchase orders. Some leave the built-in model, some stall, and the latest are still open.

use super::log::Log;
use crate::driver::dice::Dice;

pub(super) const CASES: u64 = 10_000;

/// From 2026-01-01 to the end of April, in Unix minutes.
const MINUTES: std::ops::Range<i64> = 20_454 * 1440..20_574 * 1440;
/// Each step with its chance per mille and its usual hours. A case ends with the chance that its activity's steps leave.
const STEPS: [(&str, &str, i64, i64); 18] = [
    ("", "Create order", 990, 1),
    ("", "Receive invoice", 10, 1),
    ("Create order", "Approve order", 980, 12),
    ("Create order", "Receive goods", 15, 100),
    ("Approve order", "Receive goods", 790, 110),
    ("Approve order", "Change price", 160, 24),
    ("Approve order", "Cancel order", 35, 48),
    ("Approve order", "Receive invoice", 10, 60),
    ("Change price", "Approve order", 950, 12),
    ("Change price", "Receive goods", 50, 100),
    ("Receive goods", "Receive invoice", 995, 48),
    ("Receive invoice", "Pay invoice", 820, 170),
    ("Receive invoice", "Block payment", 175, 10),
    ("Block payment", "Release payment", 940, 70),
    ("Block payment", "Pay invoice", 30, 70),
    ("Release payment", "Pay invoice", 900, 48),
    ("Release payment", "Block payment", 100, 24),
    ("Pay invoice", "Pay invoice", 4, 100),
];

pub(super) fn log(seed: u64, cases: u64) -> Log {
    let (mut log, mut dice) = (Log::new(), Dice::new(seed));
    for case in 0..cases {
        log.cases.push(format!("PO-{:05}", case + 1));
        let mut minute = MINUTES.start + (MINUTES.end - MINUTES.start - 1440) * case as i64 / cases as i64;
        let mut activity = "";
        loop {
            let mut roll = dice.within(0..1000);
            let taken = STEPS.iter().filter(|step| step.0 == activity).find(|step| {
                roll -= step.2;
                roll < 0
            });
            let Some(&(_, next, _, hours)) = taken else { break };
            minute += dice.within(hours * 15..hours * 105) * if dice.one_in(25) { 4 } else { 1 };
            if minute >= MINUTES.end {
                break;
            }
            activity = next;
            log.push(case, activity, i128::from(minute) * 60_000_000_000).expect("the constants are within the limits");
        }
    }
    log.sort();
    log
}
