//! Each kind against an exact computation over all of its events.

use std::collections::BTreeMap;

use ringfleet_seed::Rng;

use super::{Kind, Reading, Spec};

struct Summary(Spec, Vec<u8>);

impl Summary {
    fn new(options: &[(&str, &str)]) -> Self {
        let spec = Spec::of_options(options).unwrap();
        assert_eq!(Spec::of_name(&spec.to_string()), Some(spec));
        Self(spec, vec![0; spec.bytes()])
    }

    fn call(&mut self, method: &str, args: &[u64]) -> u64 {
        self.0.call(&mut self.1, method, args).unwrap()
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
        let spec = Spec { kind, size: 16, settings: [if kind == Kind::Quantiles { 50 } else { 1 }, 3] };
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
    for (options, cause) in [
        (&[("sliding", "1s"), ("buckets", "7")][..], "divided into 7"),
        (&[("sliding", "1 hour")], "no duration"),
        (&[("sliding", "1h"), ("lateness", "1000d")], "at most 4096"),
        (&[("distinct", "100")], "power of two"),
        (&[("top", "4"), ("buckets", "2")], "no further option"),
        (&[], "one of sliding"),
    ] {
        assert!(name(options).unwrap_err().contains(cause), "{options:?}");
    }
}
