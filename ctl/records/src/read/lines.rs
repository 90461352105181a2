//! Lines of bounded length that end in LF, CRLF or CR.

use std::io::BufRead;

use super::buffer::Buffer;
use crate::error::{Error, ErrorKind};

/// Concatenated files have a byte-order mark at each start.
pub(super) const BOM: &str = "\u{feff}";
/// The start of a Markdown code fence, which is often copied along with a table.
pub(super) const FENCE: &[u8] = b"```";

/// How far [`Lines::peek`] reads if it finds no end of a line.
const PEEK_BYTES_MAX: usize = 64 << 10;

/// Counts line ends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LineCount {
    pub ended: u64,
    is_after_cr: bool,
}

impl LineCount {
    pub fn add(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.ended += u64::from(byte == b'\r' || byte == b'\n' && !self.is_after_cr);
            self.is_after_cr = byte == b'\r';
        }
    }

    /// As [`LineCount::add`], but faster for many lines.
    pub fn add_many(&mut self, bytes: &[u8]) {
        let (first, rest) = bytes.split_at(bytes.len().min(1));
        self.add(first);
        if self.is_after_cr || memchr::memchr(b'\r', rest).is_some() {
            return self.add(rest);
        }
        self.ended += memchr::memchr_iter(b'\n', rest).count() as u64;
    }

    /// Passes over text that has no line end.
    pub fn skip_text(&mut self) {
        self.is_after_cr = false;
    }
}

pub(super) struct Lines {
    pub text: Buffer,
    pub count: LineCount,
    pub bytes_max: usize,
    /// The number of the line that was read last.
    pub number: u64,
}

impl Lines {
    pub fn new(text: Buffer, bytes_max: usize) -> Self {
        Self { text, count: LineCount::default(), bytes_max, number: 0 }
    }

    /// The text that has arrived after the current line, without consuming it. It waits for one line that is not blank.
    pub fn peek(&mut self) -> &[u8] {
        let has_line = |text: &[u8]| memchr::memchr2(b'\n', b'\r', text.trim_ascii_start()).is_some();
        self.text.read_until_enough(|text| text.len() >= PEEK_BYTES_MAX || has_line(text));
        self.text.unread()
    }

    /// Takes out the whole lines among the next `bytes`, if there are so many.
    pub fn cut(&mut self, bytes: usize) -> Option<Self> {
        let ahead = self.text.ahead(bytes)?;
        let piece = ahead[..=memchr::memrchr2(b'\n', b'\r', ahead)?].to_vec();
        let count = self.count;
        self.count.add_many(&piece);
        self.text.consume(piece.len());
        Some(Self { count, ..Self::new(Buffer::of(piece), self.bytes_max) })
    }

    /// Reads the next line that is not blank, without its end; `false` if there is none.
    pub fn read(&mut self, line: &mut Vec<u8>) -> Result<bool, Error> {
        line.clear();
        loop {
            self.number = self.count.ended + 1;
            let buffer = self.text.fill_buf()?;
            let is_last = buffer.is_empty();
            let end = memchr::memchr2(b'\n', b'\r', buffer);
            let part = &buffer[..end.unwrap_or(buffer.len())];
            if line.len() + part.len() > self.bytes_max {
                let text = format!("the line is longer than {} bytes", self.bytes_max);
                return Err(Error::new(ErrorKind::Format, text));
            }
            line.extend_from_slice(part);
            if !part.is_empty() {
                self.count.skip_text();
            }
            let used = end.map_or(buffer.len(), |end| end + 1);
            self.count.add(&buffer[part.len()..used]);
            self.text.consume(used);
            if end.is_none() && !is_last {
                continue;
            }
            if line.starts_with(BOM.as_bytes()) {
                line.drain(..BOM.len());
            }
            if !line.trim_ascii().is_empty() && !line.starts_with(FENCE) {
                return Ok(true);
            }
            if is_last {
                return Ok(false);
            }
            line.clear();
        }
    }
}
