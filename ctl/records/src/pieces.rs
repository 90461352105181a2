//! Parses consecutive pieces of a file on threads, and passes their rows on in order.
//!
//! A piece is a [`Reader`] of whole rows that knows its first line, so its rows, errors and warnings are those of reading the file
//! from front to back.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use crate::error::Error;
use crate::read::Reader;
use crate::{Encoder, Rows};

/// The encoded rows of one piece. At the bound its thread stops, and the rest is parsed when its turn has come.
const PARSED_BYTES_MAX: usize = 2 << 20;

#[derive(Debug)]
struct Piece {
    reader: Reader,
    rows: Rows,
    /// How many of them have been passed on.
    passed: usize,
    /// What follows them: the end, an error, or further rows.
    end: Option<Result<(), Error>>,
}

impl Piece {
    fn parse(&mut self, encoder: &Encoder) {
        let Self { reader, rows, .. } = self;
        rows.clear();
        reader.encode_plain_lines(encoder, rows, PARSED_BYTES_MAX);
        let mut parse = || -> Result<bool, Error> {
            while rows.payloads().len() < PARSED_BYTES_MAX {
                if !reader.advance()? {
                    return Ok(true);
                }
                encoder.encode(reader, rows)?;
            }
            Ok(false)
        };
        (self.passed, self.end) = (0, parse().map(|has_ended| has_ended.then_some(())).transpose());
    }
}

/// The pieces that have been cut from one reader, the earliest first.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    current: Option<Piece>,
    /// A piece takes far longer than the start of a thread, so each has its own.
    running: VecDeque<io::Result<JoinHandle<Piece>>>,
}

impl Pieces {
    pub fn is_empty(&self) -> bool {
        self.current.is_none() && self.running.is_empty()
    }

    /// Appends rows until there are `rows_max`, and at least one. `false`: the next row has to be read from `reader` itself.
    pub fn fill(
        &mut self,
        (reader, encoder): (&mut Reader, &Arc<Encoder>),
        threads: usize,
        rows: &mut Rows,
        rows_max: usize,
    ) -> Result<bool, Error> {
        let rows_max = rows_max.max(rows.len() + 1);
        while rows.len() < rows_max {
            while self.running.len() < threads
                && let Some(cut) = reader.cut()
            {
                let (mut piece, encoder) =
                    (Piece { reader: cut, rows: Rows::new(), passed: 0, end: None }, encoder.clone());
                self.running.push_back(std::thread::Builder::new().name("parser".to_owned()).spawn(move || {
                    piece.parse(&encoder);
                    piece
                }));
            }
            let Some(piece) = &mut self.current else {
                let Some(started) = self.running.pop_front() else { return Ok(false) };
                let thread = started.map_err(|error| Error::from(error).at("starting a thread"))?;
                self.current = Some(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
                continue;
            };
            reader.rejoin(&mut piece.reader);
            let count = (piece.rows.len() - piece.passed).min(rows_max - rows.len());
            rows.extend_from(&piece.rows, piece.passed..piece.passed + count);
            piece.passed += count;
            if count == 0 {
                match piece.end.take().transpose()? {
                    Some(()) => self.current = None,
                    None => piece.parse(encoder),
                }
            }
        }
        Ok(true)
    }
}
