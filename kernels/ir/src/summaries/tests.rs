//! Each kind against an exact computation over all of its events.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_seed::Rng;

use super::{Kind, Reading, Spec};

const STATISTICS: [&str; 6] = ["count", "sum", "mean", "variance", "minimum", "maximum"];

struct Summary(Spec, Vec<u8>);

impl Summary {
    fn new(options: &[(&str, &str)]) -> Self {
        let spec = Spec::of_options(options).unwrap();
        assert_eq!(Spec::of_name(&spec.to_string()), Some(spec));
        Self(spec, vec![0; spec.bytes()])
    }

    fn call(&mut self, method: &str, args: &[u64]) -> u64 {
        self.0.call(&mut self.1, method, args).unwrap()[0]
    }

    fn call_f64(&mut self, method: &str, args: &[u64]) -> f64 {
        f64::from_bits(self.call(method, args))
    }
}

#[track_caller]
fn assert_near(found: f64, exact: f64, tolerance: f64) {
    assert!((found - exact).abs() <= tolerance || found.is_nan() && exact.is_nan(), "{found}, not {exact}");
}

#[test]
fn window_statistics_match_an_exact_computation_for_events_out_of_order() {
    let mut rng = Rng::seeded();
    let sliding = [("sliding", "40ms"), ("buckets", "4"), ("lateness", "15ms")];
    for (options, span, size) in [(&sliding[..], 4, 6), (&[("tumbling", "10ms")], 1, 2)] {
        let (mut window, mut kept, mut now, mut newest, mut too_old) = (Summary::new(options), Vec::new(), 0, 0, 0);
        for _ in 0..2000 {
            now += if rng.below(50) == 0 { rng.below(200) } else { rng.below(4) };
            let (at, value) = (now.saturating_sub(rng.below(70)), 1e9 + rng.below(100) as f64);
            newest = newest.max(at / 10);
            let fits = at / 10 + size > newest;
            assert_eq!(window.call("add", &[at, value.to_bits()]), u64::from(fits));
            kept.extend(fits.then_some((at / 10, value)));
            kept.retain(|(bucket, _)| bucket + size > newest);
            too_old += u64::from(!fits);

            let read = (now + 20).saturating_sub(rng.below(100));
            let within = kept.iter().filter(|(bucket, _)| *bucket <= read / 10 && bucket + span > read / 10);
            let values = Vec::from_iter(within.map(|it| it.1));
            let (count, sum) = (values.len() as f64, values.iter().sum::<f64>());
            let squares = values.iter().map(|it| (it - sum / count).powi(2)).sum::<f64>();
            assert_eq!(window.call("count", &[read]), values.len() as u64);
            assert_near(window.call_f64("sum", &[read]), sum, 0.0);
            assert_near(window.call_f64("mean", &[read]), sum / count, 0.0);
            assert_near(window.call_f64("variance", &[read]), squares / (count - 1.0).max(0.0), 1e-4);
            assert_near(window.call_f64("minimum", &[read]), values.iter().copied().fold(f64::NAN, f64::min), 0.0);
            assert_near(window.call_f64("maximum", &[read]), values.iter().copied().fold(f64::NAN, f64::max), 0.0);
            let is_covered = (read / 10).saturating_sub(span - 1) + size > newest;
            assert_eq!(window.call("covers", &[read]), u64::from(is_covered));
        }
        assert!((50..1900).contains(&too_old), "{too_old}");
    }
}

#[test]
fn the_minimum_and_maximum_of_a_window_are_exact_for_any_finite_floats() {
    let ascending = [f64::MIN, -2.5, -f64::MIN_POSITIVE, -0.0, 0.0, 5e-324, 7.0, f64::MAX].map(f64::to_bits);
    for (a, b) in (0..8).flat_map(|a| (0..8).map(move |b| (a, b))) {
        for second_ms in [0, 10] {
            let mut window = Summary::new(&[("sliding", "40ms"), ("buckets", "4")]);
            window.call("add", &[0, ascending[a]]);
            window.call("add", &[second_ms, ascending[b]]);
            let found = ["minimum", "maximum"].map(|method| window.call(method, &[20]));
            assert_eq!(found, [ascending[a.min(b)], ascending[a.max(b)]]);
        }
    }
}

/// The count, sum, mean, variance, minimum and maximum of some values.
fn statistics(values: &[f64]) -> [f64; 6] {
    let (count, sum) = (values.len() as f64, values.iter().sum::<f64>());
    let variance = values.iter().map(|it| (it - sum / count).powi(2)).sum::<f64>() / (count - 1.0).max(0.0);
    let extreme = |pick: fn(f64, f64) -> f64| values.iter().copied().fold(f64::NAN, pick);
    [count, sum, sum / count, variance, extreme(f64::min), extreme(f64::max)]
}

