//! The YAML reader for manifests, settings and contexts.
//!
//! It adds what the library leaves to its caller: byte order marks, UTF-16, merge keys (`<<`), keys without a value,
//! which take their default, and errors of the form `file:line: field: cause`.

mod tree;

use std::io;
use std::rc::Rc;

use granit_parser::Parser;
use serde::de::DeserializeOwned;
use serde_yaml_ng::with::singleton_map_recursive;
use serde_yaml_ng::{Deserializer, Error};

use self::tree::{Fault, Node, Reader};
use crate::error::{CtlError, CtlResult};

/// Decodes UTF-8, or UTF-16 as PowerShell writes it, and drops a leading byte order mark.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let invalid = |cause: String| io::Error::new(io::ErrorKind::InvalidData, cause);
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
        text.ok().filter(|_| rest.is_empty()).ok_or_else(|| invalid("invalid UTF-16; save the file as UTF-8".into()))
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(u16::from_be_bytes)?,
        _ => str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
            let line = bytes[..error.valid_up_to()].split(|&byte| byte == b'\n').count();
            invalid(format!("line {line} is not valid UTF-8; save the file as UTF-8"))
        })?,
    };
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Reads the only document of the file `name`; `None` if the file is empty or all comments.
pub fn single<T: DeserializeOwned>(name: &str, text: &str) -> CtlResult<Option<T>> {
    let mut found = None;
    for_each_document(name, text, |document| {
        if found.is_some() {
            return Err(CtlError::usage(document.place(), "a second document; this file takes only one"));
        }
        found = Some(document.parse()?);
        Ok(())
    })?;
    Ok(found)
}

/// Calls `visit` with each non-empty document of the file `name`, up to the first error.
pub fn for_each_document(name: &str, text: &str, mut visit: impl FnMut(Document) -> CtlResult) -> CtlResult {
    // Concatenated files have a byte order mark before each document.
    let text: String = text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect();
    let mut reader = Reader::new(Parser::new_from_str(&text), text.len());
    // Advanced only on demand: each running deserializer has 64 KiB of buffers.
    let mut sources = Deserializer::from_str(&text).enumerate();
    for index in 0.. {
        let Some(tree) = reader.document().transpose() else { break };
        let mut source = || sources.find(|(at, _)| *at == index).map(|(_, source)| source);
        match tree {
            Ok(node) if node.is_null() => {}
            Ok(node) => visit(Document {
                name,
                text: &text,
                line: node.line,
                source: &mut source,
                tree: Ok(node),
                rewritten: &reader.rewritten,
            })?,
            Err(fault) => {
                // The deserializer accepts a little more than the specification, so it decides on the rest of the file.
                for (_, rest) in sources.filter(|(at, _)| *at >= index) {
                    let mut rest = Some(rest);
                    visit(Document {
                        name,
                        text: &text,
                        line: fault.0,
                        source: &mut || rest.take(),
                        tree: Err(fault.clone()),
                        rewritten: &[],
                    })?;
                }
                break;
            }
        }
    }
    Ok(())
}

/// One document of a file.
pub struct Document<'a, 'de> {
    name: &'a str,
    text: &'a str,
    line: usize,
    /// The document as it is written.
    source: &'a mut dyn FnMut() -> Option<Deserializer<'de>>,
    tree: Result<Rc<Node>, Fault>,
    rewritten: &'a [String],
}

impl Document<'_, '_> {
    /// `file:line` of the document's first value.
    pub fn place(&self) -> String {
        format!("{}:{}", self.name, self.line)
    }

    /// The string under a top-level key.
    pub fn field(&self, key: &str) -> Option<&str> {
        self.tree.as_ref().ok()?.get(key)?.text()
    }

    /// Deserializes the document. Enums are written as maps, `{dense: {count: 8}}`, not as tags.
    pub fn parse<T: DeserializeOwned>(self) -> CtlResult<T> {
        let start = self.place();
        let located = |error: &Error| {
            let line = error.location().map_or(self.line, |at| at.line());
            let hint = self.text.lines().nth(line.saturating_sub(1)).map_or("", whitespace_hint);
            CtlError::usage(format!("{}:{line}", self.name), cause(error) + hint)
        };
        let mut failure = None;
        if let Ok(tree) = &self.tree
            && !self.rewritten.is_empty()
        {
            let text = tree.to_yaml();
            let was_empty =
                |cause: String| self.rewritten.iter().any(|key| cause.ends_with(&format!("missing field `{key}`")));
            match singleton_map_recursive::deserialize(Deserializer::from_str(&text)) {
                // A required list may be written without a value.
                Err(error) if was_empty(cause(&error)) => failure = Some(error),
                result => return result.map_err(|error| located(&error)),
            }
        }
        let source = (self.source)().ok_or_else(|| CtlError::usage(start.clone(), "invalid YAML"))?;
        singleton_map_recursive::deserialize(source).map_err(|error| match &self.tree {
            Err((_, fault)) if cause(&error).contains("`<<`") => {
                CtlError::usage(start, fault.trim_start_matches("while parsing node, found "))
            }
            _ => located(&failure.unwrap_or(error)),
        })
    }
}

