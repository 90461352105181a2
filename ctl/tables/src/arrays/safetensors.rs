//! safetensors: the length of a JSON header, the header, and the tensors' bytes.

use ringfleet_ir::floats::{BF16, F8E4M3, F8E5M2, F16};
use serde_json::{Map, Value};

use super::{Array, Extent, Member, Source, label, npy, read_bytes};
use crate::element::{Dtype, unsigned};
use crate::error::{Error, Result, refuse};

/// The format's own limit.
const HEADER_BYTES_MAX: u64 = 100_000_000;

pub(super) fn arrays(source: &mut dyn Source, file_bytes: u64) -> Result<Vec<Array>> {
    let length = unsigned(&read_bytes(source, 8)?, false);
    if length > HEADER_BYTES_MAX {
        refuse!("its safetensors header is longer than {HEADER_BYTES_MAX} bytes");
    }
    let header = serde_json::from_slice::<Map<String, Value>>(&read_bytes(source, length)?);
    let header = header.map_err(|error| Error::new(error).at("its safetensors header is invalid"))?;
    let mut arrays = Vec::new();
    for (name, entry) in header.into_iter().filter(|(name, _)| name != "__metadata__") {
        let parse = || {
            let (start, end) = (entry["data_offsets"][0].as_u64()?, entry["data_offsets"][1].as_u64()?);
            let extent = Extent::plain(start.checked_add(8 + length)?, end.checked_sub(start)?);
            Some((dtype(entry["dtype"].as_str()?), npy::shape(&entry["shape"])?, extent))
        };
        let Some((dtype, shape, extent)) = parse() else { refuse!("the header of {} is invalid", label(&name)) };
        let item_bytes = dtype.bytes();
        let members = vec![Member { name: String::new(), offset: 0, dtype, is_big_endian: false, shape: Vec::new() }];
        arrays.push(Array { name, shape, is_fortran: false, members, item_bytes, extent, header_bytes: 0 }.checked()?);
    }
    // The tensors fill the rest of the file, without gaps or overlaps.
    arrays.sort_by_key(|array| (array.extent.start, array.extent.bytes));
    let follow = |at: u64, array: &Array| at.checked_add(array.extent.bytes).filter(|_| array.extent.start == at);
    match arrays.iter().try_fold(8 + length, follow) {
        Some(end) if end == file_bytes => Ok(arrays),
        Some(end) if end > file_bytes => refuse!("it is truncated: it has {file_bytes} of {end} bytes"),
        _ => refuse!("its tensors overlap or leave a gap"),
    }
}

fn dtype(name: &str) -> Dtype {
    let int = |bytes| Dtype::Int { is_signed: name.starts_with('I'), bytes };
    match name {
        "BOOL" => Dtype::Bool,
        "U8" | "I8" => int(1),
        "U16" | "I16" => int(2),
        "U32" | "I32" => int(4),
        "U64" | "I64" => int(8),
        "F32" => Dtype::F32,
        "F64" => Dtype::F64,
        "F16" => Dtype::Narrow(&F16),
        "BF16" => Dtype::Narrow(&BF16),
        "F8_E4M3" => Dtype::Narrow(&F8E4M3),
        "F8_E5M2" => Dtype::Narrow(&F8E5M2),
        _ => Dtype::Unsupported { name: name.to_owned(), bytes: 0 },
    }
}
