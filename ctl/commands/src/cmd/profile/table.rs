//! A profile as text.

use super::Total;
use super::times::{Kind, Times};
use crate::out::{Table, thousands};

pub(super) fn render(totals: &[Total]) -> String {
    let mut parts = Vec::new();
    for Total { kind, devices, times } in totals {
        let (kind, plural) =
            (if *kind == Kind::Gpu { "GPU" } else { "CPU device" }, if *devices == 1 { "" } else { "s" });
        parts.push(format!("Workers of {devices} {kind}{plural}\n{}", workers(times)));
        parts.extend((!times.host.is_empty()).then(|| host(times)));
        parts.extend((!times.copies.is_empty()).then(|| copies(times)));
    }
    parts.join("\n")
}

fn seconds(seconds: f64) -> String {
    format!("{seconds:.3}")
}

fn workers(times: &Times) -> String {
    let mut table = Table::new(&["SHARE", "SECONDS", "PHASE", "ACTOR TYPE", "HANDLER"]);
    for row in &times.workers {
        let [actor_type, handler] =
            [&row.actor_type, &row.handler].map(|name| name.as_deref().unwrap_or("-").to_owned());
        table.row([format!("{:.1}%", row.share * 100.0), seconds(row.seconds), row.phase.clone(), actor_type, handler]);
    }
    table.render()
}

fn host(times: &Times) -> String {
    let mut table = Table::new(&["HOST PHASE", "SECONDS"]);
    times.host.iter().for_each(|row| table.row([row.phase.clone(), seconds(row.seconds)]));
    table.render()
}

fn copies(times: &Times) -> String {
    let mut table = Table::new(&["COPY", "COUNT", "BYTES", "SECONDS"]);
    for row in &times.copies {
        table.row([row.direction.clone(), thousands(row.count), thousands(row.bytes), seconds(row.seconds)]);
    }
    table.render()
}
