//! The thread that turns files into batches of messages.

use std::path::PathBuf;

use ringfleet_records::read::Options;
use ringfleet_records::{Encoder, Error, ErrorKind, Keys, Layout, Loader, Rows};
use tokio::sync::mpsc;

use super::LoadArgs;
use crate::error::{CtlError, CtlResult, Exit};
use crate::files::{DecimalMark, count};
use crate::out;

const BATCH_ROWS: usize = 4096;
/// Batches that wait to be sent. At the bound the parser waits.
const QUEUED_BATCHES_MAX: usize = 4;

pub(super) struct Batch {
    pub rows: Rows,
    /// How many rows of the input precede it.
    pub first_row: u64,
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

/// Files and how to read them.
pub(super) struct Source {
    paths: Vec<PathBuf>,
    options: Options,
    encoder: Encoder,
    skip: u64,
    /// How many rows a producer has loaded. The first of them is read all the same.
    loaded: u64,
}

impl Source {
    pub(super) fn new(args: &LoadArgs, keys: &Keys, layout: &Layout) -> CtlResult<Self> {
        let key = args.key.clone().unwrap_or_else(|| layout.loaded_key_column());
        let encoder = Encoder::new(layout, &key, keys);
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
            decimal_mark: args.decimal.map(DecimalMark::symbol),
            verbatim: args.verbatim,
            ..Options::default()
        };
        Ok(Self { paths: args.file.clone(), options, encoder, skip: args.skip, loaded: 0 })
    }

    pub(super) fn after(self, loaded: u64) -> Self {
        Self { loaded, ..self }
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
    fn parse(self, pass: &mut dyn FnMut(Batch) -> bool) -> CtlResult {
        let mut loader = Loader::new(&self.paths, self.encoder, self.options).map_err(explain)?;
        let skipped = loader.skip(self.skip).map_err(explain)?;
        if skipped < self.skip {
            let has = if self.paths.len() == 1 { "the file has" } else { "the files have" };
            return Err(CtlError::usage(
                format!("--skip {}", self.skip),
                format!("{has} only {}", count(skipped, "row")),
            ));
        }
        let mut first_row = self.skip;
        loop {
            let mut rows = Rows::new();
            let has_more = loader.fill(&mut rows, if first_row < self.loaded { 1 } else { BATCH_ROWS });
            loader.take_warnings().iter().for_each(|warning| out::say(format_args!("warning: {warning}")));
            let mut end = first_row + rows.len() as u64;
            if !rows.is_empty() && !pass(Batch { rows, first_row, fraction: loader.fraction() }) {
                return Ok(());
            }
            let has_more = has_more.map_err(explain)?;
            if end < self.loaded && (end > 0 || !has_more) {
                end += loader.skip(self.loaded - end).map_err(explain)?;
                if end < self.loaded {
                    let (loaded, end) = (count(self.loaded, "row"), count(end, "row"));
                    return Err(CtlError::usage(
                        "--producer",
                        format!("it has loaded {loaded}, and the input has only {end}"),
                    ));
                }
            }
            if !has_more {
                return Ok(());
            }
            first_row = end;
        }
    }
}

/// Adds the option that would help.
fn explain(error: Error) -> CtlError {
    let hint = match error.kind() {
        ErrorKind::MissingColumn => " (see --key, --column and --default)",
        ErrorKind::MissingValue => " (give missing values one with --default FIELD=VALUE)",
        ErrorKind::Decimal => " (pass --decimal point or --decimal comma)",
        ErrorKind::Encoding => " (pass --encoding, such as windows-1252 or utf-16le)",
        ErrorKind::Misspelt => " (read it with --column FIELD=COLUMN, or use only the default with --column FIELD=)",
        _ => "",
    };
    CtlError::new(Exit::Usage, format!("{error}{hint}"))
}