/// The message without its trailing position.
fn cause(error: &Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.as_str(), |(cause, _)| cause).to_owned()
}

/// Names a fault that an editor does not show.
fn whitespace_hint(line: &str) -> &'static str {
    if line.trim_start_matches(' ').starts_with('\t') {
        " (indent with spaces, not tabs)"
    } else if line.contains('\u{a0}') {
        " (the line has a non-breaking space)"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Sample {
        name: String,
        count: u32,
        peers: Vec<String>,
    }

    fn read(text: &str) -> Result<Option<Sample>, String> {
        single("f", text).map_err(|error| error.to_string())
    }

    #[test]
    fn equivalent_spellings_give_the_same_value() {
        for text in [
            "name: 1.10\ncount: 3\n",
            "\u{feff}name: 1.10\r\ncount: 3\r\n",
            "%YAML 1.2\n--- # settings\nname: 1.10\ncount: 0x3\n...\n",
            "---\n# nothing\n---\n\u{feff}name: 1.10\ncount: 3\n---\n",
            "--- {name: 1.10, count: 3, peers: null}",
            "<<: {name: 1.10, count: 9}\ncount: 3\n",
            "<<: [{<<: {name: 1.10}}, {<<: {count: 3, peers: [a]}}]\npeers:\n",
        ] {
            assert_eq!(read(text), Ok(Some(Sample { name: "1.10".into(), count: 3, peers: vec![] })), "{text}");
        }
    }

    #[test]
    fn aliases_keep_their_value_beside_merge_keys_and_empty_values() {
        let text =
            "a: &a {name: &n x, count: 1, peers: &p [*n, y]}\nb: {<<: *a, count: 2}\nc: *a\n*n : {peers: *p, name: }\n";
        let found: std::collections::BTreeMap<String, Sample> = single("f", text).unwrap().unwrap();
        let sample = |name: &str, count| Sample { name: name.into(), count, peers: vec!["x".into(), "y".into()] };
        let expected = [("a", sample("x", 1)), ("b", sample("x", 2)), ("c", sample("x", 1)), ("x", sample("", 0))];
        assert_eq!(found, expected.map(|(key, sample)| (key.to_owned(), sample)).into());
    }

    #[test]
    fn merge_keys_copy_a_limited_number_of_entries() {
        let entries: String = (0..1024).map(|key| format!("{key}: 0,")).collect();
        // The comment makes the file long enough for the limit on aliases.
        let text = format!("#{}\n<<: [&m {{{entries}}}{}]\n", " ".repeat(1 << 17), ", *m".repeat(1024));
        assert_eq!(read(&text), Err("f:2: merge keys copy more than 1048576 entries".into()));
    }

    #[test]
    fn empty_values_and_files_take_defaults() {
        assert_eq!(read("name: ~\ncount:\n"), Ok(Some(Sample::default())));
        for text in ["", "# comment\n", "---\n...\n"] {
            assert_eq!(read(text), Ok(None), "{text}");
        }
    }

    #[test]
    fn errors_name_the_line_and_the_real_cause() {
        for (text, expected) in [
            ("peers:\ncount: many\n", "f:2: count: invalid type"),
            ("# comment\n<<: {count: many}\n", "f:2: count: invalid type"),
            ("<<: 3\n", "f:1: expected a mapping"),
            ("<<: *missing\n", "f:1: unknown anchor"),
            ("count: 1\ncount: 2\n", "f:1: duplicate field `count`"),
            ("count: 1\n---\ncount: 2\n", "f:3: a second document"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.starts_with(expected), "{text}: {error}");
        }
        assert!(read("peers:\n\t- a\n").unwrap_err().ends_with("not tabs)"));
        assert!(read("count:\u{a0}1\n").unwrap_err().ends_with("non-breaking space)"));
    }

    #[test]
    fn utf16_is_decoded_and_other_encodings_are_refused() {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            for text in ["\u{feff}a: é\n", "a: é\n"] {
                let bytes: Vec<u8> = text.encode_utf16().flat_map(order).collect();
                assert_eq!(decode(&bytes).unwrap(), "a: é\n");
                assert!(decode(&bytes[..5]).is_err());
            }
        }
        assert!(decode(b"a: 1\n# caf\xe9\n").unwrap_err().to_string().starts_with("line 2 is not valid UTF-8"));
    }
}
