//! Text up to its last line break, for a file that is still being written.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct WholeLines<R> {
    text: R,
    /// What has been read and not passed on. The first `whole` bytes may be.
    kept: VecDeque<u8>,
    whole: usize,
    /// A longer line is passed on unfinished, for its reader to refuse.
    bytes_max: usize,
    held_back: Arc<AtomicBool>,
    /// The file may grow behind an end that was seen. That is for the next reader.
    has_ended: bool,
}

impl<R: BufRead> WholeLines<R> {
    pub fn new(text: R, bytes_max: usize, held_back: Arc<AtomicBool>) -> Self {
        Self { text, kept: VecDeque::new(), whole: 0, bytes_max, held_back, has_ended: false }
    }
}

impl<R: BufRead> Read for WholeLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.whole == 0 && !self.has_ended {
            let more = self.text.fill_buf()?;
            let (before, count) = (self.kept.len(), more.len());
            self.kept.extend(more);
            self.whole = match memchr::memrchr2(b'\n', b'\r', more) {
                Some(last) => before + last + 1,
                None if self.kept.len() > self.bytes_max => self.kept.len(),
                None => 0,
            };
            self.text.consume(count);
            self.has_ended = count == 0;
            if self.has_ended && !self.kept.iter().all(u8::is_ascii_whitespace) {
                self.held_back.store(true, Ordering::Relaxed);
            }
        }
        let count = self.whole.min(buffer.len());
        self.kept.read_exact(&mut buffer[..count])?;
        self.whole -= count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    #[test]
    fn a_text_ends_behind_its_last_line_break_wherever_it_is_cut_and_however_it_arrives() {
        let text = "key,amount\r\n1,1250\n\n22,7\r3,";
        for (end, piece) in (0..=text.len()).flat_map(|end| [1, 3, 64].map(|piece| (end, piece))) {
            let (written, held_back, mut read) = (&text[..end], Arc::new(AtomicBool::new(false)), String::new());
            let mut lines = WholeLines::new(BufReader::with_capacity(piece, written.as_bytes()), 99, held_back.clone());
            lines.read_to_string(&mut read).unwrap();
            assert_eq!(read, written.trim_end_matches(|it| it != '\n' && it != '\r'));
            assert_eq!(held_back.load(Ordering::Relaxed), read != written, "{written:?}");
        }
    }
}
