//! The Avro schema of a message.
//!
//! Every field has a default, so that a version reads the records of those before it and after it. A new version keeps the symbols and
//! the wider number types of the earlier ones, and has their names as aliases.

use std::collections::BTreeSet;

use ringfleet_control::Scalar;
use serde_json::{Value, json};

use crate::calendar::TimeKind;
use crate::layout::{Kind, Layout};
use crate::schemas::outline::{NAMESPACE, Node, Outline, are_names, nest, type_name};
use crate::schemas::output;

pub(crate) fn describe(message: &str, layout: &Layout, earlier: &[&str]) -> Outline {
    let (name, fields) = (type_name(message), nest(layout));
    let parse = |text: &&str| serde_json::from_str::<Value>(text).unwrap_or_default();
    let versions = Vec::from_iter(earlier.iter().map(parse));
    let own = Vec::from_iter(versions.iter().filter(|it| it["namespace"] == NAMESPACE));
    let whole = |earlier: &[&Value]| {
        let mut schema = record(&name, &name, &fields, earlier);
        schema["fields"].as_array_mut().into_iter().for_each(|fields| fields.extend(offset_fields(layout)));
        schema
    };
    let holds = |version: &Value| version["namespace"] == NAMESPACE && bare(&whole(&[version])) == bare(version);
    let text = versions.iter().position(holds).map(|at| earlier[at].to_owned()).unwrap_or_else(|| {
        let mut schema = whole(&own);
        schema["namespace"] = NAMESPACE.into();
        let others = own.iter().filter_map(|it| it["name"].as_str()).filter(|other| *other != name);
        let aliases = BTreeSet::from_iter(others);
        if !aliases.is_empty() {
            schema["aliases"] = json!(aliases);
        }
        schema.to_string()
    });
    Outline { text, message: format!("{NAMESPACE}.{name}") }
}

/// A timestamp is in UTC, so a further field has its offset, or null if it is naive. The records of versions without that count as UTC.
fn offset_fields(layout: &Layout) -> impl Iterator<Item = Value> {
    layout.fields_with_offsets().zip(layout.offset_names()).map(|(field, name)| match field.is_one_datetime() {
        true => json!({ "name": name, "default": 0, "type": ["int", "null"] }),
        false => json!({ "name": name, "default": [], "type": { "type": "array", "items": ["int", "null"] } }),
    })
}

/// Without what does not bear on a writer. Fields are found by name, so their order does not either.
fn bare(schema: &Value) -> Value {
    match schema {
        Value::Object(members) => {
            let kept = members.iter().filter(|it| !["default", "aliases", "doc", "namespace"].contains(&it.0.as_str()));
            Value::Object(kept.map(|(name, value)| (name.clone(), bare(value))).collect())
        }
        Value::Array(items) => {
            let mut items = Vec::from_iter(items.iter().map(bare));
            items.sort_by_cached_key(|item| item["name"].to_string());
            items.into()
        }
        other => other.clone(),
    }
}

/// The name that the newest of the `earlier` types of this kind has.
fn kept_name<'a>(kind: &str, earlier: &[&'a Value], new: &'a str) -> &'a str {
    earlier.iter().find(|it| it["type"] == kind).and_then(|it| it["name"].as_str()).unwrap_or(new)
}

