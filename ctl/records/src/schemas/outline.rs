//! The schema that a sink registers for a message when the user gives none.

use std::fmt::Write as _;

use ringfleet_control::Scalar;
use serde_json::{Value, json};

use crate::layout::{Kind, Layout};

enum Node<'a> {
    Value(&'a Kind),
    Record(Vec<(String, Node<'a>)>),
}

/// The fields in their order, with `outer.inner` nested again. A number, as in a tuple, gets an underscore to make it a name.
fn nest(layout: &Layout) -> Vec<(String, Node<'_>)> {
    fn add<'a>(fields: &mut Vec<(String, Node<'a>)>, path: &str, kind: &'a Kind) {
        let (first, rest) = path.split_once('.').map_or((path, None), |(first, rest)| (first, Some(rest)));
        let name = if first.starts_with(|c: char| c.is_ascii_digit()) { format!("_{first}") } else { first.to_owned() };
        let Some(rest) = rest else { return fields.push((name, Node::Value(kind))) };
        if !matches!(fields.last(), Some((last, Node::Record(_))) if *last == name) {
            fields.push((name, Node::Record(Vec::new())));
        }
        if let Some((_, Node::Record(inner))) = fields.last_mut() {
            add(inner, rest, kind);
        }
    }
    let mut fields = Vec::new();
    layout.fields.iter().for_each(|field| add(&mut fields, &field.name, &field.kind));
    fields
}

/// `UnitPrice` for `unit_price`.
fn type_name(field: &str) -> String {
    let words = field.split(|c: char| !c.is_alphanumeric());
    let name = String::from_iter(
        words.flat_map(|word| word.chars().take(1).flat_map(char::to_uppercase).chain(word.chars().skip(1))),
    );
    if name.starts_with(char::is_alphabetic) { name } else { format!("Item{name}") }
}

/// `ROUND_TRIP` for `RoundTrip`.
fn constant_name(name: &str) -> String {
    let marked =
        name.char_indices().flat_map(|(at, c)| (at > 0 && c.is_uppercase()).then_some('_').into_iter().chain([c]));
    marked.flat_map(char::to_uppercase).collect()
}

pub(super) fn avro(message: &str, layout: &Layout) -> String {
    let mut record = avro_record(&type_name(message), &nest(layout));
    record["namespace"] = "ringfleet".into();
    record.to_string()
}

fn avro_record(name: &str, fields: &[(String, Node<'_>)]) -> Value {
    let field = |(field, node): &(String, Node<'_>)| {
        let name = format!("{name}_{field}");
        let ty = match node {
            Node::Value(kind) => avro_type(&name, kind),
            Node::Record(fields) => avro_record(&name, fields),
        };
        json!({ "name": field, "type": ty })
    };
    json!({ "type": "record", "name": name, "fields": Vec::from_iter(fields.iter().map(field)) })
}

fn avro_type(name: &str, kind: &Kind) -> Value {
    // Avro's integers are signed, and end at 64 bits.
    let digits = |count: u32| json!({ "type": "bytes", "logicalType": "decimal", "precision": count, "scale": 0 });
    match kind {
        Kind::Number(Scalar::U8 | Scalar::I8 | Scalar::U16 | Scalar::I16 | Scalar::I32) => "int".into(),
        Kind::Number(Scalar::U32 | Scalar::I64) => "long".into(),
        Kind::Number(Scalar::U64) => digits(20),
        Kind::Number(Scalar::U128 | Scalar::I128) => digits(39),
        Kind::Number(Scalar::F32) | Kind::Narrow(_) => "float".into(),
        Kind::Number(Scalar::F64) => "double".into(),
        Kind::Bool => "boolean".into(),
        Kind::Text { .. } => "string".into(),
        Kind::Enum { variants, .. } => {
            json!({ "type": "enum", "name": name, "symbols": Vec::from_iter(variants.iter().map(|(name, _)| name)) })
        }
        Kind::Array { element, .. } | Kind::Vector { element, .. } => {
            json!({ "type": "array", "items": avro_type(name, element) })
        }
        Kind::Struct(layout) => avro_record(name, &nest(layout)),
    }
}

pub(super) fn protobuf(message: &str, layout: &Layout) -> String {
    format!("syntax = \"proto3\";\npackage ringfleet;\n\n{}", protobuf_message(&type_name(message), &nest(layout)))
}

fn protobuf_message(name: &str, fields: &[(String, Node<'_>)]) -> String {
    let (mut body, mut types) = (String::new(), String::new());
    for (number, (field, node)) in (1..).zip(fields) {
        let ty = match node {
            Node::Value(kind) => protobuf_type(&type_name(field), kind, &mut types),
            Node::Record(fields) => {
                types += &protobuf_message(&type_name(field), fields);
                type_name(field)
            }
        };
        // The numbers from 19,000 are reserved, and no message has that many fields.
        let _ = writeln!(body, "{ty} {field} = {number};");
    }
    format!("message {name} {{\n{}}}\n", String::from_iter((body + &types).lines().map(|line| format!("  {line}\n"))))
}

/// Adds what the type needs to `types`.
fn protobuf_type(name: &str, kind: &Kind, types: &mut String) -> String {
    let scalar = match kind {
        Kind::Number(Scalar::U8 | Scalar::U16 | Scalar::U32) => "uint32",
        Kind::Number(Scalar::I8 | Scalar::I16 | Scalar::I32) => "int32",
        Kind::Number(Scalar::U64) => "uint64",
        Kind::Number(Scalar::I64) => "int64",
        Kind::Number(Scalar::U128 | Scalar::I128) | Kind::Text { .. } => "string",
        Kind::Number(Scalar::F32) | Kind::Narrow(_) => "float",
        Kind::Number(Scalar::F64) => "double",
        Kind::Bool => "bool",
        Kind::Enum { variants, .. } => {
            let line = |(variant, number): &(String, u32)| {
                format!("  {}_{} = {};\n", constant_name(name), constant_name(variant), *number as i32)
            };
            let _ = writeln!(types, "enum {name} {{\n{}}}", String::from_iter(variants.iter().map(line)));
            name
        }
        Kind::Struct(layout) => {
            *types += &protobuf_message(name, &nest(layout));
            name
        }
        Kind::Array { element, .. } | Kind::Vector { element, .. } => {
            if !matches!(**element, Kind::Array { .. } | Kind::Vector { .. }) {
                return format!("repeated {}", protobuf_type(name, element, types));
            }
            *types += &protobuf_message(name, &[("items".to_owned(), Node::Value(element))]);
            return format!("repeated {name}");
        }
    };
    scalar.to_owned()
}
