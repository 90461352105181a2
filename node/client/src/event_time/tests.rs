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

#[test]
fn records_that_give_no_row_keep_their_partition_from_being_passed_and_never_advance_the_watermark() {
    let mut pacer = Pacer::new(Rule::new(0, Some(10)), 2);
    (0..2).for_each(|partition| pacer.set_supply(partition, Supply::Idle));
    push(&mut pacer, 0, 0, &[1, 12, 21, 35]);
    pacer.set_passed(1, Some(15));
    assert_eq!((plan(&mut pacer), pacer.slowest(), pacer.idle().count()), ("1 [10] 12".to_owned(), Some(1), 0));
    push(&mut pacer, 1, 0, &[16]);
    pacer.set_passed(1, Some(29));
    assert_eq!(plan(&mut pacer), "16 [20] 21");
    // One that is late already holds nothing back.
    pacer.set_passed(1, Some(19));
    assert_eq!(plan(&mut pacer), "[30] 35");
    pacer.set_passed(1, Some(900));
    assert_eq!(plan(&mut pacer), "");
}

#[test]
fn a_jump_waits_while_the_records_behind_it_that_give_no_row_are_at_the_earlier_time() {
    let mut pacer = Pacer::new(Rule::new(0, Some(10)), 1).reading(Origin::Topic, Duration::ZERO);
    pacer.set_supply(0, Supply::Idle);
    push(&mut pacer, 0, 0, &[11, 500_000]);
    pacer.set_passed(0, Some(14));
    assert_eq!(plan(&mut pacer), "[10] 11");
    push(&mut pacer, 0, 2, &[15]);
    pacer.set_passed(0, None);
    assert_eq!(plan(&mut pacer), "W500000 15");
}

const HOUR_MS: usize = 3_600_000;
const YEAR_MS: u64 = 365 * 86_400_000;
/// The clock, and a time ten years before it.
const TODAY_MS: u64 = 57 * YEAR_MS;
const PAST_MS: u64 = 47 * YEAR_MS;

/// A source with watermarks every second, that counts the fates of its rows.
struct Counting {
    pacer: Pacer<usize>,
    now_ms: u64,
    /// The batches up to this number are settled.
    settled: usize,
    batches: usize,
    /// On time, late and wild.
    fates: [usize; 3],
}

impl Counting {
    fn new(origin: Origin, partitions: usize) -> Self {
        let pacer =
            Pacer::new(Rule::new(0, None), partitions).reading(origin, Duration::from_secs(10)).doubting(Vec::new());
        Self { pacer, now_ms: TODAY_MS, settled: usize::MAX, batches: 0, fates: [0; 3] }
    }

    /// Reads the rows in batches, after which the partition has this supply.
    fn read(&mut self, partition: usize, times: impl IntoIterator<Item = u64>, supply: Supply) -> [usize; 3] {
        for batch in Vec::from_iter(times).chunks(500) {
            self.batches += 1;
            self.pacer.push(partition, self.batches, batch.to_vec());
            self.supply(partition, Supply::More);
        }
        self.supply(partition, supply)
    }

    fn supply(&mut self, partition: usize, supply: Supply) -> [usize; 3] {
        self.pacer.set_supply(partition, supply);
        for step in self.pacer.plan_settled(self.now_ms, |_, _| Stored::default(), |batch| *batch <= self.settled) {
            if let Step::Rows(_, rows, fate) = step {
                self.fates[fate as usize] += rows.len();
            }
        }
        self.fates
    }
}

/// So many times, 100 ms apart.
fn dense(first_ms: u64, count: usize) -> impl Iterator<Item = u64> {
    (first_ms..).step_by(100).take(count)
}

