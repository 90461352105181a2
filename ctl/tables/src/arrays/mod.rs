//! The named arrays of NumPy and safetensors files. Listing them reads only headers, and their data is streamed.

mod literal;
mod npy;
mod npz;
mod safetensors;

use std::io::{self, Read, Seek, SeekFrom};

use flate2::CrcReader;
use flate2::read::DeflateDecoder;
use ringfleet_records::excerpt;

use crate::element::Dtype;
use crate::error::{Result, of_io, refuse};

/// How much is read at a time, unless one item is larger.
const BUFFER_BYTES: usize = 1 << 20;
/// NumPy's own limit.
const DIMENSIONS_MAX: usize = 64;

pub(crate) trait Source: Read + Seek {}

impl<T: Read + Seek> Source for T {}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Container {
    Npy,
    Npz,
    Safetensors,
}

impl Container {
    /// How many of a file's first bytes tell its kind.
    pub(crate) const HEAD_BYTES: u64 = 9;

    pub(crate) fn of(head: &[u8]) -> Option<Self> {
        match head {
            [_, _, _, _, 0, 0, 0, 0, b'{', ..] => Some(Self::Safetensors),
            [b'P', b'K', 3, 4, ..] => Some(Self::Npz),
            _ => head.starts_with(npy::MAGIC).then_some(Self::Npy),
        }
    }

    pub(crate) fn arrays(self, source: &mut dyn Source) -> Result<Vec<Array>> {
        let bytes = source.seek(SeekFrom::End(0)).map_err(of_io)?;
        source.rewind().map_err(of_io)?;
        match self {
            Self::Npy => Ok(vec![npy::array(String::new(), Extent::plain(0, bytes), source)?]),
            Self::Npz => npz::arrays(source, bytes),
            Self::Safetensors => safetensors::arrays(source, bytes),
        }
    }
}

/// A part of a file.
#[derive(Clone, Copy, Debug)]
struct Extent {
    start: u64,
    stored_bytes: u64,
    /// Its size when it is inflated.
    bytes: u64,
    is_deflated: bool,
    crc: Option<u32>,
}

impl Extent {
    fn plain(start: u64, bytes: u64) -> Self {
        Self { start, stored_bytes: bytes, bytes, is_deflated: false, crc: None }
    }

    fn open<'a>(&self, source: &'a mut dyn Source) -> Result<Box<dyn Read + 'a>> {
        source.seek(SeekFrom::Start(self.start)).map_err(of_io)?;
        let stored = source.take(self.stored_bytes);
        Ok(if self.is_deflated { Box::new(DeflateDecoder::new(stored)) } else { Box::new(stored) })
    }
}

/// An array whose data has been found to have the size that its shape demands.
#[derive(Debug)]
pub(crate) struct Array {
    /// Empty in an `.npy` file.
    pub name: String,
    pub shape: Vec<usize>,
    /// Whether the first index changes fastest.
    pub is_fortran: bool,
    /// The fields of a structured array, or else one without a name.
    pub members: Vec<Member>,
    item_bytes: usize,
    extent: Extent,
    /// What precedes the data in the extent.
    header_bytes: u64,
}

/// A part of each item of an array.
#[derive(Debug)]
pub(crate) struct Member {
    pub name: String,
    pub offset: usize,
    pub dtype: Dtype,
    pub is_big_endian: bool,
    /// Not empty if the member is an array itself.
    pub shape: Vec<usize>,
}

/// The bytes of an array of this shape, unless they overflow. With a dimension of 0, the others must not overflow either.
fn size(shape: &[usize], item_bytes: usize) -> Option<usize> {
    let bytes = shape.iter().try_fold(item_bytes.max(1), |bytes, length| bytes.checked_mul(*length.max(&1)))?;
    (shape.len() <= DIMENSIONS_MAX).then_some(if item_bytes == 0 || shape.contains(&0) { 0 } else { bytes })
}

impl Array {
    fn checked(self) -> Result<Self> {
        let found = self.extent.bytes.saturating_sub(self.header_bytes);
        match size(&self.shape, self.item_bytes) {
            None => refuse!("{} has an impossible shape", label(&self.name)),
            // Nothing reads an unsupported type, and its size may be unknown.
            Some(_) if self.members.iter().all(|it| matches!(it.dtype, Dtype::Unsupported { .. })) => Ok(self),
            Some(needed) if needed as u64 == found && self.item_bytes > 0 => Ok(self),
            Some(needed) => {
                refuse!("{} of shape {:?} needs {needed} bytes, but has {found}", label(&self.name), self.shape)
            }
        }
    }

    pub(crate) fn items(&self) -> usize {
        self.shape.iter().product()
    }

    /// Gives `read` the data, of which it must consume all, and then verifies the checksum if there is one.
    pub(crate) fn read(
        &self,
        source: &mut dyn Source,
        read: &mut dyn FnMut(&mut dyn Read) -> Result<()>,
    ) -> Result<()> {
        let mut data = CrcReader::new(self.extent.open(source)?);
        io::copy(&mut (&mut data).take(self.header_bytes), &mut io::sink()).map_err(of_io)?;
        read(&mut data)?;
        if self.extent.crc.is_some_and(|crc| crc != data.crc().sum()) {
            refuse!("{} is corrupt: its checksum is wrong", label(&self.name));
        }
        Ok(())
    }

    /// Visits the items in the file's order, each with its position in C order.
    pub(crate) fn for_each_item(
        &self,
        source: &mut dyn Source,
        visit: &mut dyn FnMut(usize, &[u8]) -> Result<()>,
    ) -> Result<()> {
        // The length and stride of each dimension, from the fastest.
        let mut axes = vec![(self.items(), 1)];
        if self.is_fortran {
            axes = (0..self.shape.len()).map(|at| (self.shape[at], self.shape[at + 1..].iter().product())).collect();
        }
        let (mut index, mut position, mut left) = (vec![0; axes.len()], 0, self.items());
        let mut buffer = Vec::new();
        self.read(source, &mut |data| {
            while left > 0 {
                let items = left.min((BUFFER_BYTES / self.item_bytes).max(1));
                buffer.resize(items * self.item_bytes, 0);
                data.read_exact(&mut buffer).map_err(of_io)?;
                left -= items;
                for item in buffer.chunks_exact(self.item_bytes) {
                    visit(position, item)?;
                    for (index, &(length, stride)) in index.iter_mut().zip(&axes) {
                        (*index, position) = (*index + 1, position + stride);
                        if *index < length {
                            break;
                        }
                        (*index, position) = (0, position - length * stride);
                    }
                }
            }
            Ok(())
        })
    }
}

/// An array in an error message.
pub(crate) fn label(name: &str) -> String {
    if name.is_empty() { "the array".to_owned() } else { format!("array `{}`", excerpt(name)) }
}

/// The next bytes of a header. Memory grows with what is there, not with what the file claims.
fn read_bytes(reader: &mut dyn Read, count: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if reader.take(count).read_to_end(&mut bytes).map_err(of_io)? as u64 != count {
        refuse!("it is truncated");
    }
    Ok(bytes)
}
