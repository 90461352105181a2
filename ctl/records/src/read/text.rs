//! The lines of a text file that has no header.

use super::input::Content;
use super::lines::Lines;
use super::{Input, Options, Place, not_utf8};
use crate::error::Error;

/// A cursor over decompressed, decoded lines that are not blank.
pub struct TextLines {
    lines: Lines,
    line: Vec<u8>,
}

impl TextLines {
    /// `None` if the input has another format.
    pub fn open(input: Input, options: &Options) -> Result<Option<Self>, Error> {
        let Content::Csv(lines) = input.content(options)? else { return Ok(None) };
        Ok(Some(Self { lines, line: Vec::new() }))
    }

    /// The next line, without its end.
    pub fn advance(&mut self) -> Result<Option<(Place, &str)>, Error> {
        let read = self.lines.read(&mut self.line);
        let place = Place::Line(self.lines.number);
        if !read.map_err(|error| error.at(place))? {
            return Ok(None);
        }
        let text = str::from_utf8(&self.line).ok().filter(|text| !text.contains('\0'));
        Ok(Some((place, text.ok_or_else(|| not_utf8().at(place))?)))
    }
}

impl std::fmt::Debug for TextLines {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TextLines").field("line", &self.lines.number).finish_non_exhaustive()
    }
}
