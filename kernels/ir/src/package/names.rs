//! The names in a package. They reach generated source, logs, metrics and terminals.

use std::collections::BTreeSet;

use super::{Holds, Package, refuse};
use crate::Error;
use crate::floats::Format;
use crate::program::Type;

const NAME_BYTES_MAX: usize = 63;
const TEXT_BYTES_MAX: usize = 255;
const FILES_MAX: usize = 64;

fn wrong(what: &str, name: &str, rule: &str) -> Result<(), Error> {
    let shown: String = name.escape_debug().take(80).collect();
    refuse(format!("{what} `{shown}` must have {rule}"))
}

/// Of a type, a table or a topic.
fn check_name(what: &str, name: &str) -> Result<(), Error> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_');
    if name.len() <= NAME_BYTES_MAX && name.starts_with(char::is_alphanumeric) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    wrong(what, name, "1 to 63 lower-case letters, digits, `.`, `-` and `_`, and begin with a letter or digit")
}

/// It may be empty.
fn check_identifier(name: &str) -> Result<(), Error> {
    let is_plain = name.len() <= TEXT_BYTES_MAX && name.chars().all(|c| c.is_alphanumeric() || "_#:".contains(c));
    if is_plain || Format::of_field(name).is_some() {
        return Ok(());
    }
    wrong("the name", name, "at most 255 letters, digits and underscores")
}

fn check_text(what: &str, text: &str) -> Result<(), Error> {
    let is_allowed = |c: char| !c.is_control() && !"\"\\\u{2028}\u{2029}".contains(c);
    if text.len() <= TEXT_BYTES_MAX && text.chars().all(is_allowed) {
        return Ok(());
    }
    wrong(what, text, "at most 255 bytes, and no control character, quote or backslash")
}

fn check_distinct<'a>(of: &str, mut names: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    names.try_for_each(|name| match check_identifier(name)? {
        () if name.is_empty() || seen.insert(name) => Ok(()),
        () => refuse(format!("`{of}` has `{name}` twice")),
    })
}

pub(super) fn check(package: &Package) -> Result<(), Error> {
    let program = &package.program;
    check_name("the type's name", &program.name)?;
    for ty in &program.types {
        match ty {
            Type::Struct { name, fields } => {
                check_identifier(name).and_then(|()| check_distinct(name, fields.iter().map(|it| &it.name)))?;
            }
            Type::Enum { name, variants, .. } => {
                check_identifier(name).and_then(|()| check_distinct(name, variants.iter().map(|it| &it.name)))?;
            }
            _ => {}
        }
    }
    program.messages.iter().try_for_each(|message| check_identifier(&message.name))?;
    for function in &program.functions {
        check_identifier(&function.name)?;
        function.locals.iter().try_for_each(|local| check_identifier(&local.name))?;
    }
    let files = program.files();
    if files.len().max(package.sources.len()) > FILES_MAX {
        return refuse(format!("it has more than {FILES_MAX} source files"));
    }
    let sources = package.sources.iter().map(|(file, _)| file.as_str());
    files.into_iter().chain(sources).try_for_each(|file| check_text("the file name", file))?;
    package.topics.iter().try_for_each(|(name, _)| check_name("the topic", name))?;
    for table in &package.tables {
        check_name("the table", &table.name)?;
        let Holds::Model { named, .. } = &table.holds else { continue };
        let mut texts = named.iter().flat_map(|(name, categories)| categories.iter().flatten().chain([name]));
        if let Some(text) = texts.find(|text| text.contains(char::is_control)) {
            return wrong("the feature or category", text, "no control character");
        }
    }
    Ok(())
}
