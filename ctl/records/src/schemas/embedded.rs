//! The JSON of Kafka Connect's converter, in which each record is `{"schema": ..., "payload": ...}`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::connect::{self, Meaning};
use crate::cell::Cell;
use crate::error::{Error, ErrorKind};
use crate::read::Column;
use crate::rows::Row;
use crate::{Key, Keys, json, names, time, typed};

/// The types of the columns in the current record, if that has a schema.
#[derive(Clone, Debug, Default)]
pub(crate) struct Embedded {
    /// The text of the last schema, which is usually that of the next record too.
    schema: String,
    /// The name in that schema.
    name: Option<String>,
    /// For each column, its part of that schema and whether its field has a unit of time.
    types: Vec<(Value, bool)>,
    /// Whether the columns are named from the top, as in `payload.after.id`.
    is_whole: bool,
    is_open: bool,
}

/// The texts of the schema and of the payload.
#[inline]
fn split(text: &str) -> Option<(&str, &str)> {
    let first = text.trim_start().strip_prefix('{')?.trim_start();
    if !(first.starts_with("\"schema\"") || first.starts_with("\"payload\"") && first.contains("\"schema\"")) {
        return None;
    }
    let members: BTreeMap<&str, &RawValue> = serde_json::from_str(text).ok()?;
    let (schema, payload) = (*members.get("schema")?, *members.get("payload")?);
    (members.len() == 2 && schema.get().starts_with(['{', 'n'])).then(|| (schema.get(), payload.get()))
}

/// Whether a record is the converter's form of a tombstone, such as `{"schema": null, "payload": null}`.
#[inline]
#[must_use]
pub fn is_null_payload(record: &[u8]) -> bool {
    let may_be = record.trim_ascii_end().strip_suffix(b"}").is_some_and(|it| it.trim_ascii_end().ends_with(b"null"));
    may_be && str::from_utf8(record).ok().and_then(split).is_some_and(|(_, payload)| payload == "null")
}

/// The schema of the value that a name such as `after.at` or `ends.0` leads to.
fn find<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    let fields = || schema["fields"].as_array().into_iter().flatten();
    let is_alike = |field: &&Value| field["field"].as_str().is_some_and(|field| names::alike(field, name));
    fields().find(|field| field["field"] == name).or_else(|| fields().find(is_alike)).or_else(|| {
        let (outer, last) = name.rsplit_once('.')?;
        let outer = find(schema, outer)?;
        outer.get("items").or_else(|| outer.get("values")).or_else(|| find(outer, last))
    })
}

/// Gives the timestamps in [Debezium's rows](connect::is_debezium_row) the name that says what they are.
fn mark_local_timestamps(schema: &mut Value, is_in_row: bool) {
    let is_in_row = is_in_row || schema["name"].as_str().is_some_and(connect::is_debezium_row);
    if is_in_row && schema["name"] == connect::CONNECT_TIMESTAMP {
        schema["name"] = connect::DEBEZIUM_TIMESTAMP.into();
    }
    match schema {
        Value::Array(parts) => parts.iter_mut().for_each(|part| mark_local_timestamps(part, is_in_row)),
        Value::Object(parts) => parts.values_mut().for_each(|part| mark_local_timestamps(part, is_in_row)),
        _ => {}
    }
}

impl Embedded {
    /// The text of the object in which the columns lie. Every call must have the same columns.
    #[inline]
    pub(crate) fn open<'t>(&mut self, text: &'t str, columns: &[Column]) -> &'t str {
        let parts = split(text);
        self.is_open = parts.is_some();
        let Some((schema, payload)) = parts else { return text };
        if self.schema != schema {
            self.learn(schema, columns);
        }
        if self.is_whole { text } else { payload }
    }

    /// The name of the current record's schema.
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref().filter(|_| self.is_open)
    }

    fn learn(&mut self, text: &str, columns: &[Column]) {
        let mut schema: Value = serde_json::from_str(text).unwrap_or_default();
        mark_local_timestamps(&mut schema, false);
        self.name = schema["name"].as_str().map(str::to_owned);
        let is_outer = |column: &Column| {
            let first = column.name.split('.').next().unwrap_or_default();
            ["payload", "schema"].iter().any(|it| names::alike(it, first)) && find(&schema, &column.name).is_none()
        };
        self.is_whole = columns.iter().any(is_outer);
        let mut root = schema;
        if self.is_whole && root.is_object() {
            root["field"] = "payload".into();
            root = serde_json::json!({ "fields": [root] });
        }
        let type_of = |column: &Column| column.spellings().find_map(|name| find(&root, name)).cloned();
        self.types = columns.iter().map(|column| (type_of(column).unwrap_or_default(), column.is_time)).collect();
        text.clone_into(&mut self.schema);
    }

    #[inline]
    pub(crate) fn convert<'a>(&self, column: usize, cell: Cell<'a>) -> Cell<'a> {
        if !self.is_open {
            return cell;
        }
        let (schema, is_time) = &self.types[column];
        convert(schema, cell, *is_time)
    }
}

