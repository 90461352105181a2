//! One JSON object as a row, for streams in which each record stands alone.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::cell::Cell;
use crate::error::{Error, ErrorKind};
use crate::json;
use crate::read::{Column, JsonObject};
use crate::rows::{Encoder, Row, Rows};

impl Encoder {
    /// Appends the object in `text`, which is read as a line of JSON Lines is. After an error `rows` is as before.
    pub fn encode_json(&self, text: &str, rows: &mut Rows) -> Result<(), Error> {
        let text = text.trim_start_matches('\u{feff}').trim();
        // A fraction in a flat member fails the parse, so most records without a point need no search for one.
        let flat = (!text.contains('.')).then(|| Members::parse(text, self.columns())).flatten();
        if flat.is_some_and(|members| members.is_flat() && self.encode_row(&members, rows).is_ok()) {
            return Ok(());
        }
        let exact = json::quote_inexact(text);
        if Members::parse(&exact, self.columns()).is_some_and(|members| self.encode_row(&members, rows).is_ok()) {
            return Ok(());
        }
        self.encode_json_tree(text, rows)
    }

    /// Finds every spelling of a name, and explains errors.
    pub(crate) fn encode_json_tree(&self, text: &str, rows: &mut Rows) -> Result<(), Error> {
        let object: Map<String, Value> = match json::parse_exact(text) {
            Ok(Value::Object(object)) => object,
            Ok(_) => return Err(Error::new(ErrorKind::Row, "not a JSON object")),
            Err(error) => return Err(Error::new(ErrorKind::Row, format_args!("not JSON: {error}"))),
        };
        let row = JsonObject { object: &object, text: text.as_bytes(), columns: self.columns() };
        self.encode_row(&row, rows)
            .map_err(|(column, error)| error.at(format_args!("member `{}`", self.columns()[column].name)))
    }
}

/// The common case, without a tree: each column is a member of exactly its name.
struct Members<'a>(Vec<Option<Cell<'a>>>);

impl<'a> Members<'a> {
    fn parse(text: &'a str, columns: &[Column]) -> Option<Self> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let cells = parser.deserialize_map(ObjectVisitor(columns)).ok()?;
        parser.end().ok()?;
        let is_complete = columns.iter().zip(&cells).all(|(column, cell)| cell.is_some() || !column.is_read());
        // Only the tree can tell a key such as `1.0` from `"1.0"`.
        let is_key_plain = !matches!(&cells[0], Some(Cell::Text(key)) if json::is_inexact(key));
        (is_complete && is_key_plain).then_some(Self(cells))
    }

    fn is_flat(&self) -> bool {
        !self.0.iter().any(|cell| matches!(cell, Some(Cell::Nested(_))))
    }
}

impl Row for Members<'_> {
    fn cell(&self, column: usize) -> Result<Cell<'_>, Error> {
        Ok(match &self.0[column] {
            Some(Cell::Text(text)) => Cell::Text(Cow::Borrowed(text)),
            Some(Cell::Nested(value)) => Cell::Nested(Cow::Borrowed(value)),
            other => other.clone().unwrap_or(Cell::Null),
        })
    }
}

struct ObjectVisitor<'c>(&'c [Column]);

impl<'de> Visitor<'de> for ObjectVisitor<'_> {
    type Value = Vec<Option<Cell<'de>>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut cells = Vec::new();
        cells.resize_with(self.0.len(), || None);
        // A name with an escape cannot be borrowed, which fails this parse.
        while let Some(name) = map.next_key::<&str>()? {
            let mut wanted = (0..self.0.len()).filter(|&at| self.0[at].is_read() && self.0[at].name == name);
            let Some(first) = wanted.next() else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            cells[first] = Some(map.next_value_seed(CellVisitor)?);
            wanted.for_each(|at| cells[at] = cells[first].clone());
        }
        Ok(cells)
    }
}

struct CellVisitor;