#[test]
fn a_run_of_wrong_clocks_is_diverted_whatever_its_length() {
    let starts =
        [(TODAY_MS - 100_000, 600_000), (TODAY_MS - 100_000, YEAR_MS), (PAST_MS, 7_200_000), (PAST_MS, YEAR_MS)];
    for ((start_ms, ahead_ms), count) in starts.into_iter().flat_map(|it| [1, 40, 64, 700, 30_000].map(|n| (it, n))) {
        for (origin, end) in [(Origin::File, Supply::Ended), (Origin::Topic, Supply::Quiet)] {
            let times =
                dense(start_ms, 100).chain(dense(start_ms + ahead_ms, count)).chain(dense(start_ms + 10_000, 850));
            let fates = Counting::new(origin, 1).read(0, times, end);
            assert_eq!(fates, [950, 0, count], "{origin:?}: {count} rows {ahead_ms} ms ahead of {start_ms}");
        }
    }
}

#[test]
fn a_run_is_diverted_even_if_the_right_clocks_pass_its_time_before_they_outnumber_it() {
    let times = dense(PAST_MS, 100).chain(dense(PAST_MS + 120_000, 30_000)).chain(dense(PAST_MS + 10_000, 5000));
    assert_eq!(Counting::new(Origin::File, 1).read(0, times, Supply::Ended), [5100, 0, 30_000]);
}

#[test]
fn a_run_in_the_future_needs_no_later_row_even_at_the_start() {
    let mut source = Counting::new(Origin::Topic, 1);
    assert_eq!(source.read(0, dense(TODAY_MS + YEAR_MS, 1000), Supply::Quiet), [0, 0, 1000]);
    assert_eq!(source.read(0, dense(TODAY_MS - 5000, 50), Supply::Quiet), [50, 0, 1000]);
    assert_eq!(source.read(0, dense(TODAY_MS + 300_000, 1000), Supply::Idle), [50, 0, 2000]);
    let times = dense(TODAY_MS + YEAR_MS, 1000).chain(dense(PAST_MS, 50));
    assert_eq!(Counting::new(Origin::File, 1).read(0, times, Supply::Ended), [50, 0, 1000]);
}

#[test]
fn real_gaps_stragglers_and_simulated_times_are_no_wrong_clocks() {
    let file = |times: Vec<u64>| Counting::new(Origin::File, 1).read(0, times, Supply::Ended);
    let (before, after) = (|| dense(PAST_MS, 100), |skipped| dense(PAST_MS + 7_200_000, 6000).skip(skipped));
    assert_eq!(file(before().chain(dense(PAST_MS + YEAR_MS, 5000)).collect()), [5100, 0, 0]);
    let backlog = before().chain(after(0).take(5000)).chain(dense(PAST_MS + 20_000, 200)).chain(after(5000));
    assert_eq!(file(backlog.collect()), [6100, 200, 0]);
    assert_eq!(file(dense(TODAY_MS + YEAR_MS, 5000).collect()), [5000, 0, 0]);
    assert_eq!(file((TODAY_MS - 86_400_000..).step_by(3_600_000).take(500).collect()), [500, 0, 0]);
    let unset = dense(5000, 1).chain(dense(PAST_MS, 500)).chain(dense(9000, 40));
    assert_eq!(file(unset.collect()), [501, 40, 0]);
}

#[test]
fn a_leap_waits_for_further_rows_unless_the_clock_confirms_it_or_the_memory_is_full() {
    let mut source = Counting::new(Origin::Topic, 1);
    assert_eq!(source.read(0, dense(PAST_MS, 100).chain(dense(PAST_MS + 7_200_000, 100)), Supply::Quiet)[0], 100);
    source.now_ms += 10_000;
    assert_eq!(source.supply(0, Supply::Quiet)[0], 200);
    assert_eq!(source.read(0, [source.now_ms], Supply::Quiet)[0], 201);
    let mut source = Counting::new(Origin::File, 1);
    source.pacer = source.pacer.holding(LOOKAHEAD_BYTES, 1);
    let times = dense(PAST_MS, 100).chain(dense(PAST_MS + YEAR_MS, 2 * LOOKAHEAD_ROWS_MIN));
    assert!(source.read(0, times, Supply::More)[0] > 2 * LOOKAHEAD_ROWS_MIN);
}

