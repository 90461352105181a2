//! The parts of the state machines, which are the top-level modules of `node/core` and of `coordinator/core`, import each other without
//! a cycle, in the order of the table in the crate's `lib.rs`.

use std::collections::{BTreeMap, BTreeSet};

use crate::text::{Source, Token, files};

const NODE: &str = "node/core/src/";
const COORDINATOR: &str = "coordinator/core/src/";

/// The names that each part imports from the crate's root.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The first segment of the path that the tokens begin with, or of each path in their `{...}` list.
fn first_segments<'a>(texts: &[&'a str]) -> Vec<&'a str> {
    let ["{", ..] = texts else { return texts.iter().take(1).copied().collect() };
    let (mut depth, mut segments) = (0, Vec::new());
    for pair in texts.windows(2) {
        depth += i32::from(pair[0] == "{") - i32::from(pair[0] == "}");
        match (depth, pair) {
            (0, _) => break,
            (1, ["{" | ",", next]) if *next != "}" => segments.push(*next),
            _ => {}
        }
    }
    segments
}

/// The names that a file `depth` modules below the root reaches through that root, by `crate::` or by enough of `super::`.
fn names_from_root(tokens: &[Token], depth: usize) -> Vec<&str> {
    let texts: Vec<&str> = tokens.iter().map(|token| token.text.as_str()).collect();
    let end = texts.windows(3).position(|window| window == ["mod", "tests", "{"]).unwrap_or(texts.len());
    let roots = [vec!["crate", ":", ":"], ["super", ":", ":"].repeat(depth)];
    let after_root = |at: usize| roots.iter().find_map(|root| texts[at..end].strip_prefix(root.as_slice()));
    (0..end).filter_map(after_root).flat_map(first_segments).collect()
}

fn imports_of(folder: &str, sources: &[Source]) -> Imports {
    let mut imports = Imports::new();
    for source in sources.iter().filter(|source| !source.is_test() && !source.path.ends_with("/tests.rs")) {
        let Some(path) = source.path.strip_prefix(folder).filter(|path| *path != "lib.rs") else { continue };
        let modules: Vec<&str> = path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
        let tokens = source.tokens();
        let others = names_from_root(&tokens, modules.len()).into_iter().filter(|name| *name != modules[0]);
        imports.entry(modules[0].to_owned()).or_default().extend(others.map(str::to_owned));
    }
    imports
}

/// Each import that lies on a cycle or between cycles, and each that takes a re-export of the root and so hides its part.
fn violations(mut imports: Imports) -> Vec<String> {
    let edges = |imports: &Imports| -> Vec<(String, String)> {
        imports.iter().flat_map(|(from, all)| all.iter().map(move |to| (from.clone(), to.clone()))).collect()
    };
    let hidden = edges(&imports).into_iter().filter(|(_, to)| !imports.contains_key(to));
    let mut found: Vec<_> = hidden.map(|(from, to)| format!("{from} imports {to} through the root")).collect();
    // Kahn's algorithm, from both ends: a part that imports no remaining part, or that none imports, is on no cycle.
    let is_on_no_cycle = |imports: &Imports, part: &String| {
        imports[part].iter().all(|to| !imports.contains_key(to)) || imports.values().all(|all| !all.contains(part))
    };
    while let Some(part) = imports.keys().find(|part| is_on_no_cycle(&imports, part)).cloned() {
        imports.remove(&part);
    }
    let cyclic = edges(&imports).into_iter().filter(|(_, to)| imports.contains_key(to));
    found.extend(cyclic.map(|(from, to)| format!("{from} imports {to} in a cycle")));
    found
}

/// The row of each part that the table in a crate's documentation names.
fn rows_of(documentation: &str) -> BTreeMap<&str, usize> {
    let cells = documentation.lines().filter_map(|line| line.strip_prefix("//! |")?.split('|').next());
    cells.enumerate().flat_map(|(row, cell)| cell.split('`').skip(1).step_by(2).map(move |part| (part, row))).collect()
}

