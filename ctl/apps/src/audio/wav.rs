//! Reads WAV files: RIFF, RIFX and RF64, with integers, floats or G.711.
//!
//! hound, which writes our results, takes samples in wider containers from the wrong end, and has no doubles, G.711 or RF64.

use std::io::{self, Read};

const ADVICE: &str =
    "it must be a WAV file with integer, float, µ-law or A-law samples; `ffmpeg -i IN OUT.wav` converts others";
/// A program that writes to a pipe cannot go back to its header, and announces at least so many bytes.
const UNKNOWN_BYTES: u64 = 0x7fff_0000;
/// What is kept of a chunk other than the samples.
const CHUNK_BYTES_MAX: u64 = 64;
const EXTENSIBLE: u64 = 0xfffe;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Coding {
    Integer,
    Float,
    ALaw,
    MuLaw,
}

/// What a file says of its samples.
#[derive(Debug)]
pub(super) struct Header {
    pub channels: usize,
    pub rate_hz: u32,
    coding: Coding,
    /// Of one sample's container.
    bytes: usize,
    /// How many bits of that are used.
    valid_bits: usize,
    is_extensible: bool,
    is_big_endian: bool,
    /// `None`: up to the end of the file.
    data_bytes: Option<u64>,
}

/// The samples of a file, and how they were read.
pub(super) struct Decoded {
    /// Left and right, with full scale at 1.
    pub samples: Vec<[f32; 2]>,
    pub coding: String,
    pub warning: Option<String>,
}

fn unsigned(bytes: &[u8], is_big_endian: bool) -> u64 {
    let append = |value: u64, byte: &u8| value << 8 | u64::from(*byte);
    if is_big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rev().fold(0, append) }
}

impl Header {
    /// Reads up to the first sample.
    pub(super) fn read(file: &mut impl Read) -> Result<Self, String> {
        let ended = |error: io::Error| format!("it has no samples: {error}; {ADVICE}");
        let mut start = [0; 12];
        file.read_exact(&mut start).map_err(ended)?;
        if !matches!(&start[..4], b"RIFF" | b"RIFX" | b"RF64" | b"BW64") || !start.ends_with(b"WAVE") {
            return Err(ADVICE.to_owned());
        }
        let (is_big_endian, mut format, mut long_bytes) = (start.starts_with(b"RIFX"), Vec::new(), None);
        loop {
            let mut head = [0; 8];
            file.read_exact(&mut head).map_err(ended)?;
            let (bytes, mut content) = (unsigned(&head[4..], is_big_endian), Vec::new());
            if head.starts_with(b"data") {
                let data_bytes = if bytes < UNKNOWN_BYTES { Some(bytes) } else { long_bytes };
                return Self::of_format(&format, is_big_endian, data_bytes);
            }
            let mut chunk = file.by_ref().take(bytes + bytes % 2);
            chunk.by_ref().take(CHUNK_BYTES_MAX).read_to_end(&mut content).map_err(ended)?;
            io::copy(&mut chunk, &mut io::sink()).map_err(ended)?;
            match &head[..4] {
                b"fmt " if format.is_empty() => format = content,
                b"ds64" => {
                    long_bytes =
                        content.get(8..16).map(|it| unsigned(it, false)).filter(|it| (1..1 << 62).contains(it));
                }
                _ => {}
            }
        }
    }

    fn of_format(format: &[u8], is_big_endian: bool, data_bytes: Option<u64>) -> Result<Self, String> {
        let field = |at: usize, bytes: usize| {
            let field = format.get(at..at + bytes).ok_or(format!("its format is missing or cut short; {ADVICE}"))?;
            Ok::<_, String>(unsigned(field, is_big_endian))
        };
        let (tag, channels, rate_hz) = (field(0, 2)?, field(2, 2)? as usize, field(4, 4)? as u32);
        let (frame_bytes, bits) = (field(12, 2)? as usize, field(14, 2)? as usize);
        let is_extensible = tag == EXTENSIBLE;
        let (tag, valid_bits) = if is_extensible { (field(24, 4)?, field(18, 2)? as usize) } else { (tag, bits) };
        if !(1..=2).contains(&channels) {
            return Err(format!("it has {channels} channels; only mono and stereo are supported"));
        }
        let (bytes, valid_bits) = (frame_bytes / channels, if valid_bits == 0 { bits } else { valid_bits });
        let coding = match (tag, bytes) {
            (1, 1..=8) => Coding::Integer,
            (3, 4 | 8) => Coding::Float,
            (6, 1) => Coding::ALaw,
            (7, 1) => Coding::MuLaw,
            _ => return Err(format!("it has format {tag:#x} with {bytes} bytes a sample; {ADVICE}")),
        };
        let is_whole = coding != Coding::Float || bits == 8 * bytes;
        if bytes * channels != frame_bytes || !(1..=8 * bytes).contains(&valid_bits) || !is_whole {
            return Err(format!("{channels} samples of {valid_bits} bits do not make a frame of {frame_bytes} bytes"));
        }
        Ok(Self { channels, rate_hz, coding, bytes, valid_bits, is_extensible, is_big_endian, data_bytes })
    }

