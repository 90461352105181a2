//! Tables as text.

use indicatif::HumanBytes;
use ringfleet_client::tables::{ModelFeature, SwitchPhase, TableInfo, TableSchema, TableShape, TableVersion};
use ringfleet_records::{Layout, floats};
use serde_json::{Value, json};

use crate::groups;
use crate::out::{self, Table, escape_controls, thousands};

/// As many digits of a digest as people compare.
const DIGEST_DIGITS: usize = 12;

pub(super) fn list(tables: &[TableInfo], now_ms: u64) -> String {
    let mut list = Table::new(&["NAME", "KIND", "VERSION", "ROWS", "SIZE", "AGE", "STATE", "SETS"]);
    for table in tables {
        let current = table.versions.iter().find(|version| version.version == table.version);
        let kind =
            table.schema.as_ref().map(|it| if matches!(it.shape, TableShape::Model { .. }) { "model" } else { "rows" });
        let state = match current {
            _ if !table.problems.is_empty() => "degraded",
            _ if table.switch.is_some() => "switching",
            None => "empty",
            Some(_) => "ready",
        };
        list.row([
            table.name.clone(),
            or_dash(kind.map(str::to_owned)),
            table.version.to_string(),
            or_dash(current.and_then(|version| rows(table, version))),
            or_dash(current.map(|version| HumanBytes(version.bytes).to_string())),
            or_dash(current.map(|version| groups::span(now_ms.saturating_sub(version.time_ms)))),
            state.to_owned(),
            or_dash(Some(table.sets.join(","))),
        ]);
    }
    list.render()
}

pub(super) fn page(table: &TableInfo) -> String {
    let mut lines = vec![
        ("name", table.name.clone()),
        ("schema", table.schema.as_ref().map_or_else(|| "no live node declares it".to_owned(), schema)),
        ("state", state(table)),
        ("read by", or_dash(Some(table.sets.join(", ")))),
    ];
    if let Some(switch) = &table.switch {
        lines.extend(switch.phase.map(|it| ("phase", phase(it).to_owned())));
        lines.extend(switch.waiting_for.iter().map(|what| ("waiting for", escape_controls(what))));
    }
    let refused = table.refused.as_ref().filter(|(ticket, _)| *ticket > table.finished);
    lines.extend(refused.map(|(_, cause)| ("last refused", escape_controls(cause))));
    lines.extend(table.problems.iter().map(|problem| ("problem", escape_controls(problem))));
    if table.versions.is_empty() {
        return out::properties(&lines);
    }
    let mut versions = Table::new(&["VERSION", "STATE", "ROWS", "SIZE", "TIME", "DIGEST", "NOTE"]);
    for version in &table.versions {
        versions.row([
            version.version.to_string(),
            or_dash(Some(states(table, version).join(","))),
            or_dash(rows(table, version)),
            HumanBytes(version.bytes).to_string(),
            groups::timestamp(version.time_ms),
            short_digest(&version.digest),
            or_dash(Some(version.note.clone())),
        ]);
    }
    format!("{}\n{}", out::properties(&lines), versions.render())
}

/// The same for the console.
pub(super) fn document(table: &TableInfo) -> Value {
    let versions = table.versions.iter().map(|it| {
        let declared = table.schema.as_ref().filter(|schema| schema.layout_hash == it.layout_hash);
        json!({
            "version": it.version, "states": states(table, it), "rows": declared.and_then(|schema| row_count(schema, it.bytes)),
            "bytes": it.bytes, "time_ms": it.time_ms, "digest": short_digest(&it.digest), "note": it.note,
        })
    });
    let mut versions = Vec::from_iter(versions);
    versions.sort_by_key(|it| std::cmp::Reverse(it["version"].as_u64()));
    json!({
        "name": table.name, "schema": table.schema.as_ref().map(schema), "state": state(table), "sets": table.sets,
        "is_model": table.schema.as_ref().is_some_and(|it| matches!(it.shape, TableShape::Model { .. })),
        "is_settled": table.version > 0 && table.switch.is_none(), "problems": table.problems, "versions": versions,
    })
}

fn states(table: &TableInfo, version: &TableVersion) -> Vec<&'static str> {
    let states = [
        (version.version == table.version, "current"),
        (table.switch.as_ref().is_some_and(|it| it.version == version.version && it.version != table.version), "next"),
        (table.pinned.contains(&version.version), "pinned"),
    ];
    states.iter().filter(|state| state.0).map(|state| state.1).collect()
}

