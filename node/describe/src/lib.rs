//! Actor types and their tables as the cluster's messages describe them. Internal to Ringfleet.

mod skipped;
mod succession;

use std::collections::BTreeMap;

use ringfleet_abi::hash::{fnv1a16, fnv1a32};
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, STATE_BYTES_MAX};
use ringfleet_actor::loaded::ActorType;
use ringfleet_actor::{FieldDescriptor, FieldType, KindDescriptor, TableDescriptor};
use ringfleet_control::layouts::MessageLayout;
use ringfleet_control::tables::{TableSchema, TableShape};
use ringfleet_control::{FieldReport, LargeField, MessageReport, Scalar, Shape, TopicReport, TypeReport, TypedField};
use ringfleet_ir::floats::Format;
use ringfleet_ir::package::Package;
use ringfleet_ir::program::{Operand, Stmt, StmtKind, Value};

pub use self::skipped::skipped_part;
pub use self::succession::{Candidate, Successor};

/// The functions that hold the defaults of rows, each with the path `TABLE:PATH`.
const ROW_DEFAULT: &str = "table::default";

/// The report of a linked or uploaded type.
#[must_use]
pub fn report_of(whole: &ActorType) -> TypeReport {
    let ty = whole.descriptor();
    // The others are those of adapters.
    let handled =
        || ty.kinds.iter().filter(|kind| !kind.name.contains("::") || kind.kind == fnv1a16(kind.name.as_bytes()));
    let layout: Vec<String> = ty.state.iter().map(|field| format!("{}: {}", field.name, field.ty)).collect();
    let is_large = ty.state_bytes > STATE_BYTES_MAX;
    let small_state = if is_large { &[] } else { ty.state };
    let (sent, state) = (whole.sent_messages(), fields(small_state));
    let (mut enums, mut shapes) = (BTreeMap::new(), BTreeMap::new());
    let mut describe = |prefix: &str, descriptors| {
        leaves(descriptors, &mut |field, ty| {
            let element = if let FieldType::Array(element, _) = ty { element } else { ty };
            let path = format!("{prefix}{}", field.name);
            match shape(element) {
                Shape::Scalar(_) => {}
                Shape::Enum { variants, .. } => _ = enums.insert(path, variants),
                _ => _ = shapes.insert(path, shape(ty)),
            }
        });
    };
    describe("", small_state);
    // A handled message has the last word over a sent one of the same name.
    sent.iter().chain(handled()).for_each(|kind| describe(&format!("{}::", kind.name), small_fields(kind)));
    let described: usize = state.iter().map(|field| TypedField::from(field).shape.bytes()).sum();
    // A descriptor without code was written by hand, and may just omit fields.
    let padding_bytes =
        if !whole.is_described() || is_large { 0 } else { ty.state_bytes.saturating_sub(described) as u32 };
    let mut report = TypeReport {
        name: ty.name.to_owned(),
        width: ty.width.to_string(),
        code_hash: whole.code_hash(),
        layout_hash: ty.layout_hash,
        state_bytes: ty.state_bytes as u32,
        max_sends: ty.max_sends as u16,
        layout: format!("{{ {} }}", layout.join(", ")),
        state,
        handles: handled().map(message).collect(),
        replies: sent.iter().map(message).collect(),
        enums,
        shapes,
        padding_bytes,
        topics: whole.topics().into_iter().map(|(name, kind)| TopicReport { name: name.to_owned(), kind }).collect(),
        files: whole.source_files().into_iter().map(str::to_owned).collect(),
    };
    if is_large {
        report.set_large_fields(None, ty.state_bytes, large_fields(ty.state));
    }
    for kind in sent.iter().chain(handled()).filter(|kind| kind.bytes > MESSAGE_BYTES_MAX) {
        report.set_large_fields(Some(kind.name), kind.bytes, large_fields(kind.fields));
    }
    if let Some(loaded) = whole.loaded() {
        sent.iter().chain(handled()).for_each(|kind| note_declarations(loaded.package(), kind, &mut report));
    }
    report
}

