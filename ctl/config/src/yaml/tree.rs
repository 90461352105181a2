//! Resolves merge keys and drops empty values, keeping each scalar's spelling and line.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::rc::Rc;

use granit_parser::{Event, ParseResult, ScalarStyle, Tag};

/// The deepest nesting, aliases included.
const DEPTH_MAX: usize = 64;
/// Aliases may expand a file to this many times its size.
const EXPANSION_MAX: usize = 64;
/// The most entries that the merge keys of one file may copy. Aliases copy nothing.
const MERGED_MAX: usize = 1 << 20;

/// A line and what is wrong there.
pub(super) type Fault = (usize, String);

pub(super) struct Node {
    pub(super) line: usize,
    tag: Option<String>,
    value: Value,
    /// Size with aliases expanded, in about bytes.
    size: usize,
    depth: usize,
}

enum Value {
    Scalar { text: String, plain: bool },
    List(Vec<Rc<Node>>),
    Map(Vec<[Rc<Node>; 2]>),
}

impl Node {
    pub(super) fn text(&self) -> Option<&str> {
        if let Value::Scalar { text, .. } = &self.value { Some(text) } else { None }
    }

    fn is_plain(&self, spellings: &[&str]) -> bool {
        self.tag.is_none() && matches!(&self.value, Value::Scalar { text, plain: true } if spellings.contains(&&**text))
    }

    pub(super) fn is_null(&self) -> bool {
        self.is_plain(&["", "~", "null", "Null", "NULL"])
    }

    pub(super) fn get(&self, name: &str) -> Option<&Node> {
        let Value::Map(entries) = &self.value else { return None };
        entries.iter().find(|[key, _]| key.text() == Some(name)).map(|[_, value]| &**value)
    }

    /// The node in flow style, with each part on its original line.
    pub(super) fn to_yaml(self: &Rc<Self>) -> String {
        let mut writer = Writer { out: String::new(), line: 1, anchors: BTreeMap::new() };
        writer.write(self);
        writer.out
    }
}

/// Writes a shared node once and aliases for its other uses, so that aliases cost no memory when the text is parsed.
struct Writer {
    out: String,
    /// The line at which `out` ends.
    line: usize,
    anchors: BTreeMap<*const Node, usize>,
}

impl Writer {
    fn write(&mut self, node: &Rc<Node>) {
        self.out.extend((self.line..node.line).map(|_| '\n').chain([' ']));
        self.line = node.line.max(self.line);
        if Rc::strong_count(node) > 1 {
            let next = self.anchors.len();
            let anchor = *self.anchors.entry(Rc::as_ptr(node)).or_insert(next);
            let _ = write!(self.out, "{}{anchor} ", if anchor == next { '&' } else { '*' });
            if anchor != next {
                return;
            }
        }
        if let Some(tag) = &node.tag {
            let _ = write!(self.out, "!<{tag}> ");
        }
        let is_word = |text: &str| text != "-" && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c));
        match &node.value {
            _ if node.is_null() => self.out.push('~'),
            Value::Scalar { text, plain: true } if is_word(text) => self.out.push_str(text),
            Value::Scalar { text, .. } => self.out.push_str(&serde_json::Value::from(text.as_str()).to_string()),
            Value::List(items) => {
                self.out.push('[');
                for item in items {
                    self.write(item);
                    self.out.push(',');
                }
                self.out.push(']');
            }
            Value::Map(entries) => {
                self.out.push('{');
                for [key, value] in entries.iter().filter(|[_, value]| !value.is_null()) {
                    self.write(key);
                    self.out.push(':');
                    self.write(value);
                    self.out.push(',');
                }
                self.out.push('}');
            }
        }
    }
}

/// Builds the documents of one file from parser events.
pub(super) struct Reader<E> {
    events: E,
    anchors: BTreeMap<usize, Rc<Node>>,
    /// How much more aliases may add.
    budget: usize,
    /// Entries that merge keys have copied.
    merged: usize,
    /// The last document's merge keys and keys without a value.
    pub(super) rewritten: Vec<String>,
}

