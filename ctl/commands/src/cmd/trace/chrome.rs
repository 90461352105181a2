//! A trace in Chrome's Trace Event Format: a process for each node, a thread for each worker, and an arrow for each message.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_config::traces::{Span, Trace};
use serde_json::{Value, json};

pub(super) fn events(trace: &Trace) -> Value {
    let nodes = BTreeSet::from_iter(trace.spans.iter().map(|span| span.node.as_str()));
    let pids: BTreeMap<&str, u32> = nodes.into_iter().zip(1..).collect();
    let began_us = trace.spans.iter().map(|span| span.start_unix_us).min().unwrap_or(0);
    let at = |span: &Span, mut event: Value| {
        event["pid"] = pids[span.node.as_str()].into();
        event["tid"] = (1 + (u32::from(span.device) << 16 | u32::from(span.worker))).into();
        event["ts"] = (span.start_unix_us - began_us).into();
        event
    };
    let by_id: BTreeMap<String, &Span> = trace.spans.iter().map(|span| (format!("{:016x}", span.id), span)).collect();
    let (mut events, mut threads) = (Vec::new(), BTreeSet::new());
    for (number, span) in trace.spans.iter().enumerate() {
        if threads.insert((&span.node, span.device, span.worker)) {
            let thread = format!("{} {} worker {}", if span.gpu { "GPU" } else { "CPU" }, span.device, span.worker);
            for (name, value) in [("process_name", &span.node), ("thread_name", &thread)] {
                events.push(at(span, json!({ "ph": "M", "name": name, "args": { "name": value } })));
            }
        }
        let (name, micros) =
            (format!("{} {}", span.actor, span.message.name), f64::from(span.duration_ns.max(1)) / 1e3);
        events.push(at(span, json!({ "ph": "X", "name": name, "cat": span.actor.set, "dur": micros, "args": span })));
        if let Some(parent) = span.parent.as_ref().and_then(|id| by_id.get(id)) {
            let arrow =
                |phase| json!({ "ph": phase, "bp": "e", "name": span.message.name, "cat": "message", "id": number });
            events.extend([at(parent, arrow("s")), at(span, arrow("f"))]);
        }
    }
    let about = json!({ "trace": trace.id, "start_unix_us": began_us, "gaps": trace.gaps });
    json!({ "traceEvents": events, "displayTimeUnit": "ns", "otherData": about })
}
