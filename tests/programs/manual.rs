//! Turns the Rust examples of the manual's pages about handlers, and of `subset.md`, into modules, and lists their actor types.

use std::fmt::Write;

const PAGES: [&str; 5] = ["language", "types", "patterns", "hot-keys", "tables"];

/// The source of a module for each example, and of a function `types`.
pub fn examples() -> String {
    let (mut modules, mut types) = (String::new(), String::new());
    let pages = PAGES.map(|page| (page, format!("../../docs/develop/{page}.md")));
    for (page, path) in pages.into_iter().chain([("subset", "subset.md".to_owned())]) {
        println!("cargo::rerun-if-changed={path}");
        let text = std::fs::read_to_string(&path).expect("the manual has this page");
        let page = page.replace('-', "_");
        let blocks = text.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("rust\n"));
        for (number, block) in blocks.enumerate() {
            writeln!(modules, "mod {page}_{number} {{\n{block}}}").expect("a string has room");
            for rest in block.split("#[handlers]\nimpl ").skip(1) {
                let name = rest.split(' ').next().unwrap_or_default();
                write!(types, "{page}_{number}::{name}, ").expect("a string has room");
            }
        }
    }
    format!(
        "{modules}pub fn types() -> Vec<&'static ringfleet_actor::TypeDescriptor> {{ ringfleet_actor::types![{types}] }}\n"
    )
}
