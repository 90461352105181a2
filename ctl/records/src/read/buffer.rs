//! A buffered stream that can read any distance ahead.

use std::io::{self, BufRead, Read};

use super::input::Stream;

const READ_BYTES_MIN: usize = 64 << 10;

pub(super) struct Buffer {
    /// `None` after its end.
    stream: Option<Stream>,
    /// What has been read and not consumed is `bytes[start..end]`.
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    /// It is returned once the bytes before it are consumed.
    failure: Option<io::Error>,
}

impl Buffer {
    pub fn new(stream: Stream) -> Self {
        Self { stream: Some(stream), ..Self::of(Vec::new()) }
    }

    /// One that has only these bytes.
    pub fn of(bytes: Vec<u8>) -> Self {
        Self { stream: None, start: 0, end: bytes.len(), bytes, failure: None }
    }

    pub fn unread(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Reads until `is_enough` holds of the unread bytes; `false` if the stream ends or fails before.
    pub fn read_until_enough(&mut self, is_enough: impl Fn(&[u8]) -> bool) -> bool {
        while !is_enough(self.unread()) {
            let Some(stream) = self.stream.as_mut().filter(|_| self.failure.is_none()) else { return false };
            if self.bytes.len() - self.end < READ_BYTES_MIN {
                self.bytes.copy_within(self.start..self.end, 0);
                (self.start, self.end) = (0, self.end - self.start);
                self.bytes.resize(self.bytes.len().max(self.end + READ_BYTES_MIN), 0);
            }
            match stream.read(&mut self.bytes[self.end..]) {
                Ok(0) => self.stream = None,
                Ok(count) => self.end += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => self.failure = Some(error),
            }
        }
        true
    }

    /// The next `count` bytes, if there are so many, without consuming them.
    pub fn ahead(&mut self, count: usize) -> Option<&[u8]> {
        self.read_until_enough(|unread| unread.len() >= count);
        self.unread().get(..count)
    }
}

impl BufRead for Buffer {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if !self.read_until_enough(|unread| !unread.is_empty())
            && let Some(error) = self.failure.take()
        {
            return Err(error);
        }
        Ok(self.unread())
    }

    fn consume(&mut self, count: usize) {
        self.start += count;
    }
}

impl Read for Buffer {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
