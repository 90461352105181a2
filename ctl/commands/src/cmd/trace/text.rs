//! Spans for a terminal.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use ringfleet_abi::Hlc;
use ringfleet_config::traces::{How, Message, Outcome, Sent, Span, Trace};

use crate::cmd::inspect::time;
use crate::files::count;
use crate::out::{Table, escape_controls};

/// Deeper spans are indented no further, and show their depth.
const INDENT_MAX: u32 = 24;
/// Longer fields are cut in a tree. `-o json` has them whole.
const FIELDS_CHARS_MAX: usize = 100;

/// A timestamp as its time and its counter.
pub(in crate::cmd) fn stamp(hlc: u64) -> String {
    format!("{}#{}", time(Hlc(hlc)), Hlc(hlc).counter())
}

/// The name and all fields.
pub(in crate::cmd) fn message(message: &Message) -> String {
    let fields = if message.fields.is_null() { String::new() } else { format!(" {}", message.fields) };
    escape_controls(&format!("{}{fields}", message.name))
}

fn short(of: &Message) -> String {
    let text = message(of);
    text.char_indices().nth(FIELDS_CHARS_MAX).map_or(text.clone(), |(end, _)| format!("{}...", &text[..end]))
}

/// What follows a span's message, unless it was simply handled.
pub(in crate::cmd) fn outcome(span: &Span) -> String {
    let error = escape_controls(span.error.as_deref().unwrap_or_default());
    match span.outcome {
        Outcome::Handled => String::new(),
        Outcome::Stopped => "  (stopped)".to_owned(),
        Outcome::Failed => format!("  FAILED: {error}"),
        Outcome::DeadLetter => format!("  DEAD LETTER: {error}"),
    }
}

pub(in crate::cmd) fn place(span: &Span) -> String {
    format!("{}/{}/{} {}", span.node, span.device, span.worker, if span.gpu { "gpu" } else { "cpu" })
}

pub(in crate::cmd) fn gaps(gaps: &[String]) -> String {
    gaps.iter().map(|gap| format!("gap: {}\n", escape_controls(gap))).collect()
}

fn took(ns: u64) -> String {
    match ns {
        ..1_000_000 => format!("{:.1} us", ns as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.2} ms", ns as f64 / 1e6),
        _ => format!("{:.2} s", ns as f64 / 1e9),
    }
}

fn indent(depth: u32) -> String {
    let number = if depth > INDENT_MAX { format!("[{depth}] ") } else { String::new() };
    "  ".repeat(depth.min(INDENT_MAX) as usize) + &number
}

/// A send that no span below stands for.
fn leaf(sent: &Sent) -> Option<String> {
    let note = match sent.how {
        How::Reply | How::Publish | How::Broadcast => "",
        _ if sent.spans != Some(0) => return None,
        _ => "  (no span)",
    };
    Some(format!("-> {sent}: {}{note}", short(&sent.message)))
}

pub(super) fn tree(trace: &Trace) -> String {
    let began_us = trace.spans.iter().map(|span| span.start_unix_us).min().unwrap_or(0);
    let start_ns = |span: &Span| (span.start_unix_us - began_us) * 1000;
    let total_ns = trace.spans.iter().map(|span| start_ns(span) + u64::from(span.duration_ns)).max().unwrap_or(0);
    let nodes = BTreeSet::from_iter(trace.spans.iter().map(|span| &span.node)).len() as u64;
    let (spans, nodes) = (count(trace.spans.len() as u64, "span"), count(nodes, "node"));
    let mut text = format!("trace {}: {spans} on {nodes} in {}\n\n", trace.id, took(total_ns));
    let stamps = trace.spans.iter().map(|span| stamp(span.hlc).len()).max().unwrap_or(0);
    let places = trace.spans.iter().map(|span| place(span).len()).max().unwrap_or(0).max("WORKER".len());
    let mut row = |[hlc, start, took, place]: [&str; 4], rest: &str| {
        let _ = writeln!(text, "{hlc:stamps$}  {start:>9}  {took:>9}  {place:places$}  {rest}");
    };
    row(["HLC", "START", "TOOK", "WORKER"], "ACTOR AND MESSAGE");
    for span in &trace.spans {
        let depth = span.depth.unwrap_or(0);
        let line = format!("{}{} {}{}", indent(depth), span.actor, short(&span.message), outcome(span));
        row([&stamp(span.hlc), &took(start_ns(span)), &took(span.duration_ns.into()), &place(span)], &line);
        span.sends.iter().filter_map(leaf).for_each(|leaf| row([""; 4], &(indent(depth + 1) + &leaf)));
    }
    text + &gaps(&trace.gaps)
}

pub(super) fn list(spans: &[Span]) -> String {
    let mut table = Table::new(&["TRACE", "TIME", "ACTOR", "MESSAGE", "SENDER"]);
    for span in spans {
        let (id, name) = (span.trace.clone().unwrap_or_default(), span.message.name.clone() + &outcome(span));
        table.row([id, time(Hlc(span.hlc)), span.actor.to_string(), name, span.sender.to_string()]);
    }
    table.render()
}
