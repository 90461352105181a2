//! Logging to stderr. In nodes and coordinators it never blocks.
//!
//! Their lines go through a bounded queue to a writer thread. While stderr is blocked, lines that do not fit are dropped and
//! counted. The last error and panic messages take the same route, so a blocked stderr cannot delay an exit for long.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::Ordering;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use ringfleet_commands::args::{GlobalArgs, LogFormat};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::LOG_LINES_DROPPED;
use ringfleet_local::cluster::LOG_DEFAULT;
use tracing_subscriber::EnvFilter;

/// Lines that may wait for stderr.
const QUEUE_LINES: usize = 8192;
/// How long an exit waits for queued lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<mpsc::SyncSender<Entry>> = OnceLock::new();

enum Entry {
    Line(Vec<u8>),
    Flush(mpsc::Sender<()>),
}

/// Stderr, through the queue once that is started. Each write must be a whole line.
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Some(queue) = QUEUE.get() else { return io::stderr().write(line) };
        if queue.try_send(Entry::Line(line.to_vec())).is_err() {
            LOG_LINES_DROPPED.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Installs the logger. Long-running processes log at `info` by default.
pub(crate) fn start(global: &GlobalArgs, long_running: bool) -> CtlResult {
    let filter = global.log.as_deref().unwrap_or(if long_running { LOG_DEFAULT } else { "warn" });
    // Cranelift logs every function that it compiles at `info`.
    let filter = EnvFilter::builder()
        .parse(format!("cranelift=off,{filter}"))
        .map_err(|error| CtlError::usage(format!("reading the log filter `{filter}`"), error))?;
    // Internal errors would be reported with `eprintln!`, which panics on a full disk.
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Stderr).log_internal_errors(false);
    match global.log_format {
        LogFormat::Text => log.with_ansi(io::stderr().is_terminal()).init(),
        LogFormat::Json => log.json().init(),
    }
    Ok(())
}

/// Makes logging non-blocking from now on.
pub(crate) fn start_queue() -> CtlResult {
    let (queue, entries) = mpsc::sync_channel(QUEUE_LINES);
    let writer = std::thread::Builder::new().name("log".to_owned()).spawn(move || write_entries(&entries));
    writer.map_err(|error| CtlError::failed("starting the log thread", error))?;
    QUEUE.get_or_init(|| queue);
    std::panic::set_hook(Box::new(|panic| {
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        write_line(&format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>")));
        if backtrace.status() == BacktraceStatus::Captured {
            write_line(&backtrace.to_string());
        }
        // The process may be about to abort.
        flush();
    }));
    Ok(())
}

fn write_entries(entries: &mpsc::Receiver<Entry>) {
    for entry in entries {
        match entry {
            Entry::Line(line) => {
                if io::stderr().write_all(&line).is_err() {
                    LOG_LINES_DROPPED.fetch_add(1, Ordering::Relaxed);
                }
            }
            Entry::Flush(done) => drop(done),
        }
    }
}

/// Writes a line after those already logged, whatever the log filter.
pub(crate) fn write_line(line: &str) {
    let _ = Stderr.write_all(format!("{line}\n").as_bytes());
}

/// Waits, for a bounded time, until the queued lines are written.
pub(crate) fn flush() {
    let (done, written) = mpsc::channel();
    if QUEUE.get().is_some_and(|queue| queue.try_send(Entry::Flush(done)).is_ok()) {
        let _ = written.recv_timeout(FLUSH_TIMEOUT);
    }
}