    /// The samples of each channel, if the file announces them.
    pub(super) fn length(&self) -> Option<u64> {
        self.data_bytes.map(|bytes| bytes / (self.bytes * self.channels) as u64)
    }

    /// Reads the samples, but at most `length_max`.
    pub(super) fn decode(&self, file: impl Read, length_max: u64) -> Result<Decoded, String> {
        let (frame_bytes, mut data) = (self.bytes * self.channels, Vec::new());
        let wanted = self.length().unwrap_or(length_max).min(length_max);
        file.take(wanted * frame_bytes as u64).read_to_end(&mut data).map_err(|error| error.to_string())?;
        let found = data.len() / frame_bytes;
        if self.data_bytes.is_some() && (found as u64) < wanted {
            return Err(format!("it ends after {found} of {wanted} samples"));
        }
        // With the container's highest bit on top.
        let word = |sample: &[u8]| unsigned(sample, self.is_big_endian) << (64 - 8 * self.bytes);
        let (shift, warning) = self.alignment(data.chunks_exact(self.bytes).map(word));
        let value = |sample: &[u8]| match (self.coding, word(sample)) {
            (Coding::Integer, _) if self.bytes == 1 => (f32::from(sample[0]) - 128.0) / 128.0,
            (Coding::Integer, word) => (word << shift) as i64 as f32 / (1_u64 << 63) as f32,
            (Coding::Float, word) if self.bytes == 4 => f32::from_bits((word >> 32) as u32),
            (Coding::Float, word) => f64::from_bits(word) as f32,
            (Coding::ALaw, _) => a_law(sample[0]),
            (Coding::MuLaw, _) => mu_law(sample[0]),
        };
        let frame = |frame: &[u8]| {
            let (left, right) = frame.split_at(self.bytes);
            [value(left), if right.is_empty() { 0.0 } else { value(right) }]
        };
        let (bits, end) = (8 * self.bytes, if shift == 0 { "high" } else { "low" });
        let coding = match self.coding {
            Coding::Integer if self.valid_bits == bits => format!("{bits}-bit integers"),
            Coding::Integer => format!("{}-bit integers at the {end} end of {bits} bits", self.valid_bits),
            Coding::Float => format!("{bits}-bit floats"),
            Coding::ALaw => "A-law".to_owned(),
            Coding::MuLaw => "µ-law".to_owned(),
        };
        Ok(Decoded { samples: data.chunks_exact(frame_bytes).map(frame).collect(), coding, warning })
    }

    /// By how many bits samples lie below the top of their containers. The extensible format says by none.
    /// The plain format has no rule for a spare byte, and ALSA's `S24_LE` leaves the top one.
    fn alignment(&self, mut words: impl Iterator<Item = u64> + Clone) -> (usize, Option<String>) {
        let spare = 8 * self.bytes - self.valid_bits;
        if self.coding != Coding::Integer || spare == 0 || words.clone().all(|word| word << self.valid_bits == 0) {
            return (0, None);
        }
        let is_low = |word: u64| word >> (64 - spare) == 0 || ((word << spare) as i64 >> spare) as u64 == word;
        if spare >= 8 && !self.is_extensible && words.all(is_low) {
            return (spare, None);
        }
        let (valid, bits) = (self.valid_bits, 8 * self.bytes);
        (0, Some(format!("it declares {valid} valid bits, but the lower ones are used too, so all {bits} are read")))
    }
}

/// ITU-T G.711: a sign, three bits of exponent and four of mantissa, with every other bit inverted.
fn a_law(byte: u8) -> f32 {
    let (exponent, mantissa) = ((byte ^ 0x55) >> 4 & 7, u16::from((byte ^ 0x55) & 15) * 16 + 8);
    let magnitude = if exponent == 0 { mantissa } else { (mantissa + 256) << (exponent - 1) };
    f32::from(magnitude) / if byte & 0x80 == 0 { -32_768.0 } else { 32_768.0 }
}

/// The same with all bits inverted, and a bias of 132.
fn mu_law(byte: u8) -> f32 {
    let magnitude = ((u16::from(!byte & 15) * 8 + 132) << (!byte >> 4 & 7)) - 132;
    f32::from(magnitude) / if byte & 0x80 == 0 { -32_768.0 } else { 32_768.0 }
}