#[test]
fn a_far_leap_of_one_partition_waits_for_its_return_or_for_another_partition() {
    for is_real in [false, true] {
        let mut source = Counting::new(Origin::Topic, 2);
        (0..2).for_each(|partition| _ = source.read(partition, dense(PAST_MS, 100), Supply::Idle));
        assert_eq!(source.read(0, dense(PAST_MS + YEAR_MS, 500), Supply::Idle), [200, 0, 0]);
        assert_eq!((source.pacer.lone_leaper(), source.pacer.wants(0)), (Some(0), true));
        if is_real {
            assert_eq!(source.read(1, dense(PAST_MS + YEAR_MS, 50), Supply::Idle), [750, 0, 0]);
        } else {
            assert_eq!(source.read(0, dense(PAST_MS + 10_000, 50), Supply::Idle), [250, 0, 500]);
        }
    }
}

#[test]
fn the_first_rows_are_wild_if_most_rows_and_the_latest_are_far_before_them() {
    let ahead = |count| dense(PAST_MS + YEAR_MS, count);
    for origin in [Origin::File, Origin::Pipe, Origin::Topic] {
        let end = if origin == Origin::Topic { Supply::Quiet } else { Supply::Ended };
        let fates = |times: Vec<u64>| Counting::new(origin, 1).read(0, times, end);
        for (wrong, right) in [(40, 950), (5000, 6000), (60_000, 100_000)] {
            assert_eq!(fates(ahead(wrong).chain(dense(PAST_MS, right)).collect()), [right, 0, wrong], "{origin:?}");
        }
        assert_eq!(fates(ahead(40).chain((PAST_MS..).step_by(HOUR_MS).take(9000)).collect())[1..], [0, 40]);
        // Here the run that is behind is the wrong one. A topic waits whether it goes on.
        let mut source = Counting::new(origin, 1);
        let mut found = source.read(0, ahead(1000).chain(dense(PAST_MS, 900)), end);
        if origin == Origin::Topic {
            assert_eq!(found, [0; 3]);
            found = source.supply(0, Supply::Idle);
        }
        assert_eq!(found, [1000, 900, 0]);
        assert_eq!(fates(ahead(100).chain(dense(PAST_MS, 5000)).chain(ahead(900).skip(100)).collect()), [900, 5000, 0]);
    }
    let mut pipe = Counting::new(Origin::Pipe, 1);
    assert_eq!((pipe.read(0, ahead(100), Supply::More), pipe.pacer.pause().1), ([0; 3], Supply::More));
    pipe.now_ms += GATHER_MS;
    assert_eq!((pipe.supply(0, Supply::More), pipe.pacer.pause().1), ([100, 0, 0], Supply::Idle));
}

#[test]
fn a_run_that_outlasts_the_memory_or_the_patience_halts_the_source_before_the_right_rows_are_late() {
    let long = 2 * LOOKAHEAD_ROWS_MIN;
    for (origin, ahead_ms, count) in
        [(Origin::File, YEAR_MS, long), (Origin::Topic, 7_200_000, long), (Origin::Topic, YEAR_MS, 40)]
    {
        let mut source = Counting::new(origin, 1);
        source.pacer = source.pacer.holding(LOOKAHEAD_BYTES, 1);
        source.read(0, dense(PAST_MS, 100).chain(dense(PAST_MS + ahead_ms, count)), Supply::Idle);
        let straggling = dense(PAST_MS + 10_000, 5).chain(dense(PAST_MS + ahead_ms + 100 * count as u64, 10));
        assert_eq!((source.read(0, straggling, Supply::Idle), source.pacer.halt()), ([110 + count, 5, 0], None));
        assert_eq!(source.read(0, dense(PAST_MS + 10_000, 20), Supply::Quiet), [110 + count, 5, 0]);
        assert_eq!(source.read(0, dense(PAST_MS + 12_000, 800), Supply::Idle), [110 + count, 5, 0]);
        assert_eq!(
            (source.pacer.halt(), source.pacer.wants(0)),
            (Some(&Halt(PAST_MS + 9000..PAST_MS + ahead_ms)), false)
        );
    }
}

