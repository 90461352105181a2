//! `docs/reference/gpu-switches.md` has exactly the switches that the code reads, with the chart's values and those of safe mode.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::text::{Source, file, files};

const PAGE: &str = "docs/reference/gpu-switches.md";

fn is_switch(text: &str) -> bool {
    let is_name =
        |rest: &str| !rest.is_empty() && rest.chars().all(|c| c.is_ascii_uppercase() || "_0123456789".contains(c));
    ["RINGFLEET_GPU_", "RINGFLEET_NVSHMEM_"].iter().any(|prefix| text.strip_prefix(prefix).is_some_and(is_name))
}

/// The words between backticks.
fn quoted(cell: &str) -> Vec<String> {
    cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The cells of each switch's row, without the first.
fn rows(page: &Source) -> BTreeMap<String, Vec<&str>> {
    let rows = page.text.lines().filter_map(|line| {
        let mut cells = line.strip_prefix('|')?.split('|').map(str::trim);
        Some((quoted(cells.next()?).pop().filter(|name| is_switch(name))?, cells.collect()))
    });
    rows.collect()
}

/// Switches that only the code or only the page has.
fn differences(sources: &[Source], page: &Source) -> Vec<String> {
    let product = sources.iter().filter(|source| !source.is_test() && source.text.contains("\"RINGFLEET_"));
    let read: BTreeSet<_> = product.flat_map(Source::strings).map(|it| it.text).filter(|it| is_switch(it)).collect();
    let listed: BTreeSet<_> = rows(page).into_keys().collect();
    let missing = read.difference(&listed).map(|name| format!("{name} has no row"));
    missing.chain(listed.difference(&read).map(|name| format!("{name} is not in the code"))).collect()
}

#[test]
fn every_switch_has_a_row_and_every_row_a_switch() {
    assert_eq!(differences(&files(".rs"), &file(PAGE)), [""; 0], "{PAGE}");
}

#[test]
fn contrast_a_switch_on_one_side_only_is_found() {
    let sources = [
        Source::fabricated("node/cuda/src/a.rs", r#"fn f() { var("RINGFLEET_GPU_A"); var("RINGFLEET_GPU_B"); }"#),
        Source::fabricated("node/gpu/tests/a.rs", r#"fn f() { var("RINGFLEET_GPU_OF_A_TEST"); }"#),
    ];
    let page = Source::fabricated(PAGE, "| `RINGFLEET_GPU_A` | `a` |\n| `RINGFLEET_GPU_C` | `c` |\n");
    assert_eq!(differences(&sources, &page), ["RINGFLEET_GPU_B has no row", "RINGFLEET_GPU_C is not in the code"]);
}

#[test]
fn the_chart_has_each_switch_with_its_values() {
    let schema: Value = serde_json::from_str(&file("deploy/helm/ringfleet/values.schema.json").text).expect("JSON");
    let keys = schema["properties"]["node"]["properties"]["gpuSwitches"]["properties"].as_object().expect("its keys");
    let values = |key: &Value| -> BTreeSet<String> {
        key["enum"].as_array().into_iter().flatten().filter_map(|value| Some(value.as_str()?.to_owned())).collect()
    };
    let in_chart: BTreeMap<_, _> = keys.iter().map(|(key, schema)| (key.clone(), values(schema))).collect();
    let (page, mut listed) = (file(PAGE), BTreeMap::new());
    for (name, cells) in rows(&page) {
        let key = quoted(cells[0]).concat();
        // The template derives the variable from the key.
        let words = key.chars().flat_map(|c| c.is_uppercase().then_some('_').into_iter().chain(c.to_uppercase()));
        assert_eq!(name.trim_start_matches("RINGFLEET_").trim_start_matches("GPU_"), String::from_iter(words));
        assert!(["yes", "no"].contains(&cells[3]) || cells[3].starts_with("only "), "is {name} experimental?");
        listed.insert(key, BTreeSet::from_iter(quoted(cells[1])));
    }
    assert_eq!(listed, in_chart);
}

#[test]
fn the_page_has_the_values_of_safe_mode() {
    let code = file("node/cuda/src/safe_mode.rs").text;
    let pairs =
        code.lines().filter_map(|line| line.strip_prefix("    (\"")?.strip_suffix("\"),")?.split_once("\", \""));
    let forced: BTreeMap<_, _> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let page = file(PAGE);
    let listed = rows(&page).into_iter().filter_map(|(name, cells)| Some((name, quoted(cells[2]).pop()?)));
    assert!(!forced.is_empty());
    assert_eq!(BTreeMap::from_iter(listed), forced);
}
