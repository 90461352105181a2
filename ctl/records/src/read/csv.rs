//! The rows of delimited text.
//!
//! The `csv` crate splits rows. It accepts any input and does not say which cells were quoted, so the raw bytes of each row
//! are kept too: they give exact line numbers, reveal a quote that is never closed, and tell padding from quoted spaces.

mod split;

use std::borrow::Cow;
use std::io::{self, BufRead, Read};
use std::sync::Arc;

use ::csv::ByteRecord;

use super::buffer::Buffer;
use super::header::{Header, builder};
use super::lines::{BOM, FENCE, LineCount, Lines};
use super::{Column, Form, Options, Place, Table, not_utf8};
use crate::cell::Cell;
use crate::error::{Error, ErrorKind};
use crate::number::Punctuation;
use crate::rows::{Encoder, Row, Rows};
use crate::{formulas, names};

/// Warnings about quotes in one file. The last says that there may be more.
const QUOTE_WARNINGS_MAX: usize = 10;

/// What is the same for all rows of a file.
struct Syntax {
    header: Header,
    /// For each wanted column.
    takes_null: Vec<bool>,
    options: Options,
}

impl Syntax {
    fn reader(&self, text: Buffer) -> ::csv::Reader<Tap> {
        let Options { no_quotes, row_bytes_max, piece_bytes, .. } = self.options;
        let tap = Tap { text, kept: Vec::new(), kept_from: 0, row_from: 0, bytes_max: row_bytes_max };
        builder(self.header.delimiter).quoting(!no_quotes).buffer_capacity(piece_bytes.min(64 << 10)).from_reader(tap)
    }

    #[inline]
    fn cell<'a>(&self, column: usize, raw: &'a str, is_quoted: bool) -> Cell<'a> {
        if matches!(raw.as_bytes(), [b'0'..=b'9', .., b'0'..=b'9']) {
            return Cell::Text(Cow::Borrowed(raw));
        }
        let mut text = raw;
        if !is_quoted {
            text = text.trim();
            if text.is_empty() && self.takes_null[column] {
                return Cell::Null;
            }
            // After `, ` the csv crate takes quotes for text.
            if raw.starts_with(' ')
                && !self.options.no_quotes
                && let Some(inside) = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'))
            {
                return Cell::Text(Cow::Owned(inside.replace("\"\"", "\"")));
            }
        }
        Cell::Text(Cow::Borrowed(if self.options.verbatim { text } else { formulas::unguarded(text) }))
    }

    fn punctuation(&self) -> Punctuation {
        super::punctuation(&self.options, self.header.delimiter)
    }
}

pub(super) struct Csv {
    reader: ::csv::Reader<Tap>,
    syntax: Arc<Syntax>,
    record: ByteRecord,
    /// For each cell of the record, whether it was quoted. Empty if none was.
    quoted: Vec<bool>,
    count: LineCount,
    /// The first and the last line of the record.
    line: u64,
    last_line: u64,
    has_gap: bool,
    header_line: u64,
    filler_rows: u64,
    /// The number of cells of the first row, which may have empty ones that the header lacks.
    first_cells: Option<usize>,
    warnings: Vec<String>,
    /// `None` in a piece, whose warnings are counted when it rejoins its file.
    quote_warnings: Option<usize>,
}

impl Csv {
    pub fn open(mut lines: Lines, wanted: &[Column], options: &Options) -> Result<Self, Error> {
        let mut warnings = Vec::new();
        let header = Header::find(&mut lines, wanted, &mut warnings)?;
        let takes_null = wanted.iter().map(|column| column.takes_null).collect();
        let syntax = Arc::new(Syntax { header, takes_null, options: options.clone() });
        Ok(Self { warnings, quote_warnings: Some(0), ..Self::new(syntax, lines.text, lines.count, lines.number) })
    }

    fn new(syntax: Arc<Syntax>, text: Buffer, count: LineCount, header_line: u64) -> Self {
        Self {
            reader: syntax.reader(text),
            syntax,
            record: ByteRecord::new(),
            quoted: Vec::new(),
            count,
            line: header_line,
            last_line: header_line,
            has_gap: false,
            header_line,
            filler_rows: 0,
            first_cells: None,
            warnings: Vec::new(),
            quote_warnings: None,
        }
    }

    fn warn_of_quotes(&mut self, warning: String) {
        self.quote_warnings = self.quote_warnings.map(|count| count + 1);
        match self.quote_warnings {
            None | Some(..QUOTE_WARNINGS_MAX) => self.warnings.push(warning),
            Some(QUOTE_WARNINGS_MAX) => self.warnings.push(warning + "; further cases are not reported"),
            Some(_) => {}
        }
    }

