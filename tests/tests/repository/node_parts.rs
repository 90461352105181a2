//! The parts of the node's state machine, which are the top-level modules of `node/core`, import each other without a cycle.

use std::collections::{BTreeMap, BTreeSet};

use crate::text::{Source, Token, files};

const FOLDER: &str = "node/core/src/";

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

fn imports_of(sources: &[Source]) -> Imports {
    let mut imports = Imports::new();
    for source in sources.iter().filter(|source| !source.is_test() && !source.path.ends_with("/tests.rs")) {
        let Some(path) = source.path.strip_prefix(FOLDER).filter(|path| *path != "lib.rs") else { continue };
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

#[test]
fn the_parts_of_a_node_import_each_other_without_a_cycle() {
    let imports = imports_of(&files(".rs"));
    // `node` has `NodeProto`. It imports these parts, so a part that added methods to it would close a cycle.
    for part in ["admission", "residence", "migration", "durability", "topics", "flow"] {
        assert!(imports["node"].contains(part), "the node dispatches to {part}");
    }
    let found = violations(imports);
    assert!(found.is_empty(), "in {FOLDER}:\n  {}", found.join("\n  "));
}

#[test]
fn a_cycle_is_found_however_its_import_is_written() {
    let violations_with = |path: &str, text: &str| {
        let files = [("a/mod.rs", "use crate::b::B;"), ("b.rs", ""), ("c.rs", "use crate::a::A;"), (path, text)];
        violations(imports_of(&files.map(|(path, text)| Source::fabricated(&format!("{FOLDER}{path}"), text))))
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
