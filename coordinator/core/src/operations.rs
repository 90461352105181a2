//! Outcomes by operation id: a retry of a command takes no effect and gets the first outcome (C4).

use crate::command::CommandBody;
use crate::limits::OPERATIONS_KEPT;
use crate::outcome::Outcome;
use crate::rules::Rules;
use ciborium::Value;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_control::RefusalCode;
use ringfleet_control::encoding::{self, Root};
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

record! {
    /// The outcomes that are still remembered.
    #[derive(Default)]
    pub struct Operations {
        by_id: BTreeMap<u128, Remembered>,
        /// Ids by the log index that decided them; the first is forgotten first.
        by_index: BTreeMap<u64, u128>,
    }
}

record! {
    struct Remembered {
        /// Of the command, so that an id used for something else is noticed.
        fingerprint: u64,
        outcome: Outcome,
    }
}

impl Operations {
    /// What came of this operation before, if it is remembered. Another command under the same id is refused.
    #[must_use]
    pub fn recall(&self, operation: u128, body: &CommandBody) -> Option<Outcome> {
        let remembered = self.by_id.get(&operation)?;
        // The first attempt may precede a switch of the rules.
        if [Rules::V2, Rules::V1].into_iter().any(|rules| fingerprint(rules, body) == Some(remembered.fingerprint)) {
            return Some(remembered.outcome.clone());
        }
        let message = format!("operation id {operation:032x} was used for another request; choose a new one");
        Some(Outcome::refused(RefusalCode::OperationReused, message))
    }

    /// Remembers an outcome, forgetting the oldest beyond [`OPERATIONS_KEPT`].
    pub fn remember(&mut self, index: u64, operation: u128, body: &CommandBody, outcome: Outcome) {
        self.remember_under(Rules::NEWEST, index, operation, body, outcome);
    }

    pub(crate) fn remember_under(
        &mut self,
        rules: Rules,
        index: u64,
        operation: u128,
        body: &CommandBody,
        outcome: Outcome,
    ) {
        let fingerprint = fingerprint(rules, body).unwrap_or_default();
        let fresh = self.by_id.insert(operation, Remembered { fingerprint, outcome: rules.remembered(outcome) });
        assert!(fresh.is_none(), "C4: an operation is decided once");
        self.by_index.insert(index, operation);
        while self.by_index.len() > OPERATIONS_KEPT {
            if let Some((_, oldest)) = self.by_index.pop_first() {
                self.by_id.remove(&oldest);
            }
        }
    }

    /// Hashes the youngest of them.
    pub(crate) fn hash_recent(&self, kept: usize, hasher: &mut impl Hasher) {
        hasher.write_usize(self.by_index.len().min(kept));
        hasher.write_usize(self.by_id.len().min(kept));
        if kept >= self.by_id.len().max(self.by_index.len()) {
            // All of them need no search for each.
            return (&self.by_index, &self.by_id).hash(hasher);
        }
        for (index, id) in self.by_index.iter().rev().take(kept) {
            (index, id, self.by_id.get(id)).hash(hasher);
        }
    }

    /// How many are remembered.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether none is remembered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

/// A hash of a command that stays the same in later releases. `None` if the rules cannot express the command.
fn fingerprint(rules: Rules, body: &CommandBody) -> Option<u64> {
    let bytes = if rules == Rules::V1 {
        encoding::write_archive(Root::CommandBody, body)
    } else {
        let mut value = encoding::from_cbor(&encoding::to_cbor(body).ok()?).ok()?;
        normalize(&mut value);
        encoding::to_cbor(&value)
    };
    Some(fnv1a64(&bytes.ok()?))
}

/// Sorts fields and drops the empty ones, so that adding or reordering fields changes no fingerprint. Returns whether anything is left.
fn normalize(value: &mut Value) -> bool {
    match value {
        Value::Map(fields) => {
            // Variants are capitalised, and count even without content.
            let is_field = |key: &Value| key.as_text().is_some_and(|key| key.starts_with(char::is_lowercase));
            fields.retain_mut(|(key, value)| normalize(value) || !is_field(key));
            fields.sort_by(|a, b| a.0.as_text().cmp(&b.0.as_text()));
            !fields.is_empty()
        }
        Value::Array(items) => {
            for item in items.iter_mut() {
                normalize(item);
            }
            !items.is_empty()
        }
        Value::Text(text) => !text.is_empty(),
        Value::Integer(number) => i128::from(*number) != 0,
        Value::Null | Value::Bool(false) => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ciborium::cbor;

    #[test]
    fn an_added_field_at_its_default_changes_no_fingerprint() {
        let normal = |value: Result<Value, _>| {
            let mut value = value.unwrap();
            normalize(&mut value);
            value
        };
        let before = normal(cbor!({ "Scale" => { "set" => "a", "workers" => 2 } }));
        let after = |wait: bool| cbor!({ "Scale" => { "workers" => 2, "set" => "a", "how" => { "wait" => wait, "to" => null } } });
        assert_eq!(normal(after(false)), before);
        assert_ne!(normal(after(true)), before);
    }
}