impl<'a, E: Iterator<Item = ParseResult<'a>>> Reader<E> {
    pub(super) fn new(events: E, file_bytes: usize) -> Self {
        Self { events, anchors: BTreeMap::new(), budget: file_bytes * EXPANSION_MAX, merged: 0, rewritten: Vec::new() }
    }

    /// The next document, if there is one.
    pub(super) fn document(&mut self) -> Result<Option<Rc<Node>>, Fault> {
        self.rewritten.clear();
        self.node(0)
    }

    /// `None` at the end of the enclosing collection.
    fn node(&mut self, level: usize) -> Result<Option<Rc<Node>>, Fault> {
        while let Some(event) = self.events.next() {
            let (event, span) = event.map_err(|error| (error.marker().line(), error.info()))?;
            let line = span.start.line();
            let too_large = || (line, "nested too deeply, or aliases expand too much".to_owned());
            let is_map = matches!(event, Event::MappingStart { .. });
            let (value, anchor, tag, size, depth) = match event {
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                Event::Alias { anchor_id: id, .. } => {
                    let node = self.anchors.get(&id).ok_or_else(|| (line, "unknown anchor".to_owned()))?;
                    let left = self.budget.checked_sub(node.size).filter(|_| level + node.depth <= DEPTH_MAX);
                    self.budget = left.ok_or_else(too_large)?;
                    return Ok(Some(node.clone()));
                }
                Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                    let (size, plain) = (text.len() + 1, matches!(style, ScalarStyle::Plain { .. }));
                    (Value::Scalar { text: text.into_owned(), plain }, anchor, tag, size, 0)
                }
                Event::SequenceStart { .. } | Event::MappingStart { .. } if level == DEPTH_MAX => {
                    return Err(too_large());
                }
                Event::SequenceStart { anchor_id: anchor, tag, .. }
                | Event::MappingStart { anchor_id: anchor, tag, .. } => {
                    let items =
                        std::iter::from_fn(|| self.node(level + 1).transpose()).collect::<Result<Vec<_>, _>>()?;
                    let size = 1 + items.iter().map(|item| item.size).sum::<usize>();
                    let depth = 1 + items.iter().map(|item| item.depth).max().unwrap_or(0);
                    (if is_map { self.map(items.as_chunks().0)? } else { Value::List(items) }, anchor, tag, size, depth)
                }
                _ => continue,
            };
            let node = Rc::new(Node { line, tag: tag.as_deref().map(Tag::to_string), value, size, depth });
            self.anchors.insert(anchor, node.clone());
            return Ok(Some(node));
        }
        Ok(None)
    }

    /// A map's own keys win over merged ones, and earlier merged maps over later ones.
    fn map(&mut self, written: &[[Rc<Node>; 2]]) -> Result<Value, Fault> {
        let (merges, mut entries): (Vec<_>, Vec<_>) =
            written.iter().cloned().partition(|[key, _]| key.is_plain(&["<<"]));
        let special = merges.iter().chain(entries.iter().filter(|[_, value]| value.is_null()));
        self.rewritten.extend(special.filter_map(|[key, _]| key.text().map(str::to_owned)));
        let own = written.iter().filter(|[key, _]| !merges.is_empty() && !key.is_plain(&["<<"]));
        let mut keys: BTreeSet<_> = own.map(|[key, _]| key.text()).collect();
        for [marker, merged] in &merges {
            for map in if let Value::List(maps) = &merged.value { maps } else { std::slice::from_ref(merged) } {
                let Value::Map(more) = &map.value else {
                    return Err((map.line, "expected a mapping or a list of mappings after `<<`".to_owned()));
                };
                self.merged += more.len();
                if self.merged > MERGED_MAX {
                    return Err((marker.line, format!("merge keys copy more than {MERGED_MAX} entries")));
                }
                entries.extend(more.iter().filter(|&[key, _]| keys.insert(key.text())).cloned());
            }
        }
        Ok(Value::Map(entries))
    }
}
