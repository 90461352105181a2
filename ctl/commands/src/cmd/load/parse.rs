//! The thread that turns a file into batches of messages.

use std::path::PathBuf;

use ringfleet_records::read::{Input, Options, Reader};
use ringfleet_records::{Encoder, Error, ErrorKind, Layout, Rows};
use tokio::sync::mpsc;

use super::{DecimalMark, LoadArgs};
use crate::error::{CtlError, CtlResult, Exit};
use crate::files::count;

const BATCH_ROWS: usize = 4096;
/// Batches that wait to be sent. At the bound the parser waits.
const QUEUED_BATCHES_MAX: usize = 4;

pub(super) struct Batch {
    pub rows: Rows,
    /// The share of the file up to its end, if the file's size is known.
    pub fraction: Option<f64>,
}

/// `None` ends the file.
type Item = CtlResult<Option<Batch>>;

/// The rows of a file, in order. Those before a bad row come before its error.
pub(super) struct Batches(mpsc::Receiver<Item>);

impl Batches {
    pub(super) async fn next(&mut self) -> Item {
        self.0.recv().await.unwrap_or_else(|| Err(CtlError::new(Exit::Failed, "the parser crashed on it")))
    }
}

/// A file and how to read it.
pub(super) struct Source {
    path: PathBuf,
    options: Options,
    encoder: Encoder,
    skip: u64,
}

impl Source {
    pub(super) fn new(args: &LoadArgs, actor_type: &str, layout: &Layout) -> CtlResult<Self> {
        let key = args.key.clone().unwrap_or_else(|| layout.key_column());
        let encoder = Encoder::new(layout, &key, &args.key_form.keys(actor_type));
        let mut encoder = encoder.map_err(|error| CtlError::failed("reading the message's fields", error))?;
        for (field, column) in &args.column {
            encoder.rename(field, column).map_err(|error| CtlError::usage(format!("--column {field}"), error))?;
        }
        for (field, value) in &args.default {
            encoder.set_default(field, value).map_err(|error| CtlError::usage(format!("--default {field}"), error))?;
        }
        let options = Options {
            format: args.format.map(Into::into),
            encoding: args.encoding.clone(),
            decimal_mark: args.decimal.map(|mark| if matches!(mark, DecimalMark::Comma) { ',' } else { '.' }),
            verbatim: args.verbatim,
            ..Options::default()
        };
        Ok(Self { path: args.file.clone(), options, encoder, skip: args.skip })
    }

    /// The thread is never joined, because it may be blocked on a pipe. It ends when the batches are dropped.
    pub(super) fn start(self) -> CtlResult<Batches> {
        let (queue, batches) = mpsc::channel(QUEUED_BATCHES_MAX);
        let parser = move || {
            let end = self.parse(&mut |batch| queue.blocking_send(Ok(Some(batch))).is_ok());
            let _ = queue.blocking_send(end.map(|()| None));
        };
        let spawned = std::thread::Builder::new().name("parser".to_owned()).spawn(parser);
        spawned.map_err(|error| CtlError::failed("starting a thread", error))?;
        Ok(Batches(batches))
    }

    /// Stops early if `pass` returns `false`.
    fn parse(&self, pass: &mut dyn FnMut(Batch) -> bool) -> CtlResult {
        let input = Input::open(&self.path).map_err(explain)?;
        let mut reader = Reader::open(input, self.encoder.columns(), &self.options).map_err(explain)?;
        for skipped in 0..self.skip {
            match reader.advance() {
                Ok(false) => {
                    let cause = format!("the file has only {}", count(skipped, "row"));
                    return Err(CtlError::usage(format!("--skip {}", self.skip), cause));
                }
                Err(error) if !error.is_of_row() => return Err(explain(error)),
                _ => {}
            }
        }
        loop {
            let mut rows = Rows::new();
            let has_more = self.fill(&mut reader, &mut rows);
            if !rows.is_empty() && !pass(Batch { rows, fraction: reader.fraction() }) || !has_more.map_err(explain)? {
                return Ok(());
            }
        }
    }

    /// Reads one batch; `false` at the end of the file. Rows do not wait in it for a slow pipe.
    fn fill(&self, reader: &mut Reader, rows: &mut Rows) -> Result<bool, Error> {
        while reader.advance()? {
            self.encoder.encode(reader, rows)?;
            if rows.len() == BATCH_ROWS || !reader.is_buffered() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Adds the option that would help.
fn explain(error: Error) -> CtlError {
    let hint = match error.kind() {
        ErrorKind::MissingColumn => " (see --key, --column and --default)",
        ErrorKind::MissingValue => " (give missing values one with --default FIELD=VALUE)",
        ErrorKind::Decimal => " (pass --decimal point or --decimal comma)",
        ErrorKind::Encoding => " (pass --encoding, such as windows-1252 or utf-16le)",
        ErrorKind::Key => " (if keys are text, pass --key-form text)",
        _ => "",
    };
    CtlError::new(Exit::Usage, format!("{error}{hint}"))
}