#[test]
fn the_last_row_of_a_quiet_topic_makes_no_run_of_rows_late_until_later_rows_confirm_it() {
    for (confirming, late) in [(0, 0), (10, 0), (100, 200)] {
        let mut source = Counting::new(Origin::Topic, 1);
        source.read(0, dense(PAST_MS, 200).chain([PAST_MS + 7_200_000]), Supply::Idle);
        source.read(0, dense(PAST_MS + 7_200_000, confirming), Supply::Idle);
        assert_eq!(source.read(0, dense(PAST_MS + 20_000, 200), Supply::Idle), [201 + confirming, late, 0]);
        assert_eq!(source.pacer.halt().is_some(), late == 0);
    }
}

#[test]
fn a_far_leap_of_one_partition_still_waits_when_the_memory_is_full() {
    let mut source = Counting::new(Origin::Topic, 2);
    source.pacer = source.pacer.holding(LOOKAHEAD_BYTES, 1);
    (0..2).for_each(|partition| _ = source.read(partition, dense(PAST_MS, 100), Supply::Idle));
    assert_eq!(source.read(0, dense(PAST_MS + YEAR_MS, LOOKAHEAD_ROWS_MIN), Supply::More), [200, 0, 0]);
    assert_eq!((source.pacer.leaper(), source.pacer.wants(0)), (Some(0), false));
    assert_eq!(source.read(1, dense(PAST_MS + 10_000, 50), Supply::Quiet), [250, 0, 0]);
    assert_eq!(source.pacer.leaper(), Some(0));
}

#[test]
fn a_partition_that_has_only_wrong_clocks_holds_the_others_back_no_longer_than_an_idle_one() {
    for (wrong_ms, is_passed) in [(TODAY_MS + YEAR_MS, true), (PAST_MS - YEAR_MS, true), (PAST_MS - 60_000, false)] {
        let mut source = Counting::new(Origin::Topic, 2);
        (0..2).for_each(|partition| _ = source.read(partition, dense(PAST_MS, 10), Supply::Quiet));
        source.read(0, dense(wrong_ms, 100), Supply::Quiet);
        assert_eq!(source.read(1, dense(PAST_MS + 1000, 100), Supply::Quiet)[0], 20);
        source.now_ms += 10_000;
        assert_eq!(source.read(0, dense(wrong_ms, 100), Supply::Quiet)[0], if is_passed { 120 } else { 20 });
    }
}

#[test]
fn a_bad_row_confirms_a_near_leap_but_no_far_one() {
    for (ahead_ms, sent) in [(7_200_000, 600), (YEAR_MS, 100)] {
        let times = dense(PAST_MS, 100).chain(dense(PAST_MS + ahead_ms, 500));
        assert_eq!(Counting::new(Origin::File, 1).read(0, times, Supply::Broken), [sent, 0, 0]);
    }
}

#[test]
fn a_burst_takes_the_watermark_past_an_idle_partition_only_once_that_is_known_to_have_none() {
    for (waits, late) in [(false, 90), (true, 0)] {
        let mut source = Counting::new(Origin::Topic, 2);
        (0..2).for_each(|partition| _ = source.read(partition, dense(PAST_MS, 10), Supply::Idle));
        source.settled = if waits { source.batches } else { usize::MAX };
        (0..2).for_each(|partition| _ = source.read(partition, dense(PAST_MS + 1000, 100), Supply::Quiet));
        assert_eq!(source.fates, [220 - late, late, 0]);
    }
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
