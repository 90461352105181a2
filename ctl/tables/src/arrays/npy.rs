//! The header of NumPy's `.npy` format, versions 1 to 3.

use ringfleet_ir::floats::F16;
use serde_json::Value;

use super::{Array, Extent, Member, Source, label, literal, read_bytes, size};
use crate::element::{Dtype, unsigned};
use crate::error::{Result, refuse};

pub(super) const MAGIC: &[u8] = b"\x93NUMPY";
const HEADER_BYTES_MAX: u64 = 1 << 20;

pub(super) fn array(name: String, extent: Extent, source: &mut dyn Source) -> Result<Array> {
    let mut reader = extent.open(source)?;
    let (version, length_bytes) = match read_bytes(&mut reader, 8)?.strip_prefix(MAGIC) {
        Some([1, _]) => (1, 2),
        Some(&[version @ (2 | 3), _]) => (version, 4),
        _ => refuse!("{} is not in version 1, 2 or 3 of the .npy format", label(&name)),
    };
    let length = unsigned(&read_bytes(&mut reader, length_bytes)?, false);
    if length > HEADER_BYTES_MAX {
        refuse!("the header of {} is longer than {HEADER_BYTES_MAX} bytes", label(&name));
    }
    let header = read_bytes(&mut reader, length)?;
    let text = if version == 3 {
        String::from_utf8_lossy(&header).into_owned()
    } else {
        header.into_iter().map(char::from).collect()
    };
    let parse = || {
        let (header, mut members) = (literal::parse(&text)?, Vec::new());
        let item_bytes = add_members(&header["descr"], String::new(), Vec::new(), 0, &mut members)?;
        Some((shape(&header["shape"])?, header["fortran_order"].as_bool()?, members, item_bytes))
    };
    let Some((shape, is_fortran, members, item_bytes)) = parse() else {
        refuse!("the header of {} is invalid", label(&name))
    };
    if members.iter().any(|member| member.dtype == unsupported("object", 0)) {
        refuse!("{} holds pickled Python objects; convert it with `astype` first", label(&name));
    }
    Array { name, shape, is_fortran, members, item_bytes, extent, header_bytes: 8 + length_bytes + length }.checked()
}

pub(super) fn shape(value: &Value) -> Option<Vec<usize>> {
    value.as_array()?.iter().map(|length| length.as_u64()?.try_into().ok()).collect()
}

/// Adds a type, or the fields of a structured one as `outer.inner`. Returns where it ends.
fn add_members(
    descr: &Value,
    name: String,
    shape: Vec<usize>,
    offset: usize,
    members: &mut Vec<Member>,
) -> Option<usize> {
    let (dtype, is_big_endian) = match descr {
        Value::String(code) => (dtype(code)?, code.starts_with('>')),
        _ if shape.is_empty() => {
            return descr.as_array()?.iter().try_fold(offset, |offset, field| {
                // A field may have a title before its name. Padding has no name.
                let inner = field[0].as_str().or_else(|| field[0][1].as_str())?;
                let shape = if field[2].is_null() { Vec::new() } else { self::shape(&field[2])? };
                if inner.is_empty() {
                    return offset.checked_add(size(&shape, dtype(field[1].as_str()?)?.bytes())?);
                }
                let path = if name.is_empty() { inner.to_owned() } else { format!("{name}.{inner}") };
                add_members(&field[1], path, shape, offset, members)
            });
        }
        _ => {
            let bytes = add_members(descr, String::new(), Vec::new(), 0, &mut Vec::new())?;
            (unsupported("nested array of records", bytes), false)
        }
    };
    let end = offset.checked_add(size(&shape, dtype.bytes())?)?;
    members.push(Member { name, offset, dtype, is_big_endian, shape });
    Some(end)
}

fn unsupported(name: &str, bytes: usize) -> Dtype {
    Dtype::Unsupported { name: name.to_owned(), bytes }
}

/// A type such as `<f4`.
fn dtype(code: &str) -> Option<Dtype> {
    let (kind, rest) = code.strip_prefix(['<', '>', '|', '='])?.split_at_checked(1)?;
    if kind == "O" {
        return Some(unsupported("object", 0));
    }
    // Times have their unit in brackets.
    let count = rest.split('[').next()?.parse::<u32>().ok()? as usize;
    Some(match (kind, count) {
        ("b", 1) => Dtype::Bool,
        ("i" | "u", bytes @ (1 | 2 | 4 | 8)) => Dtype::Int { is_signed: kind == "i", bytes },
        ("f", 2) => Dtype::Narrow(&F16),
        ("f", 4) => Dtype::F32,
        ("f", 8) => Dtype::F64,
        ("S", bytes) => Dtype::Text { unit_bytes: 1, bytes },
        ("U", units) => Dtype::Text { unit_bytes: 4, bytes: 4 * units },
        ("c", bytes) => unsupported("complex", bytes),
        ("M", bytes) => unsupported("datetime64", bytes),
        ("m", bytes) => unsupported("timedelta64", bytes),
        // This is how NumPy saves bfloat16 and FP8.
        ("V", bytes) | ("f", bytes @ 1) => unsupported("void (save narrow floats as safetensors)", bytes),
        (_, bytes) => unsupported(code, bytes),
    })
}