impl<'de> DeserializeSeed<'de> for CellVisitor {
    type Value = Cell<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Cell<'de>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

/// Fractions arrive as text.
impl<'de> Visitor<'de> for CellVisitor {
    type Value = Cell<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Cell<'de>, E> {
        Ok(Cell::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Cell<'de>, E> {
        Ok(Cell::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Cell<'de>, E> {
        Ok(Cell::Int(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Cell<'de>, E> {
        Ok(Cell::Int(value.into()))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Cell<'de>, E> {
        Ok(Cell::Text(Cow::Borrowed(text)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Cell<'de>, E> {
        Ok(Cell::Text(Cow::Owned(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Cell<'de>, A::Error> {
        Value::deserialize(SeqAccessDeserializer::new(items)).map(|value| Cell::Nested(Cow::Owned(value)))
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<Cell<'de>, A::Error> {
        Value::deserialize(MapAccessDeserializer::new(members)).map(|value| Cell::Nested(Cow::Owned(value)))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};
    use ringfleet_proto::control::{FieldReport, Scalar};

    use super::*;
    use crate::{KeyForm, Keys, Layout};

    fn encoder() -> Encoder {
        let field =
            |name: &str, scalar, count, offset_bytes| FieldReport { name: name.into(), scalar, count, offset_bytes };
        let fields = [field("id", Scalar::I64, 0, 0), field("x", Scalar::F32, 0, 8), field("pair", Scalar::U16, 2, 12)];
        let mut encoder = Encoder::new(&Layout::of_fields(&fields, 16), "id", &Keys::new(KeyForm::Auto, "t")).unwrap();
        encoder.set_default("x", "9").unwrap();
        encoder
    }

    #[test]
    fn a_record_is_read_in_any_spelling_and_a_bad_one_names_its_member() {
        let payload = [&7_i64.to_le_bytes()[..], &0.5_f32.to_le_bytes(), &[1, 0, 2, 0]].concat();
        let mut rows = Rows::new();
        for text in [
            r#"{"id":7,"x":0.5,"pair":[1,2],"more":{}}"#,
            "\u{feff}{\n \"ID\": \"7\", \"X\": 5e-1, \"pair\": [1, 2]\n}\n",
        ] {
            encoder().encode_json(text, &mut rows).unwrap();
        }
        let error = encoder().encode_json(r#"{"id":7,"x":1,"pair":[1,70000]}"#, &mut rows).unwrap_err();
        assert!(error.to_string().starts_with("member `pair`: "), "{error}");
        assert_eq!(Vec::from_iter(rows.iter()), [(7, &payload[..]); 2]);
    }

    #[test]
    fn the_parser_without_a_tree_gives_what_the_tree_gives() {
        let numbers =
            ["7", "-0", "-3", "7.0", "\"7.0\"", "\"\\u0037\"", "1e99", "NaN", "null", "true", "\"\"", "[1]", "07"];
        let pairs = ["[1,2]", "[1,2]", "[1.0,\"2\"]", "[1e0,2]", "\"[1,2]\"", "{}", "3"];
        let (encoder, mut random, mut accepted) = (encoder(), SmallRng::seed_from_u64(40), 0);
        for _ in 0..3000 {
            let mut members = Vec::new();
            for (name, values) in
                [("id", &numbers[..7]), ("x", &numbers), ("pair", &pairs), ("X", &numbers), ("id", &numbers)]
            {
                if random.random_bool(if members.len() < 3 { 0.9 } else { 0.2 }) {
                    members.push(format!("\"{name}\":{}", values.choose(&mut random).unwrap()));
                }
            }
            let text = format!("{{{}}}{}", members.join(","), if random.random_bool(0.05) { "x" } else { "" });
            let (mut fast, mut tree) = (Rows::new(), Rows::new());
            let outcomes =
                (encoder.encode_json(&text, &mut fast).is_ok(), encoder.encode_json_tree(&text, &mut tree).is_ok());
            assert!(outcomes.0 == outcomes.1 && fast.iter().eq(tree.iter()), "{text}");
            accepted +=
                usize::from(outcomes.0 && Members::parse(&json::quote_inexact(&text), encoder.columns()).is_some());
        }
        assert!(accepted > 100, "{accepted}");
    }
}
