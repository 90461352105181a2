//! `spec.source.routes`

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::schemas::refuse;
use super::{Format, KeyFrom, Source};

/// A batch numbers them with a byte.
const ROUTES_MAX: usize = 256;

/// What becomes of the records for which all conditions hold.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Route {
    #[serde(deserialize_with = "conditions")]
    pub when: Vec<Condition>,
    pub drop: bool,
    pub message: Option<String>,
    pub key: Option<KeyFrom>,
    /// The nested record that has the message's fields.
    pub within: Option<String>,
    pub columns: BTreeMap<String, String>,
    pub defaults: BTreeMap<String, String>,
    pub units: BTreeMap<String, String>,
    /// The field that takes the Kafka record's timestamp.
    pub timestamp: Option<String>,
    /// The field that has the event time, instead of `event_time.field`.
    pub time: Option<String>,
    /// Whether its messages pass a source with event time without one.
    pub untimed: bool,
}

/// Spellings of values. `None` stands for a null or absent one.
pub(crate) type Spellings = Vec<Option<String>>;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Written")]
pub(crate) enum Condition {
    Field(String, Spellings),
    Header(CString, Spellings),
    Has(String),
    Schema(Spellings),
    Tombstone(bool),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a condition, such as {field: op, is: d}")]
struct Written {
    field: Option<String>,
    header: Option<String>,
    is: Option<Value>,
    has: Option<String>,
    schema: Option<Value>,
    tombstone: Option<bool>,
}

impl TryFrom<Written> for Condition {
    type Error = &'static str;

    fn try_from(Written { field, header, is, has, schema, tombstone }: Written) -> Result<Self, Self::Error> {
        if [&field, &header, &has].into_iter().flatten().any(String::is_empty) {
            return Err("a condition's name is empty");
        }
        Ok(match (field, header, is, has, schema, tombstone) {
            (Some(name), None, Some(is), None, None, None) => Self::Field(name, spellings(is)?),
            (None, Some(name), Some(is), None, None, None) => {
                Self::Header(CString::new(name).map_err(|_| "a header's name has a zero byte")?, spellings(is)?)
            }
            (None, None, None, Some(name), None, None) => Self::Has(name),
            (None, None, None, None, Some(names), None) => Self::Schema(spellings(names)?),
            (None, None, None, None, None, Some(is_one)) => Self::Tombstone(is_one),
            // YAML's reader and Helm both take a key whose value is null for an absent one.
            (Some(_), None, None, ..) | (None, Some(_), None, ..) => {
                return Err("`field` and `header` need `is`; write a null as `is: [null]`");
            }
            _ => return Err("a condition has one of `field`, `header`, `has`, `schema` and `tombstone`; list several"),
        })
    }
}

fn spellings(values: Value) -> Result<Spellings, &'static str> {
    let spelling = |value| match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        Value::Bool(value) => Ok(Some(value.to_string())),
        Value::Number(number) if !number.is_f64() => Ok(Some(number.to_string())),
        _ => Err("expected texts, integers, bools or null; put any other number in quotes"),
    };
    match values {
        Value::Array(values) if values.is_empty() => Err("the list of values is empty"),
        Value::Array(values) => values.into_iter().map(spelling).collect(),
        one => spelling(one).map(|it| vec![it]),
    }
}

fn conditions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Condition>, D::Error> {
    struct OneOrList;
    impl<'de> Visitor<'de> for OneOrList {
        type Value = Vec<Condition>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a condition, such as {field: op, is: d}, or a list of them")
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
            Condition::deserialize(MapAccessDeserializer::new(map)).map(|one| vec![one])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
            Vec::deserialize(SeqAccessDeserializer::new(list))
        }
    }
    deserializer.deserialize_any(OneOrList)
}

impl Route {
    pub(crate) fn is_for_tombstones(&self) -> bool {
        self.when.contains(&Condition::Tombstone(true))
    }

    fn check(&self, source: &Source, is_last: bool) -> Result<(), String> {
        let reads_value = self.when.iter().any(|it| !matches!(it, Condition::Header(..) | Condition::Tombstone(_)));
        let maps_value = self.within.is_some() || !self.columns.is_empty();
        let maps = maps_value
            || !(self.defaults.is_empty() && self.units.is_empty())
            || self.key.is_some()
            || self.timestamp.is_some()
            || self.time.is_some()
            || self.untimed;
        let has_record_key = matches!(self.key.as_ref().unwrap_or(&source.key), KeyFrom::Record(_));
        let needs_time = !(self.drop || self.untimed || self.is_for_tombstones());
        let lacks_time = source.event_time.as_ref().is_some_and(|it| it.field.is_none()) && self.time.is_none();
        let is_stamp_mapped = |field: &String| self.columns.contains_key(field) || self.defaults.contains_key(field);
        refuse([
            (self.drop == self.message.is_some(), "give either `message` or `drop: true`"),
            (self.drop && maps, "a route that drops takes only `when`"),
            (self.when.is_empty() && !is_last, "only the last route may lack `when`"),
            (self.within.as_deref() == Some(""), "`within` is empty"),
            (
                source.format == Format::Arrow && (reads_value || self.within.is_some()),
                "an Arrow record has many rows, so only its headers can route it, and `within` does not apply",
            ),
            (self.is_for_tombstones() && (reads_value || maps_value), "a tombstone has no value to read"),
            (
                self.is_for_tombstones() && !self.drop && !has_record_key,
                "a tombstone has only the record's key, so set `key: {record: FORM}`",
            ),
            (
                self.timestamp.as_ref().is_some_and(is_stamp_mapped),
                "the field of `timestamp` takes no column or default",
            ),
            (self.time.is_some() && source.event_time.is_none(), "`time` needs the source's `event_time`"),
            (self.time.is_some() && self.untimed, "give either `time` or `untimed: true`"),
            (lacks_time && needs_time, "give `time` or `untimed: true`, or `event_time.field` for all routes"),
        ])
    }
}

