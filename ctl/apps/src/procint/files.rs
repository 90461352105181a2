//! The files of `--out`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::Write;

use quick_xml::escape::escape;
use ringfleet_app_actors::procint::OUTSIDE;
use ringfleet_app_actors::procint::case::UNLIMITED;
use ringfleet_commands::out::{escape_controls, thousands};
use ringfleet_config::error::CtlResult;

use super::log::Log;
use super::model::{HOUR_MS, Model};
use super::report::{breach, duration};
use super::results::{ActivityRow, Results, StepRow, activities};
use crate::driver::output::{Csv, DOT_STYLE, Folder, Written, dot_text, iso_time};

/// The most frequent edges, which are drawn.
const DRAWN_MAX: usize = 30;

pub(super) fn events(log: &Log, csv: &mut Csv<'_>) -> Written {
    csv.header("case activity time")?;
    for (case, event) in &log.events {
        csv.row(&[&log.cases[*case as usize], &log.name(event.activity), &iso_time(event.time_ms)])?;
    }
    Ok(())
}

pub(super) fn save(log: &Log, model: &Model, results: &Results, folder: &Folder) -> CtlResult {
    let name = |activity: u16| log.name(activity);
    folder.write_csv("activities.csv", |csv| {
        csv.header("activity events first latest repeats repeating_cases")?;
        for (activity, ActivityRow { events, first, last, repeats, repeating_cases }) in activities(&results.graph) {
            csv.row(&[&name(activity), &events, &first, &last, &repeats, &repeating_cases])?;
        }
        Ok(())
    })?;
    folder.write_csv("steps.csv", |csv| {
        csv.header("from to count repeats mean_ms min_ms median_ms p99_ms max_ms")?;
        for (&(from, to), row) in results.graph.range((OUTSIDE + 1, 0)..) {
            let (StepRow { count, repeats, min_ms, median_ms, p99_ms, max_ms, .. }, mean_ms) = (row, row.mean_ms());
            csv.row(&[&name(from), &name(to), count, repeats, &mean_ms, min_ms, median_ms, p99_ms, max_ms])?;
        }
        Ok(())
    })?;
    folder.write_csv("variants.csv", |csv| {
        csv.header("variant cases activities")?;
        for (number, (cases, activities)) in (1..).zip(&results.variants) {
            let names = Vec::from_iter(activities.iter().map(|activity| name(*activity))).join(" > ");
            csv.row(&[&number, cases, &names])?;
        }
        Ok(())
    })?;
    folder.write_csv("cases.csv", |csv| {
        csv.header("case variant events repeats first_time latest_time latest_activity is_open")?;
        for (case, row) in log.cases.iter().zip(&results.cases) {
            let (first, last, is_open) = (iso_time(row.first_ms), iso_time(row.last_ms), !model.may_end(row.activity));
            csv.row(&[
                case,
                &(row.variant + 1),
                &row.events,
                &row.repeats,
                &first,
                &last,
                &name(row.activity),
                &is_open,
            ])?;
        }
        Ok(())
    })?;
    folder.write_csv("alerts.csv", |csv| {
        csv.header("time case event alert from to waited_ms")?;
        for it in &results.alerts {
            let (time, case) = (iso_time(it.time_ms), &log.cases[it.case as usize]);
            csv.row(&[&time, case, &it.event, &breach(it.breach), &name(it.from), &name(it.to), &it.waited_ms])?;
        }
        Ok(())
    })?;
    folder.write_csv("model.csv", |csv| {
        csv.header("from to hours")?;
        for (&(from, to), &limit_ms) in &model.0 {
            let hours = (limit_ms != UNLIMITED).then(|| (limit_ms as f64 / HOUR_MS as f64).to_string());
            csv.row(&[&name(from), &name(to), &hours.unwrap_or_default()])?;
        }
        Ok(())
    })?;
    folder.write("model.pnml", |file| petri_net(log, model, file))?;
    folder.write("graph.dot", |file| drawing(log, model, results, file))
}