fn convert<'a>(schema: &Value, cell: Cell<'a>, is_time: bool) -> Cell<'a> {
    let meaning = schema["name"].as_str().and_then(|name| Meaning::of(name, &schema["parameters"]));
    let bytes = |text: &str| BASE64_STANDARD.decode(text).ok();
    let inner = |part: &str, cell: Cell<'_>| convert(&schema[part], cell, is_time).into_owned();
    let item = |item: Cell<'_>| match item.opened() {
        // A map whose keys are not texts is a list of pairs.
        Cell::List(pair) if pair.len() == 2 && schema["type"] == "map" => {
            Cell::List(["keys", "values"].into_iter().zip(pair).map(|(part, cell)| inner(part, cell)).collect())
        }
        _ => inner("items", item.borrowed()),
    };
    let converted = match (meaning, &cell) {
        (Some(Meaning::Time(time)), _) if is_time => return time.read(cell),
        (Some(Meaning::Decimal { scale }), Cell::Text(text)) => {
            // With `decimal.format=NUMERIC` it is a number, which is text here unless it is an integer of 64 bits.
            let is_wide = text.len() >= 20 && text.bytes().all(|byte| byte.is_ascii_digit());
            let is_number = is_wide || scale < 0 && text.contains("E+") && json::is_inexact(text);
            bytes(text).filter(|_| !is_number).map(|digits| connect::decimal(&digits, scale))
        }
        (Some(Meaning::VariableDecimal), Cell::Nested(parts)) => {
            let parts = parts["value"].as_str().and_then(bytes).zip(parts["scale"].as_i64());
            parts.map(|(digits, scale)| connect::decimal(&digits, scale))
        }
        (Some(Meaning::Bits), Cell::Text(text)) => bytes(text).map(|bytes| connect::bits(&bytes)),
        (None, Cell::Text(text)) if schema["type"] == "bytes" => bytes(text).map(|it| typed::binary(&it).into_owned()),
        (None, Cell::List(items)) => Some(Cell::List(items.iter().map(Cell::borrowed).map(item).collect())),
        (None, Cell::Nested(value)) => match &**value {
            Value::Array(items) => Some(Cell::List(items.iter().map(Cell::of_json).map(item).collect())),
            Value::Object(entries) if schema["type"] == "map" => {
                let entry =
                    |(key, it): (&String, _)| (Cell::Text(key.clone().into()), inner("values", Cell::of_json(it)));
                Some(Cell::Map(entries.iter().map(entry).collect()))
            }
            Value::Object(members) => {
                let member = |(name, value): (&String, &Value)| {
                    let schema = find(schema, name).unwrap_or(&Value::Null);
                    let cell = convert(schema, Cell::of_json(value), is_time || time::unit(name).is_some());
                    (name.clone(), connect::member(name, cell))
                };
                Some(Cell::Nested(Cow::Owned(members.iter().map(member).collect::<Map<_, _>>().into())))
            }
            _ => None,
        },
        _ => None,
    };
    converted.unwrap_or(cell)
}

/// A row of the text that [`Embedded::open`] has given.
pub(crate) struct Converted<'a, R>(pub &'a Embedded, pub R);

impl<R: Row> Row for Converted<'_, R> {
    #[inline]
    fn cell(&self, column: usize) -> Result<Cell<'_>, Error> {
        self.1.cell(column).map(|cell| self.0.convert(column, cell))
    }

    #[inline]
    fn key_cell(&self, column: usize) -> Result<Cell<'_>, Error> {
        self.1.key_cell(column).map(|cell| self.0.convert(column, cell))
    }
}

/// The key in a record's JSON: a string, an integer or an object with one such member, with or without Connect's schema.
///
/// An array has the parts of a key, and so has an object with the set's columns.
pub fn json_key(keys: &Keys, text: &str) -> Result<Key, Error> {
    let (schema, payload) = split(text).unwrap_or(("null", text));
    let [schema, payload] = [schema, payload].map(|text| serde_json::from_str::<Value>(text).unwrap_or_default());
    match &payload {
        Value::Array(_) => return keys.read_masked(&payload, &payload),
        Value::Object(members) if !keys.several_columns().is_empty() => {
            let part = |(name, column): (&str, Column)| {
                convert(find(&schema, name).unwrap_or(&Value::Null), Cell::of_json(&payload[name]), column.is_time)
            };
            return keys.read_parts(keys.members(members.keys())?.into_iter().zip(keys.wanted()).map(part).collect());
        }
        _ => {}
    }
    let is_one_value = schema["name"].as_str().and_then(|name| Meaning::of(name, &Value::Null)).is_some();
    let (schema, value) = match payload.as_object().map(Vec::from_iter).as_deref() {
        Some([(name, value)]) if !is_one_value => (find(&schema, name).unwrap_or(&Value::Null), *value),
        _ => (&schema, &payload),
    };
    match convert(schema, Cell::of_json(value), false) {
        Cell::Text(text) => Ok(keys.read(&text)?),
        cell @ (Cell::Int(_) | Cell::Decimal(_)) => keys.read_cell(&cell),
        Cell::Binary => keys.read_cell(&Cell::Binary),
        _ => Err(Error::new(ErrorKind::Value, "it is not a JSON string or integer, or an object with one such member")),
    }
}