impl Source {
    /// Its routes, each with a key. A source without any has one that takes every value.
    pub(crate) fn all_routes(&self) -> Vec<Route> {
        let only = Route {
            message: self.message.clone(),
            columns: self.columns.clone(),
            defaults: self.defaults.clone(),
            units: self.units.clone(),
            ..Route::default()
        };
        let mut routes = if self.routes.is_empty() { vec![only] } else { self.routes.clone() };
        for route in routes.iter_mut().filter(|it| !it.drop) {
            route.key.get_or_insert_with(|| self.key.clone());
        }
        routes
    }

    /// The messages that it sends, each once.
    pub(crate) fn messages(&self) -> Vec<&str> {
        let mut messages = Vec::new();
        for message in self.message.iter().chain(self.routes.iter().flat_map(|it| &it.message)) {
            if !messages.contains(&message.as_str()) {
                messages.push(message.as_str());
            }
        }
        messages
    }

    pub(super) fn check_routes(&self) -> Result<(), String> {
        let has_routes = !self.routes.is_empty();
        let maps = !(self.columns.is_empty() && self.defaults.is_empty() && self.units.is_empty());
        if self.routes.len() > ROUTES_MAX {
            return Err(format!("routes: at most {ROUTES_MAX} are possible"));
        }
        for (at, route) in self.routes.iter().enumerate() {
            route.check(self, at + 1 == self.routes.len()).map_err(|cause| format!("routes[{at}]: {cause}"))?;
        }
        refuse([
            (has_routes == self.message.is_some(), "message: give either `message` or `routes`"),
            (has_routes && maps, "routes: each has its own columns, defaults and units"),
            (self.messages().is_empty(), "routes: none has a message"),
            (
                has_routes && self.event_time.is_some() && self.routes.iter().all(|it| it.drop || it.untimed),
                "event_time: no route has a time",
            ),
            (
                !has_routes && self.event_time.as_ref().is_some_and(|it| it.field.is_none()),
                "event_time: missing field `field`",
            ),
        ])
    }
}

#[cfg(test)]
mod tests {
    use crate::Connector;

    fn parse(fields: &str) -> Result<String, String> {
        let source = format!("{{kafka: {{brokers: 'a:1', protocol: tls, topic: t}}, set: s, {fields}}}");
        let head = "apiVersion: ringfleet.io/v1alpha1, kind: Connector, metadata: {name: c}";
        let parsed = Connector::parse_all("f", &format!("{{{head}, spec: {{source: {source}}}}}"));
        parsed.map(|all| all[0].route()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_source_shows_each_of_its_messages_once() {
        let routes = "routes: [{when: {has: a}, message: B}, {when: {has: b}, message: A}, {message: B}]";
        assert_eq!(parse(routes).unwrap(), "kafka:t -> set:s (B, A)");
    }

    #[test]
    fn a_route_that_cannot_work_is_refused_with_its_cause() {
        for (fields, expected) in [
            ("routes: []", "either `message` or `routes`"),
            ("message: M, routes: [{message: M}]", "either `message` or `routes`"),
            ("columns: {a: b}, routes: [{message: M}]", "each has its own columns"),
            ("routes: [{drop: true}]", "none has a message"),
            ("routes: [{when: {has: a}}]", "routes[0]: give either `message` or `drop: true`"),
            ("routes: [{when: {has: a}, message: M}, {drop: true, within: a}]", "routes[1]: a route that drops"),
            ("routes: [{message: M}, {drop: true}]", "only the last route"),
            ("routes: [{when: {field: a, is: null}, message: M}]", "`is: [null]`"),
            ("routes: [{when: {field: a, is: 1.10}, message: M}]", "in quotes"),
            ("routes: [{when: {field: a, is: []}, message: M}]", "is empty"),
            ("routes: [{when: {has: a, schema: B}, message: M}]", "list several"),
            ("routes: [{when: {op: d}, message: M}]", "unknown field `op`"),
            ("routes: [{when: d, message: M}]", "such as {field: op, is: d}"),
            ("format: arrow, routes: [{when: {has: a}, message: M}]", "only its headers"),
            ("routes: [{when: [{tombstone: true}, {has: a}], message: M}]", "no value to read"),
            ("key: {field: id}, routes: [{when: {tombstone: true}, message: M}]", "only the record's key"),
            ("routes: [{message: M, key: {record: avro}}]", "needs `schema.registry`"),
            ("routes: [{message: M, timestamp: t, columns: {t: u}}]", "takes no column"),
            ("routes: [{message: M, time: t}]", "needs the source's `event_time`"),
            ("event_time: {}, routes: [{message: M}]", "give `time`"),
            ("event_time: {}, routes: [{message: M, time: t, untimed: true}]", "either `time` or `untimed"),
            ("event_time: {field: t}, routes: [{message: M, untimed: true}]", "no route has a time"),
            ("event_time: {}, message: M", "missing field `field`"),
        ] {
            let error = parse(fields).unwrap_err();
            assert!(error.contains(expected), "{fields}: {error}");
        }
    }
}