/// A state machine: a place for each activity, and a transition for each step. Those that end a case are silent.
fn petri_net(log: &Log, model: &Model, file: &mut impl Write) -> Written {
    writeln!(file, r#"<?xml version="1.0" encoding="UTF-8"?>"#)?;
    writeln!(file, r#"<pnml><net id="model" type="http://www.pnml.org/version-2009/grammar/ptnet"><page id="page">"#)?;
    writeln!(file, r#"<place id="start"><initialMarking><text>1</text></initialMarking></place><place id="end"/>"#)?;
    for activity in BTreeSet::from_iter(model.0.keys().flat_map(|(from, to)| [*from, *to])).range(OUTSIDE + 1..) {
        writeln!(file, r#"<place id="a{activity}"/>"#)?;
    }
    for (at, &(from, to)) in model.0.keys().enumerate() {
        let label = match to {
            // ProM's mark, which other tools read too.
            OUTSIDE => r#"<toolspecific tool="ProM" version="6.4" activity="$invisible$"/>"#.to_owned(),
            _ => format!("<name><text>{}</text></name>", escape(escape_controls(log.name(to)))),
        };
        writeln!(file, r#"<transition id="t{at}">{label}</transition>"#)?;
        writeln!(file, r#"<arc id="i{at}" source="{}" target="t{at}"/>"#, node(from, "start"))?;
        writeln!(file, r#"<arc id="o{at}" source="t{at}" target="{}"/>"#, node(to, "end"))?;
    }
    let end = r#"<finalmarkings><marking><place idref="end"><text>1</text></place></marking></finalmarkings>"#;
    Ok(writeln!(file, "</page>{end}</net></pnml>")?)
}

fn node(activity: u16, outside: &str) -> String {
    if activity == OUTSIDE { outside.to_owned() } else { format!("a{activity}") }
}

/// The directly-follows graph for Graphviz.
fn drawing(log: &Log, model: &Model, results: &Results, file: &mut impl Write) -> Written {
    let activities = activities(&results.graph);
    let steps =
        results.graph.iter().map(|(step, row)| (*step, row.count, (step.0 != OUTSIDE).then_some(row.median_ms)));
    let ends = activities.iter().filter(|(activity, row)| model.may_end(**activity) && row.last > 0);
    let mut edges = Vec::from_iter(steps.chain(ends.map(|(activity, row)| ((*activity, OUTSIDE), row.last, None))));
    edges.sort_by_key(|(_, count, _)| Reverse(*count));
    let all = edges.len();
    edges.truncate(DRAWN_MAX);
    let legend = "with their counts and median waits. Red ones are not in the model.";
    writeln!(
        file,
        "digraph process {{\n{DOT_STYLE}\nlabel=\"The {} most frequent of {all} edges, {legend}\"",
        edges.len()
    )?;
    let nodes = edges.iter().flat_map(|&((from, to), ..)| [(from, from == OUTSIDE), (to, false)]);
    for (activity, is_start) in BTreeSet::from_iter(nodes) {
        let id = node(activity, if is_start { "start" } else { "end" });
        match activities.get(&activity) {
            None => writeln!(file, "{id} [shape=circle]")?,
            Some(row) => {
                writeln!(file, "{id} [label=\"{}\\n{}\"]", dot_text(log.name(activity)), thousands(row.events.into()))?;
            }
        }
    }
    for &((from, to), count, median_ms) in &edges {
        let wait = median_ms.map(|ms| format!("\\n {}", duration(ms as f64))).unwrap_or_default();
        let share = f64::from(count) / f64::from(edges[0].1);
        let style = if model.0.contains_key(&(from, to)) { "" } else { ", color=red3, fontcolor=red3, style=dashed" };
        let (from, to, count) = (node(from, "start"), node(to, "end"), thousands(count.into()));
        let (width, weight) = (1.0 + 3.0 * share, 1.0 + 20.0 * share);
        writeln!(file, "{from} -> {to} [label=\" {count}{wait}\", penwidth={width:.1}, weight={weight:.0}{style}]")?;
    }
    Ok(writeln!(file, "}}")?)
}
