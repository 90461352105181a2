//! The rows with skewed keys: `bank` and `sums`, each beside the same load with uniform keys.

use ringfleet_abi::{Envelope, WorkerCounters};
use ringfleet_actor::Message;
use ringfleet_actors::bank::{Audit, OPENING_BALANCE, Open, Start, Totals, TotalsAsked};
use ringfleet_actors::sums::{ADDS_PER_STEP, StartSums};

use super::rig::{BenchError, Rig};
use super::{Plan, Row};

const ACTORS_MAX: u64 = 1 << 20;
const LIMIT_NS: u64 = 30_000_000_000;

/// What its chains do.
#[derive(Clone, Copy)]
enum Work {
    /// Counts messages.
    Bank,
    /// Counts additions, merged ones included.
    Sums { combine: bool },
}

/// The name of each row, its work, and whether its keys follow a Zipf distribution.
const LOADS: [(&str, Work, bool); 5] = [
    ("bank, uniform keys", Work::Bank, false),
    ("bank, Zipf 1.1", Work::Bank, true),
    ("sums, uniform keys", Work::Sums { combine: false }, false),
    ("sums, Zipf 1.1", Work::Sums { combine: false }, true),
    ("sums with a combiner, Zipf 1.1", Work::Sums { combine: true }, true),
];

pub(super) fn run(
    rig: &mut Rig,
    plan: &Plan,
    rows: &mut Vec<Row>,
    note: &mut impl FnMut(&str),
) -> Result<(), BenchError> {
    let actors = plan.actors.iter().copied().max().unwrap_or(plan.others).min(ACTORS_MAX);
    for (what, work, zipf) in LOADS {
        note(what);
        let (count, per_second, check) = measure(rig, plan, actors, work, zipf)?;
        rows.push(Row::rate(what, actors, count, per_second, check));
    }
    Ok(())
}

fn measure(rig: &mut Rig, plan: &Plan, actors: u64, work: Work, zipf: bool) -> Result<(u64, f64, String), BenchError> {
    let (name, chains_max) = if matches!(work, Work::Bank) { ("bank", 8 << 10) } else { ("sums", 32 << 10) };
    let chains = (plan.in_flight / (ADDS_PER_STEP + 1)).clamp(1, chains_max) as u32;
    let before = rig.deploy(name, actors)?;
    tell(rig, &Open { accounts: actors })?;
    let opened = rig.settled_after(&before, actors)?;

    let (began_ns, until_ms) = (rig.now_ns(), rig.clock.wall_ms() + plan.millis);
    let mut chain = Start::new(actors as u32, chains, u32::MAX, zipf).chain;
    chain.until_ms = until_ms;
    match work {
        Work::Bank => tell(rig, &Start { chain })?,
        Work::Sums { combine } => tell(rig, &StartSums { chain, combine: combine.into() })?,
    }
    // The rate is that between the first quarter and the end, when all chains run.
    let mut look_at = |millis: u64| {
        while rig.now_ns() < began_ns + millis * 1_000_000 {
            rig.drain();
            std::hint::spin_loop();
        }
        let WorkerCounters { handled, merged, .. } = rig.fresh();
        (handled + merged, rig.now_ns())
    };
    let ((first, first_ns), (last, last_ns)) = (look_at(plan.millis / 4), look_at(plan.millis * 9 / 10));
    let mut per_second = (last - first) as f64 * 1e9 / (last_ns - first_ns) as f64;
    rig.until("the end of the chains", LIMIT_NS + plan.millis * 1_000_000, |rig| rig.clock.wall_ms() > until_ms)?;
    let ended = rig.settled_after(&opened, 1)?;

    tell(rig, &Audit { accounts: actors })?;
    rig.settled_after(&ended, 2 * actors - 1)?;
    let totals = ask_totals(rig)?;
    rig.withdraw()?;
    let count = match work {
        Work::Bank => 3 * totals.transfers,
        Work::Sums { .. } => {
            per_second *= ADDS_PER_STEP as f64 / (ADDS_PER_STEP + 1) as f64;
            totals.transfers
        }
    };
    let found = (totals.balance, u64::from(totals.accounts), totals.finished);
    let expected = (actors as i64 * OPENING_BALANCE, actors, chains);
    let check = if found == expected {
        "ok".into()
    } else {
        format!("balance, accounts and ended chains are {found:?}, expected {expected:?}")
    };
    Ok((count, per_second, check))
}

fn push(rig: &mut Rig, message: Envelope) -> Result<(), BenchError> {
    rig.until("room in the device", LIMIT_NS, |rig| rig.device.push_ingress(&[message]) == 1)
}

fn tell<M: Message>(rig: &mut Rig, message: &M) -> Result<(), BenchError> {
    push(rig, rig.message(0, 0, message))
}

fn ask_totals(rig: &mut Rig) -> Result<Totals, BenchError> {
    push(rig, rig.message(0, 1, &TotalsAsked {}))?;
    let mut out = [Envelope::default(); 2];
    rig.until("the totals", LIMIT_NS, |rig| rig.device.poll_egress(&mut out) != 0)?;
    Ok(Totals::from_envelope(&out[0]).unwrap_or_default())
}