/// Notes the defaults of a message's fields and of their members, and the values of its enums.
fn note_declarations(package: &Package, kind: &KindDescriptor, report: &mut TypeReport) {
    fn find_enums(ty: &FieldType, found: &mut Vec<FieldType>) {
        match ty {
            FieldType::Enum(..) => found.push(*ty),
            FieldType::Array(element, _) | FieldType::Vector(element, _) => find_enums(element, found),
            FieldType::Struct(_, fields) => fields.iter().for_each(|field| find_enums(&field.ty, found)),
            _ => {}
        }
    }
    let defaults = package.handled().find(|it| it.name == kind.name).and_then(|it| package.defaults(it));
    leaves(small_fields(kind), &mut |field, ty| {
        let (start, mut enums) = (usize::from(field.offset_bytes), Vec::new());
        if let Some(default) = defaults.and_then(|it| it.own(start..start + ty.bytes())) {
            report.set_field_default(kind.name, &field.name, default);
        }
        find_enums(ty, &mut enums);
        for (place, ty) in enums.into_iter().enumerate() {
            if let Some(values) = declared_values(package, &ty) {
                report.set_enum_values(kind.name, &field.name, place, values);
            }
        }
    });
    for (path, default) in noted_defaults(package, &format!("{}::member", kind.name)) {
        // The mark keeps it apart from a flattened field's share in the default of a whole optional value.
        report.set_field_default(kind.name, &format!("*{path}"), default);
    }
}

/// Whether these bytes are a package that declares a default for the rows of a table.
#[must_use]
pub fn has_row_defaults(package: &[u8]) -> bool {
    Package::from_bytes(package).is_ok_and(|it| it.program.functions.iter().any(|it| it.name == ROW_DEFAULT))
}

/// The path and default in each function of this name. Nothing calls it, and it sets two variables: to the default, and to the path.
///
/// `MESSAGE::member` has those of the members of an optional value, tuple or container.
fn noted_defaults<'a>(package: &'a Package, name: &str) -> Vec<(&'a str, &'a [u8])> {
    let program = &package.program;
    let constant = |stmt: &Stmt| match stmt.kind {
        StmtKind::Set { value: Value::Use(Operand::Const(at)), .. } => Some(&program.consts[at as usize].bytes[..]),
        _ => None,
    };
    let notes = program.functions.iter().filter(|it| it.name == name);
    Vec::from_iter(notes.filter_map(|it| match &it.blocks.first()?[..] {
        [default, path] => str::from_utf8(constant(path)?).ok().zip(constant(default)),
        _ => None,
    }))
}

/// Each declared value of an enum with its variant's number, unless the two are the same.
fn declared_values(package: &Package, ty: &FieldType) -> Option<BTreeMap<String, u32>> {
    let FieldType::Enum(name, _, variants) = ty else { return None };
    let values = package.enum_values(name, &Vec::from_iter(variants.iter().map(|it| it.name)))?;
    Some(values.into_iter().map(str::to_owned).zip(variants.iter().map(|it| it.value)).collect())
}

/// The part of a type's report that describes its messages in the topic with this tag.
#[must_use]
pub fn published_part(ty: &ActorType, tag: u32) -> TypeReport {
    published_part_of(report_of(ty), tag)
}

/// The same of a report, with the earlier layouts of those messages.
#[must_use]
pub fn published_part_of(report: TypeReport, tag: u32) -> TypeReport {
    let TypeReport { mut topics, mut replies, mut enums, mut shapes, .. } = report;
    topics.retain(|topic| fnv1a32(topic.name.as_bytes()) == tag);
    replies.retain(|message| topics.iter().any(|topic| topic.kind == message.kind));
    let is_needed = |path: &str| {
        let owner = path.trim_start_matches(['#', '~', '!']).split([':', '#']).next();
        replies.iter().any(|message| Some(message.name.as_str()) == owner)
    };
    enums.retain(|path, _| is_needed(path));
    shapes.retain(|path, _| is_needed(path));
    TypeReport { topics, replies, enums, shapes, ..TypeReport::default() }
}

/// The layout of a linked message, as a type's report would give it.
#[must_use]
pub fn layout_of(kind: &KindDescriptor) -> MessageLayout {
    let mut fields = Vec::new();
    leaves(small_fields(kind), &mut |FieldReport { name, offset_bytes, .. }, ty| {
        fields.push(TypedField { name, offset_bytes, shape: shape(ty) });
    });
    MessageLayout::new(kind.name.to_owned(), kind.bytes.try_into().unwrap_or(u16::MAX), fields)
}

fn message(kind: &KindDescriptor) -> MessageReport {
    MessageReport {
        name: kind.name.to_owned(),
        kind: kind.kind,
        payload_bytes: kind.bytes.try_into().unwrap_or(u16::MAX),
        fields: fields(small_fields(kind)),
    }
}

/// None of a bulk message.
fn small_fields(kind: &KindDescriptor) -> &'static [FieldDescriptor] {
    if kind.bytes > MESSAGE_BYTES_MAX { &[] } else { kind.fields }
}

