//! What a node says of its GPUs and its actor types when it joins.

use std::collections::BTreeMap;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, STATE_BYTES_MAX};
use ringfleet_actor::loaded::ActorType;
use ringfleet_actor::{FieldDescriptor, FieldType, KindDescriptor, TypeDescriptor, TypeRegistry};
use ringfleet_gpu::process::Facts;
use ringfleet_ir::floats::Format;
use ringfleet_proto::control::limits::GPU_TEXT_BYTES_MAX;
use ringfleet_proto::control::{
    FieldReport, GpuReport, LargeField, LinkReport, MessageReport, Scalar, Shape, TopicReport, TypeReport, TypedField,
};

/// The report of a GPU, without its links.
pub(crate) fn gpu(facts: &Facts) -> GpuReport {
    let word = |number: u32| u16::try_from(number).unwrap_or(u16::MAX);
    let text = |text: &str| {
        let mut kept: String = text.chars().filter(|c| !c.is_control()).collect();
        kept.truncate(kept.floor_char_boundary(GPU_TEXT_BYTES_MAX));
        kept
    };
    GpuReport {
        name: text(&facts.name),
        uuid: text(&facts.uuid),
        architecture: word(facts.capability.0.saturating_mul(10).saturating_add(facts.capability.1)),
        multiprocessors: word(facts.cores),
        memory_bytes: facts.memory_bytes,
        links: Vec::new(),
    }
}

/// Whom it reaches, by UUID, with how many NVLinks.
pub(crate) fn reaches(facts: &Facts) -> BTreeMap<String, Option<u16>> {
    let nvlinks = |uuid: &String| facts.nvlinks.get(uuid).map(|links| u16::try_from(*links).unwrap_or(u16::MAX));
    facts.peers.iter().map(|uuid| (uuid.clone(), nvlinks(uuid))).collect()
}

/// The links of a GPU to those of this node, of which `places` says the device and the place in it.
pub(crate) fn links(reaches: &BTreeMap<String, Option<u16>>, places: &BTreeMap<String, (u16, u16)>) -> Vec<LinkReport> {
    let link = |(uuid, nvlinks): (&String, &Option<u16>)| {
        let (device, gpu) = *places.get(uuid)?;
        Some(LinkReport { device, gpu, nvlinks: *nvlinks })
    };
    let mut links: Vec<LinkReport> = reaches.iter().filter_map(link).collect();
    links.sort_unstable_by_key(|link| (link.device, link.gpu));
    links
}

/// The types, in the order of the registry, which is also that of the devices' type tables.
#[must_use]
pub fn types(registry: &TypeRegistry) -> Vec<TypeReport> {
    registry.iter().map(type_report).collect()
}

/// The report of a linked type.
#[must_use]
pub fn type_report(ty: &'static TypeDescriptor) -> TypeReport {
    report_of(&ActorType::Linked(ty))
}

/// The report of a linked or uploaded type.
#[doc(hidden)]
#[must_use]
pub fn report_of(whole: &ActorType) -> TypeReport {
    let ty = whole.descriptor();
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
    sent.iter().chain(ty.kinds).for_each(|kind| describe(&format!("{}::", kind.name), small_fields(kind)));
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
        handles: ty.kinds.iter().map(message).collect(),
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
    for kind in sent.iter().chain(ty.kinds).filter(|kind| kind.bytes > MESSAGE_BYTES_MAX) {
        report.set_large_fields(Some(kind.name), kind.bytes, large_fields(kind.fields));
    }
    report
}

/// The part of a type's report that describes its messages in the topic with this tag.
pub(crate) fn published_part(ty: &ActorType, tag: u32) -> TypeReport {
    let TypeReport { mut topics, mut replies, mut enums, mut shapes, .. } = report_of(ty);
    topics.retain(|topic| fnv1a32(topic.name.as_bytes()) == tag);
    replies.retain(|message| topics.iter().any(|topic| topic.kind == message.kind));
    let is_needed = |path: &str| {
        let owner = path.trim_start_matches('#').split("::").next();
        replies.iter().any(|message| Some(message.name.as_str()) == owner)
    };
    enums.retain(|path, _| is_needed(path));
    shapes.retain(|path, _| is_needed(path));
    TypeReport { topics, replies, enums, shapes, ..TypeReport::default() }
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

pub(crate) fn shape(ty: &FieldType) -> Shape {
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

#[cfg(test)]
mod record_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gpu_is_reported_with_its_links_to_those_of_its_node() {
        let facts = Facts {
            kind: ringfleet_gpu::process::Kind::Gpu,
            name: "NVIDIA\u{7} H200".into(),
            uuid: "GPU-a".into(),
            cores: 132,
            capability: (9, 0),
            driver_version: 13000,
            memory_bytes: 141 << 30,
            memory_free_bytes: 140 << 30,
            peers: ["GPU-c", "GPU-b", "GPU-x"].map(str::to_owned).into(),
            nvlinks: BTreeMap::from([("GPU-b".to_owned(), 18), ("GPU-y".to_owned(), 18)]),
            capabilities: Default::default(),
        };
        let report = gpu(&facts);
        assert_eq!((report.name.as_str(), report.architecture, report.multiprocessors), ("NVIDIA H200", 90, 132));
        let places = [("GPU-a", (0, 0)), ("GPU-b", (1, 0)), ("GPU-c", (0, 1)), ("GPU-y", (1, 1))];
        let places = places.map(|(uuid, place)| (uuid.to_owned(), place)).into();
        let link = |device, gpu, nvlinks| LinkReport { device, gpu, nvlinks };
        assert_eq!(
            links(&reaches(&facts), &places),
            [link(0, 1, None), link(1, 0, Some(18))],
            "x is of no device, y not reached"
        );
    }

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