/// `version 3, switching to 4`
pub(super) fn state(table: &TableInfo) -> String {
    let current = if table.version == 0 { "no version yet".to_owned() } else { format!("version {}", table.version) };
    match &table.switch {
        Some(switch) if switch.version == table.version => format!("switching to {current}"),
        Some(switch) => format!("{current}, switching to {}", switch.version),
        None => current,
    }
}

pub(super) fn short_digest(digest: &str) -> String {
    digest.chars().take(DIGEST_DIGITS).collect()
}

fn schema(schema: &TableSchema) -> String {
    let TableShape::Rows { row_bytes, fields } = &schema.shape else { return model(schema) };
    let fields = Layout::flattened(fields);
    let fields: Vec<_> = fields.iter().map(|it| format!("{}: {}", it.name, floats::type_name(&it.shape))).collect();
    format!("{} ({} bytes a row)", fields.join(", "), thousands((*row_bytes).into()))
}

/// `model of 2 features and 3 outputs: month (by value), plan (free|pro)`
fn model(schema: &TableSchema) -> String {
    let feature = |it: &ModelFeature| match it.categories.as_deref() {
        None => it.name.clone(),
        Some([]) => format!("{} (by value)", it.name),
        Some(listed) => format!("{} ({})", it.name, listed.join("|")),
    };
    let features: Vec<String> = schema.features.iter().map(feature).collect();
    let outputs = schema.outputs.map(|outputs| format!(" and {outputs} outputs")).unwrap_or_default();
    let separator = if features.is_empty() { "" } else { ": " };
    escape_controls(&format!("{}{outputs}{separator}{}", schema.shape, features.join(", ")))
}

fn phase(phase: SwitchPhase) -> &'static str {
    match phase {
        SwitchPhase::Loading => "nodes load the version",
        SwitchPhase::CheckpointBefore => "checkpoint before the switch",
        SwitchPhase::Switching => "workers change over",
        SwitchPhase::CheckpointAfter => "checkpoint after the switch",
        _ => "unknown to this release",
    }
}

/// Known only for a version of the declared layout.
fn rows(table: &TableInfo, version: &TableVersion) -> Option<String> {
    let schema = table.schema.as_ref().filter(|schema| schema.layout_hash == version.layout_hash)?;
    row_count(schema, version.bytes).map(thousands)
}

pub(super) fn row_count(schema: &TableSchema, bytes: u64) -> Option<u64> {
    bytes.checked_div(schema.row_bytes()).filter(|_| matches!(schema.shape, TableShape::Rows { .. }))
}

fn or_dash(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}

#[cfg(test)]
mod tests {
    use ringfleet_client::tables::SwitchInfo;
    use ringfleet_proto::control::{Scalar, Shape, TypedField};

    use super::*;

    #[test]
    fn a_switch_shows_what_it_waits_for_and_versions_show_their_pins() {
        let field =
            |name: &str| TypedField { name: name.to_owned(), offset_bytes: 0, shape: Shape::Scalar(Scalar::U8) };
        let shape = TableShape::Rows { row_bytes: 4, fields: ["w", "b"].map(field).into() };
        let (mut table, mut switch) = (TableInfo::default(), SwitchInfo::default());
        (switch.version, switch.phase) = (3, Some(SwitchPhase::Loading));
        switch.waiting_for.push("node n2".to_owned());
        (table.name, table.version, table.pinned, table.switch) = ("t".to_owned(), 2, vec![1, 2], Some(switch));
        table.schema = Some(TableSchema::new("t".to_owned(), 0, shape));
        for number in 1..=3 {
            let mut version = TableVersion::default();
            (version.version, version.bytes, version.digest) = (number, 4000, "ab".repeat(32));
            table.versions.push(version);
        }
        let text = page(&table).split_whitespace().collect::<Vec<_>>().join(" ");
        for words in [
            "w: u8, b: u8 (4 bytes a row) state: version 2, switching to 3",
            "phase: nodes load the version waiting for: node n2",
            "1 pinned 1,000 3.91 KiB",
            "2 current,pinned",
            "3 next",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(list(&[table], 0).contains("switching"));
    }
}
