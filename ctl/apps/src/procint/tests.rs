use std::collections::{BTreeMap, BTreeSet};

use ringfleet_actor::testing::TestRuntime;
use ringfleet_actor::{AnyActor, TypeRegistry};
use ringfleet_app_actors::procint::case::{ALERTS, Breach, Case, CaseEvent, MODEL, TimePassed, UNLIMITED};
use ringfleet_app_actors::procint::prefix::Prefix;
use ringfleet_app_actors::procint::step::Step;
use ringfleet_records::read::Options;

use super::log::Log;
use super::model::{HOUR_MS, Model};
use super::results::{ActivityRow, Results, activities};
use super::{generate, serial, xes};
use crate::driver::dialect::Dialect;
use crate::driver::input::with_file;
use crate::driver::reading::{Reading, assert_said};

const ROWS: &str = "case,activity,time\n7,Open,2026-03-02T09:00:00Z\n7,R&D+start,2026-03-02T10:00:00Z\n\
                    8,Open,2026-03-02T09:30:00Z\n";
const XES: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<log xmlns="http://www.xes-standard.org/">
<global scope="event"><string key="concept:name" value="none"/></global>
<trace>
<event><string key="concept:name" value="Open"><string key="concept:name" value="nested"/></string>
<date key="time:timestamp" value="2026-03-02T10:00:00.000+01:00"/><string key="lifecycle:transition" value="COMPLETE"/></event>
<event><string key="concept:name" value="R&amp;D"/><string key="lifecycle:transition" value="start"/>
<date key="time:timestamp" value="2026-03-02T10:00:00Z"/></event>
<string key="concept:name" value="7"/>
</trace>
<trace/>
<trace><string key="concept:name" value="8"/>
<event><date key="time:timestamp" value="2026-03-02T09:30:00"/><string key="concept:name" value="Open"/></event></trace>
</log>"#;

fn read(content: impl AsRef<[u8]>, dialect: &Dialect) -> Result<Log, String> {
    with_file(content, |path| Log::read(path, dialect))
}

fn model(text: &str, log: &mut Log) -> Result<Model, String> {
    with_file(format!("from,to,hours\n{text}"), |path| Model::open(path, &Options::default(), log))
}

fn runtime() -> TestRuntime {
    TestRuntime::new(TypeRegistry::new(ringfleet_app_actors::procint::types()).expect("distinct names"))
}

/// Runs the actors, with a watermark after every `period` events, and checks them against the reference.
fn mined(log: &Log, model: &Model, unchecked: usize, period: usize) -> Results {
    let mut runtime = runtime();
    for (at, (case, event)) in log.events.iter().enumerate() {
        if at == unchecked {
            runtime.put_table(MODEL, &model.rows(log.activities.list.len()));
        }
        runtime.tell(Case::at(*case), event);
        if (log.events.len() - 1 - at).is_multiple_of(period) {
            runtime.broadcast(Case::all(), &TimePassed { time_ms: event.time_ms });
        }
    }
    assert_eq!(runtime.failed, [], "{:?}", runtime.failure_location(0));
    let cases = Vec::from_iter((0..).map_while(|key| Some((key, runtime.state::<Case>(key)?))));
    let keys = (0..16).flat_map(|from| (0..16).map(move |to| (from << 16) | to));
    let steps = Vec::from_iter(keys.filter_map(|key| Some((key, runtime.state::<Step>(key)?))));
    let prefix = |key| Some((key, runtime.state::<Prefix>(key)?));
    let ways_up =
        cases.iter().flat_map(|(_, it)| std::iter::successors(prefix(it.prefix), |(_, it)| prefix(it.parent)));
    let prefixes = Vec::from_iter(BTreeMap::from_iter(ways_up));
    let published = runtime.take_published(ALERTS);
    let results = Results::new(&cases, &steps, &prefixes, BTreeSet::from_iter(published.iter().copied()));
    assert_eq!(published.len(), results.alerts.len(), "each alert is published once");
    assert_eq!(results.difference(&serial::results(log, model, unchecked)), None);
    results
}

