//! NumPy's `.npz`: a ZIP archive of `.npy` files, whose local headers have their sizes.

use std::io::SeekFrom;

use ringfleet_records::excerpt;

use super::{Array, Extent, Source, npy, read_bytes};
use crate::element::unsigned;
use crate::error::{Result, of_io, refuse};

const ENTRY: &[u8] = b"PK\x03\x04";
const DIRECTORY: &[u8] = b"PK\x01\x02";
const ENTRY_BYTES: u64 = 30;
/// The flags of an entry that is encrypted, or whose sizes follow its data.
const UNREADABLE: u64 = 0b1001;
const STORED: u64 = 0;
const DEFLATED: u64 = 8;
/// Deflate cannot compress more.
const RATIO_MAX: u64 = 1032;

pub(super) fn arrays(source: &mut dyn Source, file_bytes: u64) -> Result<Vec<Array>> {
    let (mut arrays, mut at) = (Vec::new(), 0);
    loop {
        source.seek(SeekFrom::Start(at)).map_err(of_io)?;
        let header = read_bytes(source, ENTRY_BYTES)?;
        match &header[..4] {
            DIRECTORY => return Ok(arrays),
            ENTRY => {}
            _ => refuse!("the ZIP archive is corrupt at byte {at}"),
        }
        let field = |at: usize, bytes: usize| unsigned(&header[at..at + bytes], false);
        let (flags, method, name_bytes, extra_bytes) = (field(6, 2), field(8, 2), field(26, 2), field(28, 2));
        let file = String::from_utf8_lossy(&read_bytes(source, name_bytes)?).into_owned();
        let name = match file.strip_suffix(".npy") {
            Some(name) => name,
            None if file.ends_with(".pkl") => {
                refuse!("it is a pickle from `torch.save`; save the tensors as safetensors")
            }
            None => refuse!("it is a spreadsheet or another ZIP archive, not .npz: it has `{}`", excerpt(&file)),
        };
        if flags & UNREADABLE != 0 || !matches!(method, STORED | DEFLATED) {
            refuse!("`{}` is encrypted, streamed or not deflated; write a file with `numpy.savez`", excerpt(&file));
        }
        let (bytes, stored_bytes) =
            large_sizes(&read_bytes(source, extra_bytes)?).unwrap_or((field(22, 4), field(18, 4)));
        let (start, is_deflated) = (at + ENTRY_BYTES + name_bytes + extra_bytes, method == DEFLATED);
        at = start.saturating_add(stored_bytes);
        if at > file_bytes || bytes > stored_bytes.saturating_mul(if is_deflated { RATIO_MAX } else { 1 }) {
            refuse!("it is truncated");
        }
        let extent = Extent { start, stored_bytes, bytes, is_deflated, crc: Some(field(14, 4) as u32) };
        arrays.push(npy::array(name.to_owned(), extent, source)?);
    }
}

/// The inflated and the stored size from the ZIP64 field.
fn large_sizes(mut extra: &[u8]) -> Option<(u64, u64)> {
    loop {
        let (head, rest) = extra.split_at_checked(4)?;
        let (body, rest) = rest.split_at_checked(unsigned(&head[2..], false) as usize)?;
        if head[..2] == [1, 0] {
            return Some((unsigned(body.get(..8)?, false), unsigned(body.get(8..16)?, false)));
        }
        extra = rest;
    }
}