fn large_fields(descriptors: &[FieldDescriptor]) -> Vec<LargeField> {
    let mut flat = Vec::new();
    descriptors.iter().for_each(|field| flatten_large(field.name.to_owned(), &field.ty, field.offset, &mut flat));
    flat
}

/// An array stays whole, unless its elements are too large for a [`Shape`].
fn flatten_large(name: String, ty: &FieldType, offset: usize, into: &mut Vec<LargeField>) {
    let (mut element, mut lengths) = (ty, Vec::new());
    while let FieldType::Array(inner, len) = element {
        lengths.push(*len);
        element = inner;
    }
    match ty {
        FieldType::Struct(_, inner) if !matches!(inner, [code] if Format::of_field(code.name).is_some()) => {
            for field in *inner {
                flatten_large(format!("{name}.{}", field.name), &field.ty, offset + field.offset, into);
            }
        }
        FieldType::Array(inner, len) if element.bytes() > u16::MAX.into() => {
            (0..*len).for_each(|at| flatten_large(format!("{name}.{at}"), inner, offset + at * inner.bytes(), into));
        }
        _ => into.push(LargeField::new(name, offset, lengths, shape(element))),
    }
}

fn fields(descriptors: &[FieldDescriptor]) -> Vec<FieldReport> {
    let mut flat = Vec::new();
    leaves(descriptors, &mut |field, _| flat.push(field));
    flat
}

/// Visits every scalar, array of scalars, string and vector, with its type.
fn leaves(descriptors: &[FieldDescriptor], visit: &mut dyn FnMut(FieldReport, &FieldType)) {
    for field in descriptors {
        flatten(field.name.to_owned(), &field.ty, field.offset, visit);
    }
}

fn flatten(name: String, ty: &FieldType, offset: usize, into: &mut dyn FnMut(FieldReport, &FieldType)) {
    let mut push = |scalar: Scalar, count: usize| {
        into(FieldReport { name: name.clone(), scalar, count: count as u16, offset_bytes: offset as u16 }, ty);
    };
    match ty {
        FieldType::Struct(_, inner) => {
            for field in *inner {
                flatten(format!("{name}.{}", field.name), &field.ty, offset + field.offset, into);
            }
        }
        // An array of narrow floats is one field, as an array of other numbers is.
        FieldType::Array(FieldType::Struct(_, [code]), count)
            if *count > 0 && Format::of_field(code.name).is_some() =>
        {
            flatten(format!("{name}.{}", code.name), &FieldType::Array(&code.ty, *count), offset, into);
        }
        FieldType::Array(element, count) => match scalar(element) {
            Some(scalar) => push(scalar, *count),
            None => {
                for at in 0..*count {
                    flatten(format!("{name}.{at}"), element, offset + at * element.bytes(), into);
                }
            }
        },
        other => match scalar(other) {
            Some(scalar) => push(scalar, 0),
            None => push(Scalar::U8, other.bytes()),
        },
    }
}

fn shape(ty: &FieldType) -> Shape {
    let number = scalar(ty).unwrap_or(Scalar::U8);
    match *ty {
        FieldType::Bool => Shape::Bool,
        FieldType::String(capacity) => Shape::String { capacity: capacity as u16 },
        FieldType::Enum(_, _, variants) => {
            let variants = variants.iter().map(|variant| (variant.name.to_owned(), variant.value)).collect();
            Shape::Enum { scalar: number, variants }
        }
        FieldType::Array(element, len) => Shape::Array { element: Box::new(shape(element)), len: len as u16 },
        FieldType::Vector(element, capacity) => Shape::Vector {
            element: Box::new(shape(element)),
            capacity: capacity as u16,
            items_offset: element.vector_head() as u16,
        },
        FieldType::Struct(_, fields) => {
            let field = |field: &FieldDescriptor| TypedField {
                name: field.name.to_owned(),
                offset_bytes: field.offset as u16,
                shape: shape(&field.ty),
            };
            Shape::Struct { bytes: ty.bytes() as u16, fields: fields.iter().map(field).collect() }
        }
        _ => Shape::Scalar(number),
    }
}