#[test]
fn a_small_log_has_the_results_that_one_can_see() {
    let events = ["1,a,00", "1,b,01", "1,a,02", "1,b,05", "1,a,05", "1,c,09", "2,a,00", "2,c,04", "3,b,01", "4,a,06"];
    let rows = events.map(|event| format!("{}2026-03-02T{}:00\n", &event[..4], &event[4..])).concat();
    let mut log = read(format!("case,activity,time\n{rows}"), &Dialect::default()).expect("a log");
    let model = model(",a,\na,b,2\na,c,4\nb,a,1\nc,,\n", &mut log).expect("a model");
    let results = mined(&log, &model, 0, 100);

    let step = results.graph[&(1, 2)];
    assert_eq!((step.count, step.min_ms, step.max_ms, step.mean_ms()), (2, HOUR_MS, 3 * HOUR_MS, 2.0 * HOUR_MS as f64));
    let a = ActivityRow { events: 5, first: 3, last: 1, repeats: 2, repeating_cases: 1 };
    assert_eq!(activities(&results.graph)[&1], a);
    assert_eq!(results.variants, [(1, vec![1]), (1, vec![1, 2, 1, 2, 1, 3]), (1, vec![1, 3]), (1, vec![2])]);
    let alerts = Vec::from_iter(results.alerts.iter().map(|it| (log.cases[it.case as usize].as_str(), it.breach)));
    assert_eq!(alerts, [("3", Breach::Unexpected), ("3", Breach::Overdue), ("1", Breach::Late)]);
}

#[test]
fn a_watermark_raises_the_alert_of_a_silent_case_once() {
    let (mut runtime, model) = (runtime(), Model([((0, 1), UNLIMITED), ((1, 2), 10)].into()));
    runtime.put_table(MODEL, &model.rows(3));
    runtime.tell(Case::at(5), &CaseEvent { time_ms: 100, activity: 1 });
    let raised = [110, 111, 500].map(|time_ms| {
        runtime.broadcast(Case::all(), &TimePassed { time_ms });
        Vec::from_iter(runtime.take_published(ALERTS).iter().map(|it| (it.case, it.breach, it.time_ms)))
    });
    assert_eq!(raised, [vec![], vec![(5, Breach::Overdue, 110)], vec![]]);
    runtime.tell(Case::at(5), &CaseEvent { time_ms: 600, activity: 2 });
    assert_eq!(runtime.take_published(ALERTS), []);
}

#[test]
fn generated_logs_give_the_serial_results_however_often_watermarks_come() {
    let mut log = generate::log(7, 300);
    let model = Model::built_in(&mut log).expect("a model");
    let results = mined(&log, &model, 0, 20);
    assert_eq!(BTreeSet::from_iter(results.alerts.iter().map(|it| it.breach)).len(), 3);
    assert_eq!(mined(&log, &model, 0, usize::MAX).alerts, results.alerts);

    let half = log.events.len() / 2;
    let learnt = Model::learn(&serial::graph(&log.events[..half]));
    assert!(learnt.may_end(log.activity("Pay invoice").expect("known")) && !learnt.may_end(1), "{learnt:?}");
    let differing = mined(&log, &learnt, half, 50).difference(&results);
    assert!(differing.is_some_and(|difference| difference.starts_with("alert 0 is")));
}