/// Checks the single methods, `totals` and `stats` against the values, and returns whether the window is covered.
#[track_caller]
fn assert_statistics(summary: &mut Summary, window: &[u64], values: &[f64]) -> bool {
    let words = STATISTICS.map(|method| summary.call(method, window));
    for (at, exact) in statistics(values).into_iter().enumerate() {
        let found = if at == 0 { words[0] as f64 } else { f64::from_bits(words[at]) };
        assert_near(found, if summary.0.keeps(STATISTICS[at]) { exact } else { f64::NAN }, 1e-4);
    }
    let covered = [summary.call("covers", window)];
    assert_eq!(summary.0.call(&mut summary.1, "totals", window), Some([&words[..3], &covered].concat()));
    assert_eq!(summary.0.call(&mut summary.1, "stats", window), Some([&words[..], &covered].concat()));
    covered == [1]
}

#[test]
fn a_rolling_window_is_exact_wherever_it_has_all_events_and_says_where_that_is() {
    let mut rng = Rng::seeded();
    for capacity in [1, 2, 16] {
        let mut rolling = Summary::new(&[("rolling", "40ms"), ("capacity", &capacity.to_string())]);
        let (mut events, mut now, mut covered) = (Vec::<(u64, f64)>::new(), 0, 0);
        for _ in 0..1500 {
            now += if rng.below(20) == 0 { rng.below(100) } else { rng.below(3) };
            let (at, value) = (now.saturating_sub(rng.below(3) * rng.below(20)), 1e9 + rng.below(10) as f64);
            events.insert(events.partition_point(|it| it.0 > at), (at, value));
            let within = events.iter().filter(|it| it.0 + 40 > events[0].0).count();
            assert_eq!(rolling.call("add", &[at, value.to_bits()]), u64::from(within <= capacity));

            let window @ [read, span, lag] =
                [(now + 5).saturating_sub(rng.below(10)), rng.below(30), rng.below(2) * rng.below(10)];
            let is_empty = span == 0 || lag > read;
            let is_covered = is_empty || events.get(capacity).is_none_or(|it| it.0 + lag + span <= read);
            assert_eq!(rolling.call("covers", &window), u64::from(is_covered));
            if is_covered {
                let within = events.iter().filter(|it| it.0 + lag <= read && it.0 + lag + span > read);
                let values = Vec::from_iter(within.map(|it| it.1));
                covered += u64::from(assert_statistics(&mut rolling, &window, &values));
                let distinct = BTreeSet::from_iter(values.iter().map(|it| it.to_bits()));
                assert_eq!(rolling.call("distinct", &window), distinct.len() as u64);
            }
        }
        assert!((100..1480).contains(&covered), "{covered}");
    }
}

#[test]
fn the_place_of_a_window_in_the_ring_changes_no_bit_of_its_sum() {
    let value = |at: u64| 1.0 / (1 + at % 7) as f64;
    let mut rolling = Summary::new(&[("rolling", "1s"), ("capacity", "244"), ("buckets", "1")]);
    let mut sums = BTreeMap::new();
    for now in 0..600_u64 {
        rolling.call("add", &[now, value(now).to_bits()]);
        for span in [1, 7, 8, 9, 16, 43, 200] {
            let lag = now * 5 % (245 - span);
            let Some(first) = (now + 1).checked_sub(lag + span) else { continue };
            let sum = rolling.call("sum", &[now, span, lag]);
            assert_eq!(rolling.call("count", &[now, span, lag]), span);
            assert!((f64::from_bits(sum) - (first..first + span).map(value).sum::<f64>()).abs() < 1e-9);
            assert_eq!(*sums.entry((first % 7, span)).or_insert(sum), sum, "{now} {span} {lag}");
        }
    }
}

#[test]
fn the_order_of_additions_changes_no_bit_of_an_exact_result() {
    let mut rng = Rng::seeded();
    let mut events = Vec::from_iter((0..120).map(|_| [rng.below(60), (1.0 / (1 + rng.below(1000)) as f64).to_bits()]));
    let mut results = BTreeSet::new();
    for _ in 0..10 {
        (1..events.len()).for_each(|at| events.swap(at, rng.below(at as u64 + 1) as usize));
        let mut rolling = Summary::new(&[("rolling", "60ms"), ("capacity", "80")]);
        events.iter().for_each(|event| _ = rolling.call("add", event));
        let spans = (1..=60).map(|span| rolling.0.call(&mut rolling.1, "stats", &[59, span, 0]).unwrap());
        // Beyond the capacity, the count and the extremes are still the same.
        results.insert(Vec::from_iter(spans.map(|it| if it[6] == 1 { it } else { vec![it[0], it[4], it[5]] })));
    }
    assert_eq!(results.len(), 1);
}