fn scalar(ty: &FieldType) -> Option<Scalar> {
    Some(match ty {
        FieldType::U8 | FieldType::Bool => Scalar::U8,
        FieldType::U16 => Scalar::U16,
        FieldType::U32 => Scalar::U32,
        FieldType::U64 => Scalar::U64,
        FieldType::U128 => Scalar::U128,
        FieldType::I8 => Scalar::I8,
        FieldType::I16 => Scalar::I16,
        FieldType::I32 => Scalar::I32,
        FieldType::I64 => Scalar::I64,
        FieldType::I128 => Scalar::I128,
        FieldType::F32 => Scalar::F32,
        FieldType::F64 => Scalar::F64,
        FieldType::Enum(_, number, _) => return scalar(number),
        FieldType::Array(..) | FieldType::Struct(..) | FieldType::String(_) | FieldType::Vector(..) => return None,
    })
}

/// As [`schema`], with what the type's package declares for a row: its defaults, and the values of its enums.
#[must_use]
pub fn schema_in(ty: &ActorType, table: &TableDescriptor) -> TableSchema {
    fn add_values(package: &Package, ty: &FieldType, shape: &mut Shape) {
        match (ty, shape) {
            (_, Shape::Enum { variants, .. }) => {
                let values = declared_values(package, ty).into_iter().flatten();
                variants.extend(values.map(|(value, number)| (format!("{}{value}", Shape::VALUE_MARK), number)));
            }
            (FieldType::Array(ty, _), Shape::Array { element, .. })
            | (FieldType::Vector(ty, _), Shape::Vector { element, .. }) => add_values(package, ty, element),
            (FieldType::Struct(_, own), Shape::Struct { fields, .. }) => {
                own.iter().zip(fields).for_each(|(own, field)| add_values(package, &own.ty, &mut field.shape));
            }
            _ => {}
        }
    }
    let (mut schema, row) = (schema(table), table.row());
    if let (Some(loaded), TableShape::Rows { fields, .. }) = (ty.loaded(), &mut schema.shape) {
        for (at, field) in fields.iter_mut().enumerate() {
            let own = if let FieldType::Struct(_, own) = row { own[at].ty } else { row };
            add_values(loaded.package(), &own, &mut field.shape);
        }
        let prefix = format!("{}:", table.name());
        for (path, default) in noted_defaults(loaded.package(), ROW_DEFAULT) {
            schema.defaults.extend(path.strip_prefix(&prefix).map(|path| (path.to_owned(), default.to_vec())));
        }
    }
    schema
}

/// The schema of a table that a type declares.
#[must_use]
pub fn schema(table: &TableDescriptor) -> TableSchema {
    let row = table.row();
    let value = [FieldDescriptor { name: "value", offset: 0, ty: row }];
    let fields = match row {
        FieldType::Struct(_, [code]) if Format::of_field(code.name).is_some() => &value,
        FieldType::Struct(_, fields) => fields,
        _ => &value,
    };
    let typed = |field: &FieldDescriptor| TypedField {
        name: field.name.to_owned(),
        offset_bytes: field.offset as u16,
        shape: shape(&field.ty),
    };
    let shape = match table.features() {
        Some(features) => TableShape::Model { features: features as u32 },
        None => TableShape::Rows { row_bytes: row.bytes() as u32, fields: fields.iter().map(typed).collect() },
    };
    TableSchema::new(table.name().to_owned(), table.layout_hash(), shape)
        .declaring(table.named_features(), table.outputs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_fields_are_flattened_with_their_offsets() {
        const POINT: &[FieldDescriptor] = &[
            FieldDescriptor { name: "x", ty: FieldType::I32, offset: 0 },
            FieldDescriptor { name: "y", ty: FieldType::I32, offset: 4 },
        ];
        const BYTE: FieldType = FieldType::U8;
        const POINT_TYPE: FieldType = FieldType::Struct("Point", POINT);
        const ALL: &[FieldDescriptor] = &[
            FieldDescriptor { name: "code", ty: FieldType::Array(&BYTE, 4), offset: 0 },
            FieldDescriptor { name: "ends", ty: FieldType::Array(&POINT_TYPE, 2), offset: 4 },
            FieldDescriptor { name: "mode", ty: FieldType::Enum("Mode", &FieldType::U16, &[]), offset: 20 },
        ];
        let flat: Vec<_> = fields(ALL).into_iter().map(|f| (f.name, f.scalar, f.count, f.offset_bytes)).collect();
        let want = [
            ("code", Scalar::U8, 4, 0),
            ("ends.0.x", Scalar::I32, 0, 4),
            ("ends.0.y", Scalar::I32, 0, 8),
            ("ends.1.x", Scalar::I32, 0, 12),
            ("ends.1.y", Scalar::I32, 0, 16),
            ("mode", Scalar::U16, 0, 20),
        ];
        assert_eq!(flat, want.map(|(name, scalar, count, offset)| (name.to_owned(), scalar, count, offset)));
    }
}