#[test]
fn xes_and_saved_rows_give_the_same_log() {
    let clean = read(ROWS, &Dialect::default());
    let times = clean.as_ref().expect("a log").events.iter().map(|(case, it)| (*case, it.time_ms / 60_000 % 1440));
    assert_eq!(Vec::from_iter(times), [(0, 540), (1, 570), (0, 600)]);
    assert_eq!(read(XES, &Dialect::default()), clean);
    let utf16 = format!("\u{feff}{XES}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    assert_eq!(read(utf16, &Dialect::default()), clean);
    assert_eq!(read(ROWS.replace('-', "/").replace('T', " "), &Dialect::default()), clean);

    let saved =
        ROWS.replace("2026-03-02T", "2/3/2026 ").replace(":00Z", "").replace("case", "Ticket").replace(',', ";");
    let error = |dialect| read(&saved, &dialect).expect_err("it needs flags");
    assert!(error(Dialect::default()).ends_with("name another with --column FIELD=COLUMN"));
    let named = || Dialect { columns: vec!["case=ticket".to_owned()], ..Dialect::default() };
    assert!(error(named()).starts_with("line 2: `2/3/2026 09:00` may be '%m/%d/%Y %H:%M' or '%d/%m/%Y %H:%M'"));
    assert_eq!(read(&saved, &Dialect { time_format: Some("%d/%m/%Y %H:%M".to_owned()), ..named() }), clean);
}

fn order(log: Result<Log, String>) -> Vec<String> {
    let log = log.expect("a log");
    log.events.iter().map(|(_, event)| log.name(event.activity).to_owned()).collect()
}

#[test]
fn what_a_log_declares_is_honoured() {
    let pm4py = "concept:name,time:timestamp,lifecycle:transition,case:concept:name,org:resource\n\
                 Open,2026-03-02T09:00Z,complete,7,a\nR&D,2026-03-02T10:00Z,start,7,a\nOpen,2026-03-02T09:30Z,,8,b\n";
    let clean = read(ROWS, &Dialect::default());
    assert_eq!(read(pm4py, &Dialect::default()), clean);
    assert_said(&["case=`case:concept:name`", "lifecycle=`lifecycle:transition`", "unused     `org:resource`"], 0);
    assert!(read(pm4py.replace("start", "gold"), &Dialect::default()).is_ok());
    assert_said(&["line 3: `gold` is no standard transition"], 1);
    let without = Dialect { columns: vec!["lifecycle=".to_owned()], ..Dialect::default() };
    for text in [pm4py, XES] {
        assert_eq!(order(read(text, &without)), ["Open", "Open", "R&D"]);
    }

    let latin = Vec::from_iter(XES.replace("UTF-8", "ISO-8859-1").replace("Open", "Prüfen").chars().map(|c| c as u8));
    assert_eq!(order(read(&latin, &Dialect::default()))[0], "Prüfen");
    assert_said(&["ISO-8859-1, as it declares", "1 of the traces"], 0);
    let options = Options { encoding: Some("windows-1251".to_owned()), ..Options::default() };
    assert_eq!(order(read(&latin, &Dialect { options, ..Dialect::default() }))[0], "Prьfen");
}

#[test]
fn events_are_ordered_by_all_digits_of_their_times_or_by_the_file() {
    let close = "case,activity,time\n1,B,2026-01-01 09:00:00.000900\n1,A,2026-01-01 09:00:00.000100\n";
    assert_eq!(order(read(close, &Dialect::default())), ["A", "B"]);
    assert_eq!(order(read(XES.replace("time:timestamp", "time"), &Dialect::default())), ["Open", "R&D+start", "Open"]);
    assert_said(&["no event has a `time:timestamp`", "unused     `time`"], 1);
    assert_eq!(
        order(read(XES.replacen("time:timestamp", "time", 1), &Dialect::default())),
        ["Open", "Open", "R&D+start"]
    );
    assert_said(&["1 of the events have no `time:timestamp`"], 1);
}

#[test]
fn a_wrong_log_or_model_is_named_with_its_line() {
    let activities = String::from_iter((0..1024).map(|at| format!("9,a{at},2026-03-02\n")));
    for (text, cause) in [
        (ROWS.replace("8,", ","), "line 4: `case` is missing"),
        (ROWS.replace("8,", "1.23457E+11,"), "line 4: the case `1.23457E+11` looks like a number that a spreadsheet"),
        (ROWS.replace("8,Open", "8,NULL"), "line 4: `activity` is missing"),
        (ROWS.replace("2026-03-02T09:30:00Z", ""), "line 4: `time` is missing"),
        (ROWS.replace("2026-03-02T09:30:00Z", "1772443800"), "line 4, column `time`: `1772443800` is not a date"),
        (format!("{ROWS}{activities}"), "line 1026: more than 1023 activities"),
        ("case,activity,time\n".to_owned(), "no events in it"),
        (XES.replace("</log>", ""), "line 14: it ends before `</log>`"),
        (XES.replace("log", "html"), "line 2: it is XML, but not XES"),
        (XES.replace("concept:name", "name"), "line 6: the event that ends here has no `concept:name`"),
        (XES.replace("&amp;", "&outside;"), "line 7: "),
        (XES.replace("<trace/>", "<event/>"), "line 11: an event outside a trace"),
        (XES.replace("<trace/>", &"<a>".repeat(99)), "line 11: elements nest more than 64 deep"),
    ] {
        let error = read(text, &Dialect::default()).expect_err(cause);
        assert!(error.starts_with(cause), "{error}");
    }
    for (text, cause) in [
        ("a,b,1\n", "no case can start"),
        (",a,1\n", "line 2: only a step with both"),
        (",a,\na,b,0\n", "line 3: `hours` is 0"),
        (",a,\na,b,1\na,b,2\n", "line 4: an earlier row has the same step"),
    ] {
        let error = model(text, &mut Log::new()).expect_err(cause);
        assert!(error.starts_with(cause), "{error}");
    }
}

#[test]
fn damaged_xes_is_refused_or_gives_events_with_cases() {
    ringfleet_seed::fuzz!(inputs: 300, max_len: 12, |plan| {
        let mut bytes = XES.as_bytes().to_vec();
        for [high, low, byte] in plan.as_chunks().0 {
            let at = usize::from(u16::from_be_bytes([*high, *low])) % bytes.len();
            bytes[at] = *byte;
        }
        let Ok(log) = xes::read(&bytes[..], None, true, &mut Reading::new("log")) else { return };
        assert!(log.events.iter().all(|(case, it)| (*case as usize) < log.cases.len() && it.activity != 0), "{log:?}");
    });
}