#[test]
fn beyond_its_capacity_a_rolling_window_estimates_only_the_buckets_that_an_edge_cuts() {
    let (mut rng, mut errors) = (Rng::seeded(), Vec::new());
    for _ in 0..30 {
        let mut rolling = Summary::new(&[("rolling", "800ms"), ("capacity", "20")]);
        let values = Vec::from_iter((0..1200).map(|_| 1e6 + rng.below(600) as f64));
        (0..).zip(&values).for_each(|(at, value)| _ = rolling.call("add", &[at, value.to_bits()]));
        assert!(!assert_statistics(&mut rolling, &[1199, 800, 0], &values[400..]));
        assert!(!assert_statistics(&mut rolling, &[1199, 300, 200], &values[700..1000]));

        let (cut, exact, outer) = ([1199, 750, 0], statistics(&values[450..]), statistics(&values[400..]));
        assert_eq!(rolling.call("count", &cut), 750);
        assert_near(rolling.call_f64("mean", &cut), exact[2], 10.0);
        assert_near(rolling.call_f64("variance", &cut), exact[3], 0.1 * exact[3]);
        assert_eq!(["minimum", "maximum"].map(|method| rolling.call_f64(method, &cut)), outer[4..]);
        let distinct = BTreeSet::from_iter(values[400..].iter().map(|it| it.to_bits())).len();
        errors.push(rolling.call("distinct", &[1199, 800, 0]) as f64 / distinct as f64 - 1.0);
    }
    let error = (errors.iter().map(|it| it * it).sum::<f64>() / 30.0).sqrt();
    assert!(error < 1.5 * 0.18, "{error}");
}

#[test]
fn a_rolling_window_tells_items_apart_by_all_their_bits() {
    let mut rolling = Summary::new(&[("rolling", "1s"), ("capacity", "245"), ("buckets", "1")]);
    (0..245).for_each(|at| assert_eq!(rolling.call("add_item", &[at, u64::MAX - at % 240]), 1));
    assert_eq!(["count", "distinct"].map(|method| rolling.call(method, &[244, 1000, 0])), [245, 240]);
    assert!(STATISTICS[1..].iter().all(|method| rolling.call_f64(method, &[244, 1000, 0]).is_nan()));
    rolling.call("reset", &[]);
    assert!(rolling.1.iter().all(|byte| *byte == 0));
}

#[test]
fn lean_buckets_match_an_exact_computation_for_every_choice_of_statistics() {
    let mut rng = Rng::seeded();
    for choice in 0..16 {
        let chosen = ["sum", "variance", "minimum", "maximum"].into_iter().enumerate();
        let keep =
            chosen.filter(|(bit, _)| (choice >> bit) & 1 == 1).fold("count".to_owned(), |all, it| all + "," + it.1);
        let mut buckets = Summary::new(&[("buckets", "50ms"), ("step", "10ms"), ("keep", &keep)]);
        let (mut kept, mut now, mut newest) = (Vec::new(), 0, 0);
        for _ in 0..400 {
            now += if rng.below(50) == 0 { rng.below(200) } else { rng.below(4) };
            let (at, value) = (now.saturating_sub(rng.below(80)), rng.below(100) as f64 - 1e9);
            newest = newest.max(at / 10);
            kept.push((at / 10, value));
            assert_eq!(buckets.call("add", &[at, value.to_bits()]), u64::from(at / 10 + 7 > newest));
            kept.retain(|(bucket, _)| bucket + 7 > newest);

            let window @ [read, span, lag] =
                [(now + 20).saturating_sub(rng.below(40)), 1 + rng.below(60), rng.below(2) * rng.below(30)];
            let end = if lag == 0 { read / 10 + 1 } else { (read + 1).saturating_sub(lag) / 10 };
            let range = (read + 1).saturating_sub(lag + span) / 10..end;
            let values = Vec::from_iter(kept.iter().filter(|it| range.contains(&it.0)).map(|it| it.1));
            assert_eq!(assert_statistics(&mut buckets, &window, &values), range.is_empty() || range.start + 7 > newest);
        }
    }
}

