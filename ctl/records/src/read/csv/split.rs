//! Finds the ends of rows without parsing them, and splits lines that have no quotes several times as fast as the `csv` crate.
//! `tests/pieces.rs` and a fuzz target compare both with that crate.

use super::Syntax;
use crate::cell::Cell;
use crate::error::Error;
use crate::names;
use crate::number::Punctuation;
use crate::rows::{Encoder, Row, Rows};

/// The last line break that is not inside quotes. `text` begins between two rows.
pub(super) fn last_row_end(text: &[u8], delimiter: u8) -> Option<usize> {
    let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let last_break = |from: usize, to: usize| text[from..to].iter().rposition(is_break).map(|at| from + at);
    // Where the text outside quotes begins, or `None` inside them.
    let (mut outside, mut end) = (Some(0), None);
    for at in memchr::memchr_iter(b'"', text) {
        match outside {
            None => outside = Some(at + 1),
            // A quote opens at the start of a cell, and reopens where it is doubled. Elsewhere it is text.
            Some(from) if at == from || text[at - 1] == delimiter || is_break(&text[at - 1]) => {
                (outside, end) = (None, last_break(from, at).or(end));
            }
            Some(_) => {}
        }
    }
    outside.and_then(|from| last_break(from, text.len())).or(end)
}

/// The high bit of each byte of `word` that equals `byte`.
fn matching_bytes(word: u64, byte: u8) -> u64 {
    const LOW_BITS: u64 = u64::from_le_bytes([0x7f; 8]);
    let different = word ^ u64::from_le_bytes([byte; 8]);
    !(((different & LOW_BITS) + LOW_BITS) | different | LOW_BITS)
}

/// A line without quotes that has a cell for each column.
struct Line<'a> {
    syntax: &'a Syntax,
    text: &'a str,
    /// Where each cell starts, and where a further one would.
    starts: Vec<usize>,
}

impl Line<'_> {
    /// `false` if the line has another number of cells, or may be a filler.
    fn split(&mut self) -> bool {
        let (header, last) = (&self.syntax.header, self.starts.len() - 1);
        let (mut cells, (words, rest)) = (1, self.text.as_bytes().as_chunks::<8>());
        for (number, word) in words.iter().enumerate() {
            let mut found = matching_bytes(u64::from_le_bytes(*word), header.delimiter);
            while found != 0 {
                self.starts[cells.min(last)] = 8 * number + found.trailing_zeros() as usize / 8 + 1;
                (cells, found) = (cells + 1, found & (found - 1));
            }
        }
        // Without a branch, which the lengths of the cells would make unpredictable.
        for (at, byte) in rest.iter().enumerate() {
            self.starts[cells.min(last)] = 8 * words.len() + at + 1;
            cells += usize::from(*byte == header.delimiter);
        }
        self.starts[last] = self.text.len() + 1;
        let is_data = |first: &str| match first.bytes().next() {
            Some(b'0'..=b'9') => true,
            Some(b'`') | None => false,
            Some(_) => !first.trim_ascii().is_empty() && !names::alike(first, &header.names[0]),
        };
        cells == last && is_data(&self.text[..self.starts[1] - 1])
    }
}

impl Row for Line<'_> {
    #[inline]
    fn cell(&self, column: usize) -> Result<Cell<'_>, Error> {
        Ok(self.raw(column).map_or(Cell::Absent, |text| self.syntax.cell(column, text, false)))
    }

    #[inline]
    fn raw(&self, column: usize) -> Option<&str> {
        let at = self.syntax.header.positions[column]?;
        self.text.get(self.starts[at]..self.starts.get(at + 1)? - 1)
    }

    fn punctuation(&self) -> Punctuation {
        self.syntax.punctuation()
    }
}

/// Encodes the first lines of `text`, up to one that is in any way unusual, or until `rows` has `bytes_max`. Returns where the last of
/// them ends, before its line break.
pub(super) fn encode_lines(
    text: &[u8],
    syntax: &Syntax,
    encoder: &Encoder,
    rows: &mut Rows,
    bytes_max: usize,
) -> usize {
    let unquoted = &text[..memchr::memchr(b'"', text).unwrap_or(text.len())];
    let Ok(plain) = str::from_utf8(unquoted) else { return 0 };
    let mut line = Line { syntax, text: "", starts: vec![0; syntax.header.names.len() + 1] };
    let last_end = (plain.len() == text.len()).then_some(text.len());
    let (mut start, mut done) = (0, 0);
    for end in memchr::memchr2_iter(b'\n', b'\r', unquoted).chain(last_end) {
        line.text = &plain[start..end];
        start = end + 1;
        if !line.text.is_empty() {
            if rows.payloads().len() >= bytes_max || !line.split() || encoder.encode_row(&line, rows).is_err() {
                break;
            }
            done = end;
        }
    }
    done
}