    fn read_record(&mut self) -> Result<bool, Error> {
        let read = self.reader.read_byte_record(&mut self.record);
        let end = self.reader.position().byte();
        let raw = self.reader.get_mut().take_row(end);
        let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
        let (blank, raw) = raw.split_at(raw.iter().take_while(|byte| is_break(byte)).count());
        let (row, row_end) = raw.split_at(raw.len() - raw.iter().rev().take_while(|byte| is_break(byte)).count());
        self.count.add(blank);
        self.line = self.count.ended + 1;
        let has_quotes = !self.syntax.options.no_quotes && memchr::memchr(b'"', row).is_some();
        if has_quotes {
            self.count.add(row);
        }
        let last_line = self.count.ended + 1;
        self.last_line = last_line;
        self.count.skip_text();
        self.count.add(row_end);
        self.quoted.clear();
        if !read.map_err(|error| Error::new(ErrorKind::Io, error))? {
            return Ok(false);
        }
        if has_quotes {
            // Not an error of one row: an open quote may have swallowed the following ones.
            let scanned = scan_quotes(row, self.syntax.header.delimiter, &mut self.quoted);
            scanned.map_err(|cause| Error::new(ErrorKind::Format, cause))?;
        }
        if last_line > self.line && holds_rows(row, &self.syntax.header) {
            self.warn_of_quotes(format!(
                "lines {} to {last_line} are read as one row, because a quoted value spans them, but they look like \
                 whole rows; if the quotes are text, use `load --no-quotes`, or quote those values and double the quotes \
                 in them",
                self.line
            ));
        }
        Ok(true)
    }

    /// Blank rows, a code fence, and the header again where files were concatenated.
    fn is_filler(&self) -> bool {
        let is_name = |(cell, name): (&[u8], &String)| names::alike(&String::from_utf8_lossy(cell), name);
        let has_digit_first = self.record.as_slice().first().is_some_and(u8::is_ascii_digit);
        self.record.as_slice().trim_ascii().is_empty()
            || self.record.len() == 1 && self.record.as_slice().starts_with(FENCE)
            || !has_digit_first
                && self.record.len() == self.syntax.header.names.len()
                && self.record.len() > 1
                && self.record.iter().zip(&self.syntax.header.names).all(is_name)
    }

    /// The lines from `first` up to the current row were passed over.
    fn note_gap(&mut self, first: u64) -> Result<(), Error> {
        if self.syntax.header.named == 1 {
            let text = format!("line {first} is blank, which may be a missing value; remove it or fill it in");
            return Err(Error::new(ErrorKind::Row, text));
        }
        if !std::mem::replace(&mut self.has_gap, true) {
            self.warnings.push(format!("line {first} is blank or repeats the header; such lines do not count as rows"));
        }
        Ok(())
    }

    fn check_width(&mut self) -> Result<(), Error> {
        let (cells, Header { names, named, .. }) = (self.record.len(), &self.syntax.header);
        let has_surplus = cells > *named && self.record.iter().skip(*named).any(|cell| !cell.trim_ascii().is_empty());
        if !has_surplus && (cells >= *named || self.syntax.options.short_rows) {
            let first_cells = *self.first_cells.get_or_insert(cells);
            if cells <= names.len() || cells == first_cells {
                return Ok(());
            }
        }
        let hint = if cells > *named { "; a value that contains the delimiter needs quotes" } else { "" };
        Err(Error::new(ErrorKind::Row, format_args!("expected {named} columns, found {cells}{hint}")))
    }
}

/// Whether several lines of a raw row have enough delimiters for rows of their own, as happens between two stray quotes.
/// Other lines may be malformed too, so they do not count against that.
fn holds_rows(row: &[u8], header: &Header) -> bool {
    let lines = row.split(|byte| matches!(byte, b'\r' | b'\n')).filter(|line| !line.trim_ascii().is_empty());
    lines.filter(|line| memchr::memchr_iter(header.delimiter, line).count() + 1 >= header.named).count() > 1
}

/// Notes which cells of a raw row are quoted, and checks that each quote is closed at the end of its cell.
fn scan_quotes(row: &[u8], delimiter: u8, quoted: &mut Vec<bool>) -> Result<(), &'static str> {
    let mut rest = row;
    loop {
        let is_quoted = rest.starts_with(b"\"");
        // A doubled quote reads as two quoted parts.
        while let Some(inside) = rest.strip_prefix(b"\"") {
            rest = &inside[memchr::memchr(b'"', inside).ok_or("a quote is never closed")? + 1..];
        }
        let end = memchr::memchr(delimiter, rest);
        let after = &rest[..end.unwrap_or(rest.len())];
        if is_quoted && !after.trim_ascii().is_empty() {
            return Err("text follows a closing quote; write a quote inside a quoted value as two quotes");
        }
        quoted.push(is_quoted && after.is_empty());
        match end {
            Some(end) => rest = &rest[end + 1..],
            None => return Ok(()),
        }
    }
}

