//! Compares what this build writes with a fixture that has a name and a value on each line.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use super::FIXTURES;

/// What this build writes, by name. It may have names that a fixture lacks.
#[derive(Default)]
pub struct Pinned(BTreeMap<String, String>);

impl Pinned {
    pub fn text(&mut self, name: impl Into<String>, value: impl Display) {
        assert!(self.0.insert(name.into(), value.to_string()).is_none(), "a name occurs twice");
    }

    /// Notes the bytes in hex, and returns them.
    pub fn bytes(&mut self, name: impl Into<String>, bytes: Vec<u8>) -> Vec<u8> {
        self.text(name, String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))));
        bytes
    }

    /// The names in `released` whose values have changed or are gone.
    fn changed<'a>(&self, released: &'a str) -> Vec<&'a str> {
        let pairs = released.lines().map(|line| line.split_once(' ').expect("a name and a value"));
        pairs.filter(|(name, value)| self.0.get(*name).is_none_or(|ours| ours != value)).map(|(name, _)| name).collect()
    }

    pub fn assert_as_in(&self, fixture: &str, advice: &str) {
        let released = std::fs::read_to_string(Path::new(FIXTURES).join(fixture)).expect("a fixture");
        let changed = self.changed(&released);
        assert!(!released.is_empty() && changed.is_empty(), "{changed:?} differ from {fixture}. {advice}");
    }
}

#[test]
fn contrast_a_changed_or_missing_value_is_named_and_a_new_one_is_not() {
    let mut pinned = Pinned::default();
    for name in ["same", "changed", "new"] {
        pinned.bytes(name, vec![1, 171]);
    }
    assert_eq!(pinned.changed("same 01ab\nchanged 01ac\ngone 01ab\n"), ["changed", "gone"]);
}