/// Each import of a part that stands in a later row.
fn against_the_table(imports: &Imports, rows: &BTreeMap<&str, usize>) -> Vec<String> {
    let is_later = |from: &str, to: &str| rows.get(from).zip(rows.get(to)).is_some_and(|(from, to)| from < to);
    let edges = imports.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    edges.filter(|(from, to)| is_later(from, to)).map(|(from, to)| format!("{from} imports the later {to}")).collect()
}

/// Checks a crate whose module `top` dispatches to `parts`, and returns the modules that its table leaves out.
fn check_layers(folder: &str, top: &str, parts: &[&str]) -> Vec<String> {
    let sources = files(".rs");
    let imports = imports_of(folder, &sources);
    let root = sources.iter().find(|source| source.path == format!("{folder}lib.rs")).expect("the crate has a root");
    let rows = rows_of(&root.text);
    // `top` has the state machine's type. It imports these parts, so a part that added methods to that type would close a cycle.
    for part in parts {
        assert!(imports[top].contains(*part) && rows.contains_key(part), "{top} dispatches to {part}, which has a row");
    }
    let found = [against_the_table(&imports, &rows), violations(imports.clone())].concat();
    assert!(found.is_empty(), "in {folder}:\n  {}", found.join("\n  "));
    imports.into_keys().filter(|part| !rows.contains_key(part.as_str())).collect()
}

#[test]
fn the_parts_of_a_node_import_each_other_without_a_cycle() {
    check_layers(NODE, "node", &["admission", "residence", "migration", "durability", "topics", "flow"]);
}

#[test]
fn the_parts_of_the_cluster_state_import_each_other_without_a_cycle() {
    let parts = ["placement", "security", "groups", "tables", "topics", "packages", "upkeep"];
    assert_eq!(check_layers(COORDINATOR, "state", &parts), [""; 0], "the table lacks these parts");
}

#[test]
fn an_import_against_the_table_is_found() {
    let files = [("a.rs", "use crate::{b, c};"), ("b.rs", ""), ("c.rs", "use crate::b::B;")];
    let imports = imports_of(NODE, &files.map(|(path, text)| Source::fabricated(&format!("{NODE}{path}"), text)));
    let rows = rows_of("//! | `a`, [`b`] | Not `c` |\n//! | `c` | The rest |");
    assert_eq!(against_the_table(&imports, &rows), ["a imports the later c"]);
}

#[test]
fn a_cycle_is_found_however_its_import_is_written() {
    let violations_with = |path: &str, text: &str| {
        let files = [("a/mod.rs", "use crate::b::B;"), ("b.rs", ""), ("c.rs", "use crate::a::A;"), (path, text)];
        violations(imports_of(NODE, &files.map(|(path, text)| Source::fabricated(&format!("{NODE}{path}"), text))))
    };
    for (path, text) in [
        ("b.rs", "use crate::a::A;"),
        ("b.rs", "use super::a::A;"),
        ("b/inner.rs", "use super::super::a::A;"),
        ("b/inner.rs", "use crate::{b::{c, B}, a};"),
        ("b/inner.rs", "fn f() { crate::a::g() }"),
    ] {
        assert_eq!(violations_with(path, text), ["a imports b in a cycle", "b imports a in a cycle"], "{text}");
    }
    assert_eq!(violations_with("b.rs", "use crate::c::C;").len(), 3);
    assert_eq!(violations_with("b.rs", "use crate::A;"), ["b imports A through the root"]);
    for (path, text) in [
        ("b.rs", "/// See [`crate::a`].\nstruct B;"),
        ("b.rs", "mod tests { use crate::a::A; }"),
        ("b/inner.rs", "use super::a;"),
    ] {
        assert_eq!(violations_with(path, text), [""; 0], "{text}");
    }
}
