//! What `load`, `export` and `table put` share: file formats, the set's type, progress, and rows on stdout.

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use ringfleet_env::{Env, Instant};
use ringfleet_proto::control::{SetView, TypeReport};
use ringfleet_records::Format;

use crate::actor_types;
use crate::app::{App, Cluster};
use crate::error::CtlResult;
use crate::out::{self, thousands};
use crate::query::reached_set;

/// The format of a file of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum FileFormat {
    /// Delimited text with a header.
    Csv,
    /// One JSON object per line.
    #[value(alias = "ndjson")]
    Jsonl,
    /// Apache Parquet.
    Parquet,
}

impl From<FileFormat> for Format {
    fn from(format: FileFormat) -> Self {
        match format {
            FileFormat::Csv => Self::Csv,
            FileFormat::Jsonl => Self::JsonLines,
            FileFormat::Parquet => Self::Parquet,
        }
    }
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum DecimalMark {
    /// 1,234.5
    Point,
    /// 1.234,5
    Comma,
}

impl DecimalMark {
    pub(crate) fn symbol(self) -> char {
        if matches!(self, Self::Comma) { ',' } else { '.' }
    }
}

/// `FIELD=VALUE`
pub(crate) fn assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected a field, `=` and a value")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The set of this name and its actor type.
pub async fn find_set(app: &App, cluster: &Cluster, name: &str) -> CtlResult<(SetView, TypeReport)> {
    let set = reached_set(cluster, name).await?;
    let ty = actor_types::find(app, cluster, &set.actor_type, set.code_hash).await?;
    Ok((set, ty))
}

/// `1 row`, `1,024 rows`
pub fn count(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", thousands(number), if number == 1 { "" } else { "s" })
}

/// Progress on stderr: one updated line on a terminal, and a line every few seconds elsewhere.
pub struct Meter {
    env: Env,
    line: Option<ProgressBar>,
    started: Instant,
    shown: Instant,
}

impl Meter {
    pub fn start(env: &Env) -> Self {
        let line = io::stderr().is_terminal().then(|| {
            let style = ProgressStyle::with_template("{wide_msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
            ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()).with_style(style)
        });
        Self { env: env.clone(), line, started: env.now(), shown: env.now() }
    }

    pub fn seconds(&self) -> f64 {
        (self.env.now() - self.started).as_secs_f64()
    }

    pub fn update(&mut self, rows: u64, fraction: Option<f64>) {
        let interval = if self.line.is_some() { Duration::from_millis(200) } else { Duration::from_secs(5) };
        if self.env.now() - self.shown < interval {
            return;
        }
        self.shown = self.env.now();
        let percent = fraction.map(|fraction| format!(" ({:.0} %)", fraction * 100.0)).unwrap_or_default();
        let text = format!("{}{percent}, {}/s", count(rows, "row"), thousands((rows as f64 / self.seconds()) as u64));
        match &self.line {
            Some(line) => line.set_message(text),
            None => out::say(text),
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.line.iter().for_each(ProgressBar::finish_and_clear);
    }
}

/// Stdout that remembers whether its reader went away (`| head`), which ends a command quietly.
#[derive(Clone, Default)]
pub struct Stdout {
    is_closed: Arc<AtomicBool>,
}

impl Stdout {
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    fn note<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
            self.is_closed.store(true, Ordering::Relaxed);
        }
        result
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.note(io::stdout().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.note(io::stdout().flush())
    }
}
