//! Lines of bounded length that end in LF, CRLF or CR.

use std::io::{BufRead, BufReader, Cursor, Read};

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

    /// Passes over text that has no line end.
    pub fn skip_text(&mut self) {
        self.is_after_cr = false;
    }
}

pub(super) struct Lines {
    pub text: BufReader<Box<dyn Read + Send>>,
    pub count: LineCount,
    pub bytes_max: usize,
    /// The number of the line that was read last.
    pub number: u64,
}

impl Lines {
    pub fn new(text: BufReader<Box<dyn Read + Send>>, bytes_max: usize) -> Self {
        Self { text, count: LineCount::default(), bytes_max, number: 0 }
    }

    /// The text that has arrived after the current line, without consuming it. It waits for one line that is not blank.
    pub fn peek(&mut self) -> Result<Vec<u8>, Error> {
        let has_line = |text: &[u8]| memchr::memchr2(b'\n', b'\r', text.trim_ascii_start()).is_some();
        if has_line(self.text.buffer()) {
            return Ok(self.text.buffer().to_vec());
        }
        let mut ahead = Vec::new();
        while !has_line(&ahead) && ahead.len() < PEEK_BYTES_MAX && !self.text.fill_buf()?.is_empty() {
            ahead.extend_from_slice(self.text.buffer());
            self.text.consume(self.text.buffer().len());
        }
        let capacity = self.text.capacity();
        let rest = std::mem::replace(&mut self.text, BufReader::with_capacity(0, Box::new(std::io::empty())));
        self.text = BufReader::with_capacity(capacity, Box::new(Cursor::new(ahead.clone()).chain(rest.into_inner())));
        Ok(ahead)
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
