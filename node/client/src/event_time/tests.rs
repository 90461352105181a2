use ringfleet_seed::Rng;

use super::*;

const NOW_MS: u64 = 1_000_000;
const SHARDS: usize = 3;

/// A row's partition, position and time.
type Row = (usize, usize, u64);

fn push(pacer: &mut Pacer<Vec<Row>>, partition: usize, first: usize, times: &[u64]) {
    pacer.push(partition, (first..).zip(times).map(|(at, time)| (partition, at, *time)).collect(), times.to_vec());
}

/// The steps as text: each row's time, after `L` if it is late or `W` if it is wild, and watermarks in brackets.
fn plan(pacer: &mut Pacer<Vec<Row>>) -> String {
    let words = pacer.plan(NOW_MS, |_, _| Stored::default()).into_iter().flat_map(|step| match step {
        Step::Rows(batch, rows, fate) => {
            let sign = if fate == Fate::OnTime { String::new() } else { format!("{fate:?}")[..1].to_owned() };
            batch[rows].iter().map(|row| format!("{sign}{}", row.2)).collect()
        }
        Step::Watermark(time) => vec![format!("[{time}]")],
        Step::Done(_) => Vec::new(),
    });
    Vec::from_iter(words).join(" ")
}

fn file(times: &[u64]) -> String {
    let mut pacer = Pacer::new(Rule::new(5, Some(10)), 1);
    push(&mut pacer, 0, 0, times);
    pacer.set_supply(0, Supply::Ended);
    plan(&mut pacer)
}

#[test]
fn an_outlier_is_diverted_and_a_real_gap_advances_the_watermark() {
    assert_eq!(file(&[101, 114, 109, 115, 109, 110]), "[90] 101 [100] 114 109 [110] 115 L109 110");
    assert_eq!(file(&[101, 9000, 102, 103]), "[90] 101 W9000 102 103");
    assert_eq!(file(&[9000, 101, 102]), "W9000 [90] 101 102");
    assert_eq!(file(&[101, 9000, 8999, 9001, 102]), "[90] 101 [8990] 9000 8999 9001 L102");
    assert_eq!(file(&[101, u64::MAX, 5_000_000]), "[90] 101 W18446744073709551615 W5000000");
    assert_eq!(file(&[5_000_001, 6_000_000]), "[4999990] 5000001 [5999990] 6000000");
}

#[test]
fn the_watermark_is_the_lowest_of_the_active_partitions() {
    let mut pacer = Pacer::new(Rule::new(0, Some(10)), 2);
    (0..2).for_each(|partition| pacer.set_supply(partition, Supply::Quiet));
    push(&mut pacer, 0, 0, &[1, 12, 35]);
    assert_eq!((plan(&mut pacer), pacer.slowest(), pacer.wants(0)), ("1".to_owned(), Some(1), false));
    push(&mut pacer, 1, 0, &[2, 21]);
    assert_eq!(plan(&mut pacer), "2 [10] 12 [20] 21");
    pacer.set_supply(1, Supply::Idle);
    assert_eq!(plan(&mut pacer), "[30] 35");
    push(&mut pacer, 1, 2, &[29, 31]);
    assert_eq!(plan(&mut pacer), "L29 31");
}

#[derive(Clone, Default)]
struct Shard {
    positions: [usize; 3],
    watermark_ms: u64,
    rows: Vec<Row>,
}

/// Runs one session of a producer, and returns the diverted rows. With `crashes`, each shard loses all steps from a random one on.
fn session(rng: &mut Rng, partitions: &[Vec<u64>], shards: &mut [Shard], crashes: bool) -> Vec<Row> {
    let (before, rule) = (shards.to_vec(), Rule::new(20, Some(10)));
    let marks = || before.iter().map(|shard| shard.watermark_ms);
    let mut pacer = Pacer::new(rule, 3).resuming((marks().min().unwrap(), marks().max().unwrap()), 0);
    let mut read = [0, 1, 2].map(|partition| before.iter().map(|shard| shard.positions[partition]).min().unwrap());
    let mut steps_left = [(); SHARDS].map(|()| if crashes { rng.below(300) } else { u64::MAX });
    let stored = |batch: &Vec<Row>, at: usize| {
        let (partition, position, time) = batch[at];
        let shard = &before[time as usize % SHARDS];
        Stored { has_row: position < shard.positions[partition], watermark_ms: shard.watermark_ms }
    };
    let (mut diverted, mut has_ended) = (Vec::new(), [false; 3]);
    while has_ended != [true; 3] {
        let partition = rng.below(3) as usize;
        if pacer.wants(partition) {
            let end = partitions[partition].len().min(read[partition] + rng.below(40) as usize);
            push(&mut pacer, partition, read[partition], &partitions[partition][read[partition]..end]);
            read[partition] = end;
        }
        has_ended[partition] = read[partition] == partitions[partition].len();
        pacer.set_supply(partition, if has_ended[partition] { Supply::Ended } else { Supply::More });
        for step in pacer.plan(NOW_MS, stored) {
            steps_left = steps_left.map(|left| left.saturating_sub(1));
            let alive = shards.iter_mut().enumerate().filter(|(at, _)| steps_left[*at] > 0);
            match step {
                Step::Watermark(time) => alive.for_each(|(_, it)| it.watermark_ms = it.watermark_ms.max(time)),
                Step::Rows(batch, rows, Fate::OnTime) => alive.for_each(|(at, shard)| {
                    for &row @ (partition, position, time) in &batch[rows.clone()] {
                        if time as usize % SHARDS == at && position >= shard.positions[partition] {
                            assert!((shard.watermark_ms..shard.watermark_ms + 30).contains(&time), "{row:?}");
                            shard.positions[partition] = position + 1;
                            shard.rows.push(row);
                        }
                    }
                }),
                Step::Rows(batch, rows, Fate::Late | Fate::Wild) => diverted.extend(&batch[rows]),
                _ => {}
            }
        }
    }
    diverted
}

#[test]
fn crashes_divert_the_same_rows_and_no_sent_row_is_behind_its_watermark() {
    let mut rng = Rng::seeded();
    for _ in 0..50 {
        let mut time = |at: u64| match rng.below(100) {
            0 => 900_000,
            1..5 => 1000 + 3 * at - rng.below(80),
            _ => 1000 + 3 * at - rng.below(20),
        };
        let partitions = [(); 3].map(|()| Vec::from_iter((0..300).map(&mut time).chain([1900, 1900])));
        let outcomes = [0, 6].map(|crashes| {
            let (mut shards, mut diverted) = (vec![Shard::default(); SHARDS], Vec::new());
            (0..=crashes).for_each(|at| diverted.extend(session(&mut rng, &partitions, &mut shards, at < crashes)));
            let mut sent = Vec::from_iter(shards.into_iter().flat_map(|shard| shard.rows));
            sent.sort_unstable();
            diverted.sort_unstable();
            diverted.dedup();
            assert_eq!(sent.len() + diverted.len(), 906);
            (sent, diverted)
        });
        assert!(outcomes[0] == outcomes[1] && (1..100).contains(&outcomes[0].1.len()));
    }
}