#[test]
fn decay_and_last_go_by_event_time_and_not_by_arrival() {
    let (mut rng, mut events) = (Rng::seeded(), Vec::new());
    let (mut decay, mut last) = (Summary::new(&[("decay", "300ms")]), Summary::new(&[("last", "5")]));
    for now in (1000..5000).step_by(10) {
        let (at, value) = (now - rng.below(10) * 10, rng.below(1000) as f64);
        decay.call("add", &[at, value.to_bits()]);
        let age = events.partition_point(|(then, _)| *then > at);
        events.insert(age, (at, value));
        assert_eq!(last.call("add", &[at, value.to_bits()]), u64::from(age < 5));
        let latest = Reading::Numbers(["time_ms", "value"], events.iter().take(5).copied().collect());
        assert_eq!(last.0.readings(&last.1), [("entries", latest)]);
        let weight = |then: u64| (-((now - then) as f64) / 300.0).exp2();
        assert_near(decay.call_f64("sum", &[now]), events.iter().map(|(then, x)| weight(*then) * x).sum(), 1e-9);
        assert_near(decay.call_f64("weight", &[now]), events.iter().map(|(then, _)| weight(*then)).sum(), 1e-12);
    }
    assert_near(last.call_f64("mean", &[]), events[..5].iter().map(|it| it.1).sum::<f64>() / 5.0, 0.0);
}

#[test]
fn distinct_counts_are_within_their_standard_error() {
    let mut rng = Rng::seeded();
    for count in [1, 10, 100, 2000] {
        let squares = (0..40).map(|_| {
            let (mut sketch, first) = (Summary::new(&[("distinct", "64")]), rng.draw() >> 1);
            (0..count).chain(0..count / 4).for_each(|item| _ = sketch.call("add", &[first + item]));
            (sketch.call_f64("estimate", &[]) / count as f64 - 1.0).powi(2)
        });
        let error = (squares.sum::<f64>() / 40.0).sqrt();
        assert!(error < 1.5 * 1.04 / 8.0, "{error} at {count}");
    }
}

#[test]
fn a_quantile_is_within_its_error_of_the_exact_one() {
    let (mut rng, mut values) = (Rng::seeded(), Vec::new());
    let mut sketch = Summary::new(&[("quantiles", "10000"), ("low", "-100"), ("error", "0.04")]);
    for _ in 0..500 {
        let value = 10_f64.powf(rng.below(4000) as f64 / 1000.0) - 100.0;
        assert_eq!(sketch.call("add", &[value.to_bits()]), 1);
        values.insert(values.partition_point(|it| *it < value), value);
        let q = rng.below(101) as f64 / 100.0;
        let exact = values[((q * values.len() as f64).ceil() as usize).max(1) - 1];
        assert_near(sketch.call_f64("quantile", &[q.to_bits()]), exact, 0.04 * (1.0 + exact.abs()));
    }
    assert_eq!([1e6, -200.0].map(|beyond: f64| sketch.call("add", &[beyond.to_bits()])), [0, 0]);
    assert_eq!([0.0, 1.0].map(|q: f64| sketch.call_f64("quantile", &[q.to_bits()])), [-200.0, 1e6]);
}

#[test]
fn top_lists_every_heavy_hitter_within_its_error_bound() {
    let (mut rng, mut top, mut exact) = (Rng::seeded(), Summary::new(&[("top", "8")]), BTreeMap::<u64, u64>::new());
    for _ in 0..1000 {
        let (key, weight) = (100 / (1 + rng.below(100)), rng.below(5));
        top.call("add", &[key, weight]);
        *exact.entry(key).or_default() += weight;
        let share = exact.values().sum::<u64>() / 8;
        for rank in 0..top.call("count", &[]) {
            let [key, weight, error] = ["key", "weight", "error"].map(|method| top.call(method, &[rank]));
            assert!((weight - error..=weight).contains(&exact[&key]) && error <= share);
            assert!(weight >= top.call("weight", &[rank + 1]));
        }
        assert!(exact.iter().all(|(key, weight)| *weight <= share || top.call("estimate", &[*key]) >= *weight));
    }
}

#[test]
fn a_map_refuses_only_new_keys_when_it_is_full() {
    let (mut rng, mut map, mut exact) = (Rng::seeded(), Summary::new(&[("map", "6")]), BTreeMap::new());
    for _ in 0..2000 {
        let (key, value) = (rng.below(10), rng.below(100) as f64);
        let fits = exact.len() < 6 || exact.contains_key(&key);
        match ["put", "add", "discard"][rng.below(3) as usize] {
            "discard" => assert_eq!(map.call("discard", &[key]), u64::from(exact.remove(&key).is_some())),
            method => {
                assert_eq!(map.call(method, &[key, value.to_bits()]), u64::from(fits));
                let before = exact.get(&key).copied().filter(|_| method == "add").unwrap_or(0.0);
                exact.extend(fits.then_some((key, before + value)));
            }
        }
        let entries = Reading::Numbers(["key", "value"], exact.clone().into_iter().collect());
        assert_eq!(map.0.readings(&map.1), [("entries", entries)]);
        assert_eq!(map.call("has", &[key]), u64::from(exact.contains_key(&key)));
    }
}