impl Row for Csv {
    fn cell(&self, column: usize) -> Result<Cell<'_>, Error> {
        let Some((at, bytes)) = self.syntax.header.positions[column].and_then(|at| Some((at, self.record.get(at)?)))
        else {
            return Ok(Cell::Absent);
        };
        let text = str::from_utf8(bytes).map_err(|_| not_utf8())?;
        Ok(self.syntax.cell(column, text, self.quoted.get(at) == Some(&true)))
    }

    fn raw(&self, column: usize) -> Option<&str> {
        str::from_utf8(self.record.get(self.syntax.header.positions[column]?)?).ok()
    }

    fn punctuation(&self) -> Punctuation {
        self.syntax.punctuation()
    }
}

impl Table for Csv {
    fn advance(&mut self) -> Result<bool, Error> {
        let next_line = self.last_line + 1;
        while self.read_record()? {
            // pandas writes a missing value of a lone column as two quotes.
            let is_missing_value =
                self.syntax.options.positional && self.syntax.header.named == 1 && self.quoted == [true];
            if is_missing_value || !self.is_filler() {
                if self.syntax.options.positional && self.line > next_line {
                    self.note_gap(next_line)?;
                }
                return self.check_width().map(|()| true);
            }
            self.filler_rows += 1;
        }
        Ok(false)
    }

    fn place(&self) -> Place {
        Place::Line(self.line)
    }

    fn form(&self) -> Form {
        Form::Csv {
            delimiter: self.syntax.header.delimiter,
            header_line: self.header_line,
            filler_rows: self.filler_rows,
        }
    }

    fn names(&self) -> Vec<&str> {
        self.syntax.header.names[..self.syntax.header.named].iter().map(String::as_str).collect()
    }

    fn warnings(&mut self) -> &mut Vec<String> {
        &mut self.warnings
    }

    fn is_buffered(&self) -> bool {
        memchr::memchr2(b'\n', b'\r', self.reader.get_ref().unread().trim_ascii_start()).is_some()
    }

    /// The csv crate drops a byte-order mark at its start. So no piece begins with one, and a cut is before a line break.
    fn cut(&mut self, bytes: usize) -> Option<Box<dyn Table>> {
        let (first_cells, Syntax { header, options, .. }) = (self.first_cells?, &*self.syntax);
        if options.positional {
            return None;
        }
        let tap = self.reader.get_mut();
        tap.text.ahead(bytes)?;
        let (tapped, mut text) = (tap.unread().len(), [tap.unread(), &tap.text.unread()[..bytes]].concat());
        let end = if options.no_quotes {
            memchr::memrchr2(b'\n', b'\r', &text)
        } else {
            split::last_row_end(&text, header.delimiter)
        };
        let end =
            end.filter(|end| (tapped.max(1)..=tap.bytes_max).contains(end) && !text.starts_with(BOM.as_bytes()))?;
        text.truncate(end);
        tap.text.consume(end - tapped);
        let (rest, count) = (std::mem::replace(&mut tap.text, Buffer::of(Vec::new())), self.count);
        self.reader = self.syntax.reader(rest);
        self.count.add_many(&text);
        let piece = Self::new(self.syntax.clone(), Buffer::of(text), count, self.header_line);
        Some(Box::new(Self { first_cells: Some(first_cells), ..piece }))
    }

    fn rejoin(&mut self, piece: &mut dyn Table) {
        piece.warnings().drain(..).for_each(|warning| self.warn_of_quotes(warning));
    }

    fn encode_plain_lines(&mut self, encoder: &Encoder, rows: &mut Rows, bytes_max: usize) {
        let (tap, Header { names, named, .. }) = (self.reader.get_mut(), &self.syntax.header);
        // Only until the csv crate has begun to read.
        if tap.kept_from == 0 && tap.kept.is_empty() && names.len() == *named && *named > 0 {
            let done = split::encode_lines(tap.text.unread(), &self.syntax, encoder, rows, bytes_max);
            self.count.add_many(&tap.text.unread()[..done]);
            tap.text.consume(done);
        }
    }
}

/// Keeps the bytes that the csv crate has read since the start of the current row, and bounds them.
struct Tap {
    text: Buffer,
    kept: Vec<u8>,
    /// The offsets in the stream of `kept` and of the current row.
    kept_from: u64,
    row_from: u64,
    bytes_max: usize,
}

impl Tap {
    fn unread(&self) -> &[u8] {
        &self.kept[(self.row_from - self.kept_from) as usize..]
    }

    /// The raw bytes of the row that ends at this offset.
    fn take_row(&mut self, end: u64) -> &[u8] {
        let start = std::mem::replace(&mut self.row_from, end);
        &self.kept[(start - self.kept_from) as usize..(end - self.kept_from) as usize]
    }
}

impl Read for Tap {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.kept.drain(..(self.row_from - self.kept_from) as usize);
        self.kept_from = self.row_from;
        if self.kept.len() > self.bytes_max {
            let text = format!("the row is longer than {} bytes; is a quote not closed?", self.bytes_max);
            return Err(io::Error::other(text));
        }
        let bytes = self.text.read(buffer)?;
        self.kept.extend_from_slice(&buffer[..bytes]);
        Ok(bytes)
    }
}