/// `stem` begins the names of new inner types. `earlier` are the types that this place has had, the newest first.
fn record(name: &str, stem: &str, fields: &[(String, Node<'_>)], earlier: &[&Value]) -> Value {
    let field = |(field, node): &(String, Node<'_>)| {
        let stem = format!("{stem}_{field}");
        let known = earlier.iter().filter_map(|it| it["fields"].as_array()).flatten();
        let earlier = Vec::from_iter(known.filter(|it| it["name"] == *field).map(|it| &it["type"]));
        let (ty, declared) = match node {
            Node::Value(kind, default) => {
                let declared = default.and_then(|bytes| serde_json::to_value(kind.view(bytes)).ok());
                (type_of(&stem, kind, &earlier), declared.unwrap_or_default())
            }
            Node::Record(fields) => {
                (record(kept_name("record", &earlier, &stem), &stem, fields, &earlier), Value::Null)
            }
        };
        json!({ "name": field, "default": default(&ty, &declared), "type": ty })
    };
    json!({ "type": "record", "name": name, "fields": Vec::from_iter(fields.iter().map(field)) })
}

fn type_of(stem: &str, kind: &Kind, earlier: &[&Value]) -> Value {
    // Avro's integers are signed, and end at 64 bits.
    let digits = |count: u32| json!({ "type": "bytes", "logicalType": "decimal", "precision": count, "scale": 0 });
    // Each type holds every value of those before it.
    let widest = |types: &[Value], own: usize| {
        types[own..].iter().rfind(|ty| earlier.contains(ty)).unwrap_or(&types[own]).clone()
    };
    let integers = || ["int".into(), "long".into(), digits(20), digits(39)];
    match kind {
        Kind::Optional { value, .. } => {
            json!(["null", type_of(stem, value, &Vec::from_iter(earlier.iter().map(|it| it.get(1).unwrap_or(it))))])
        }
        Kind::Time(TimeKind::DateTime) => json!({ "type": "long", "logicalType": "timestamp-micros" }),
        Kind::Time(TimeKind::Date) => json!({ "type": "int", "logicalType": "date" }),
        // Avro's own duration ends at milliseconds, and has no sign.
        Kind::Time(TimeKind::Duration) => "string".into(),
        Kind::Set(vector) | Kind::Dict(vector) => type_of(stem, vector, earlier),
        Kind::Number(Scalar::U8 | Scalar::I8 | Scalar::U16 | Scalar::I16 | Scalar::I32) => widest(&integers(), 0),
        Kind::Number(Scalar::U32 | Scalar::I64) => widest(&integers(), 1),
        Kind::Number(Scalar::U64) => widest(&integers(), 2),
        Kind::Number(Scalar::U128 | Scalar::I128) => digits(39),
        Kind::Number(Scalar::F32) | Kind::Narrow(_) => widest(&["float".into(), "double".into()], 0),
        Kind::Number(Scalar::F64) => "double".into(),
        Kind::Bool => "boolean".into(),
        Kind::Text { .. } => "string".into(),
        Kind::Enum { variants, .. } if !are_names(variants) => "string".into(),
        Kind::Enum { variants, .. } => {
            let known = earlier.iter().filter_map(|it| it["symbols"].as_array()).flatten().filter_map(Value::as_str);
            let mut seen = BTreeSet::new();
            let symbols = known.chain(variants.iter().map(|(name, _)| name.as_str())).filter(|it| seen.insert(*it));
            json!({ "type": "enum", "name": kept_name("enum", earlier, stem), "symbols": Vec::from_iter(symbols) })
        }
        Kind::Array { element, .. } | Kind::Vector { element, .. } => {
            let earlier = Vec::from_iter(earlier.iter().map(|it| &it["items"]));
            json!({ "type": "array", "items": type_of(stem, element, &earlier) })
        }
        Kind::Struct(layout) | Kind::Tuple(layout) => {
            record(kept_name("record", earlier, stem), stem, &nest(layout), earlier)
        }
    }
}

/// The value that the message declares for a field, or else the zero of its type, as a schema writes it.
fn default(ty: &Value, declared: &Value) -> Value {
    match (ty.get("type").unwrap_or(ty).as_str().unwrap_or_default(), declared) {
        // That of a union is of its first branch.
        _ if ty.is_array() => Value::Null,
        ("int" | "long", Value::String(_)) => {
            let unit = if ty["logicalType"] == "date" { crate::calendar::DAY } else { 1_000 };
            output::ticks::<i64>(declared, None, unit).unwrap_or(0).into()
        }
        ("record", _) => {
            let member = |(at, field): (usize, &Value)| {
                let name = field["name"].as_str().unwrap_or_default();
                let value = declared.get(name).or_else(|| declared.get(at)).map(|it| default(&field["type"], it));
                (name.to_owned(), value.unwrap_or_else(|| field["default"].clone()))
            };
            Value::Object(ty["fields"].as_array().into_iter().flatten().enumerate().map(member).collect())
        }
        ("array", _) => declared.as_array().into_iter().flatten().map(|item| default(&ty["items"], item)).collect(),
        ("bytes", _) => {
            let digits = output::packed_decimal(declared, 0).map_or(vec![0], |(digits, _)| digits);
            String::from_iter(digits.into_iter().map(char::from)).into()
        }
        ("enum", Value::Null | Value::Number(_)) => ty["symbols"][0].clone(),
        // Java's spelling of what JSON has no number for.
        ("float" | "double", Value::String(text)) => text.replace("inf", "Infinity").into(),
        ("float" | "double", Value::Null) => json!(0.0),
        ("boolean", Value::Null) => false.into(),
        ("string", Value::Null) => "".into(),
        (_, Value::Null) => 0.into(),
        _ => declared.clone(),
    }
}