#[test]
fn an_alarm_fires_once_when_the_watermark_reaches_it() {
    let mut alarm = Summary::new(&[("alarm", "")]);
    for (method, at) in [("set_earliest", 9), ("set_earliest", 0), ("set_earliest", 3), ("set_latest", 5)] {
        alarm.call(method, &[at]);
    }
    assert_eq!([4, 5, 6].map(|watermark| alarm.call("fires", &[watermark])), [0, 1, 0]);
}

#[test]
fn no_state_and_no_argument_makes_a_method_panic() {
    let mut rng = Rng::seeded();
    let mut extreme = || [0, 1, 3, u64::MAX, f64::INFINITY.to_bits(), rng.draw()][rng.below(6) as usize];
    for kind in Kind::ALL {
        let spec = match kind {
            Kind::Rolling => Summary::new(&[("rolling", "2ms"), ("capacity", "3"), ("buckets", "2")]).0,
            Kind::Buckets => {
                Summary::new(&[("buckets", "3ms"), ("step", "1ms"), ("keep", "variance, minimum, maximum")]).0
            }
            _ => Spec { kind, size: 16, settings: [if kind == Kind::Quantiles { 50 } else { 1 }, 3] },
        };
        let public = kind.definition().text.split("pub fn ").skip(1);
        for (method, params) in public.filter_map(|text| text.split(')').next()?.split_once('(')) {
            for _ in 0..200 {
                let mut state = Vec::from_iter((0..spec.bytes() / 8).flat_map(|_| extreme().to_le_bytes()));
                let args = Vec::from_iter(params.matches(',').map(|_| extreme()));
                assert!(spec.call(&mut state, method, &args).is_some(), "{method}");
                assert!(!spec.readings(&state).is_empty());
            }
        }
    }
}

#[test]
fn stored_names_keep_their_meaning_and_bad_options_say_why() {
    let name = |options: &[(&str, &str)]| Spec::of_options(options).map(|it| format!("{it} {}", it.bytes()));
    assert_eq!(name(&[("sliding", "1h")]).unwrap(), "sliding_13_300000_12 480");
    assert_eq!(name(&[("tumbling", "1d"), ("lateness", "25h")]).unwrap(), "sliding_3_86400000_1 120");
    assert_eq!(name(&[("quantiles", "1000"), ("low", "-3")]).unwrap(), "quantiles_193_48_33 800");
    assert_eq!(name(&[("rolling", "30d")]).unwrap(), "rolling_481_2592000000_200 3880");
    assert_eq!(name(&[("rolling", "1s"), ("capacity", "245"), ("buckets", "1")]).unwrap(), "rolling_508_1000_245 4096");
    assert_eq!(name(&[("buckets", "30d"), ("step", "1d")]).unwrap(), "buckets_48_86400000_513 392");
    assert_eq!(name(&[("buckets", "61m"), ("step", "1h"), ("keep", "count")]).unwrap(), "buckets_2_3600000_64 24");
    for damaged in
        ["rolling_20_5_2", "rolling_20_0_1", "rolling_20_5_18446744073709551615", "buckets_2_5_65", "buckets_1_5_32"]
    {
        assert_eq!(Spec::of_name(damaged), None);
    }
    for (options, cause) in [
        (&[("sliding", "1s"), ("buckets", "7")][..], "divided into 7"),
        (&[("sliding", "1 hour")], "no duration"),
        (&[("sliding", "1h"), ("lateness", "1000d")], "at most 4096"),
        (&[("distinct", "100")], "power of two"),
        (&[("top", "4"), ("buckets", "2")], "no further option"),
        (&[("rolling", "0s")], "the length is at least 1ms"),
        (&[("rolling", "1d"), ("capacity", "214")], "hold 213 events"),
        (&[("buckets", "1d")], "`step` is missing"),
        (&[("buckets", "30d"), ("step", "1h")], "722 buckets would take 8672 bytes"),
        (&[("buckets", "1d"), ("step", "1h"), ("keep", "sum, median")], "not `median`"),
        (&[], "one of sliding"),
    ] {
        assert!(name(options).unwrap_err().contains(cause), "{options:?}");
    }
}
