//! `ringfleet audit verify`: follows the chain of hashes to where the cluster vouches for it.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;

use clap::Args;
use ringfleet_proto::control::audit::{AuditLog, Link, hex};
use serde_json::json;

use super::line::Line;
use super::{LogArgs, Pages, lost_in_restore};
use crate::app::App;
use crate::error::{CtlError, CtlResult};
use crate::out;

/// No entry makes a longer line, even with every character escaped.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Arguments of `audit verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Exports, oldest first. Without one, the entries that the cluster retains are checked.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    log: LogArgs,
    /// The entry that the files must begin with; 1 by default.
    #[arg(long, value_name = "SEQ", requires = "files", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// The entry that the files must end with; the cluster's newest by default.
    #[arg(long, value_name = "SEQ", requires = "files")]
    through: Option<u64>,
}

/// The entries that were found to follow each other.
struct Chain {
    log: AuditLog,
    from: u64,
    last: Option<Link>,
    count: u64,
    /// Where a restore has skipped numbers: the entries before and after.
    skips: Vec<(u64, u64)>,
}

impl Chain {
    fn end(&self) -> u64 {
        self.last.map_or(self.from - 1, |last| last.seq)
    }

    fn push(&mut self, line: &Line) -> Result<(), String> {
        let (seq, end) = (line.seq, self.end());
        if line.log != self.log {
            return Err(format!("the entry is of the log of {}; --refusals chooses the log", line.log.name()));
        }
        let (previous, link) =
            line.links().ok_or_else(|| format!("entry {seq} was edited: it differs from its hash"))?;
        if seq <= end {
            return Err(format!(
                "entry {seq} is repeated or out of order: entry {} should be here",
                end.saturating_add(1)
            ));
        }
        let resumes_after = line.resumes_after().filter(|_| previous.seq > end);
        if let Some(after) = resumes_after.filter(|after| *after < end) {
            let lost = entries(after + 1, end);
            return Err(format!(
                "{lost} not in the cluster, which was restored without them; check the entries from here on with --from {seq}"
            ));
        }
        if resumes_after == Some(end) {
            self.skips.push((end, seq));
        } else if previous.seq > end {
            let hint = if self.last.is_none() {
                format!("; if the export began there, pass --from {seq}")
            } else {
                String::new()
            };
            return Err(format!(
                "{} missing before entry {seq}{hint}",
                entries(end + 1, resumes_after.unwrap_or(previous.seq))
            ));
        }
        if self.last.is_some_and(|last| last.hash != previous.hash) {
            return Err(format!("entry {seq} does not follow entry {end}: one of them was edited"));
        }
        (self.last, self.count) = (Some(link), self.count + 1);
        Ok(())
    }

    /// The error has the number of the line.
    fn read(&mut self, mut reader: impl BufRead) -> Result<(), String> {
        let mut bytes = Vec::new();
        for number in 1_u64.. {
            let at = |cause: String| format!("line {number}: {cause}");
            bytes.clear();
            match reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).map_err(|it| at(it.to_string()))? {
                0 => break,
                read if read as u64 == LINE_BYTES_MAX => return Err(at("it is longer than any entry".to_owned())),
                _ => {}
            }
            let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).trim_ascii();
            if !text.is_empty() {
                let line: Line =
                    serde_json::from_slice(text).map_err(|error| at(format!("it is not an entry: {error}")))?;
                self.push(&line).map_err(at)?;
            }
        }
        Ok(())
    }
}

fn entries(first: u64, last: u64) -> String {
    if first == last { format!("entry {first} is") } else { format!("entries {first} to {last} are") }
}

pub(super) async fn run(app: &App, args: &VerifyArgs) -> CtlResult {
    let (log, attempt) = (args.log.log(), "verifying the audit log");
    let mut chain = Chain { log, from: args.from.unwrap_or(1), last: None, count: 0, skips: Vec::new() };
    for path in &args.files {
        let attempt = format!("verifying {}", path.display());
        let file = File::open(path).map_err(|error| CtlError::usage(&attempt, error))?;
        chain.read(BufReader::new(file)).map_err(|cause| CtlError::failed(attempt, cause))?;
    }
    let mut pages = Pages::new(app, log, 0)?;
    let mut through = args.through;
    if args.files.is_empty() {
        while let Some(lines) = pages.next().await? {
            if let (None, Some(first)) = (chain.last, lines.first()) {
                chain.from = first.seq;
            }
            lines.iter().try_for_each(|line| chain.push(line)).map_err(|cause| CtlError::failed(attempt, cause))?;
        }
        through = pages.end;
    }
    let (end, page) = (chain.end(), pages.fetch(chain.end()).await?);
    let through = through.unwrap_or(page.head.seq);
    let cause = if end > page.head.seq {
        format!("the cluster's log ends at entry {}, but there is an entry {end}", page.head.seq)
    } else if let Some(cause) = lost_in_restore(&page, end) {
        format!("the files agree with themselves, but the cluster cannot vouch for entry {end}: {cause}")
    } else if end > through {
        format!("the files go on to entry {end}, beyond --through {through}")
    } else if end < through {
        format!("{} missing at the end; for an older export, pass --through {end}", entries(end + 1, through))
    } else if chain.last.is_some() && page.previous.seq != end {
        format!("the cluster no longer has the hash of entry {end}; add the exports up to entry {}", page.previous.seq)
    } else if chain.last.is_some_and(|last| last != page.previous) {
        format!(
            "entry {end} has another hash in the cluster: the entries were rewritten, or are another cluster's, or a restore has replaced them"
        )
    } else {
        let (count, hash) = (chain.count, hex(&page.previous.hash));
        for (last, next) in &chain.skips {
            out::say(format_args!("a restore has skipped from entry {last} to {next}; any entries between were lost"));
        }
        let value = json!({ "log": log, "entries": count, "first": chain.from, "last": end, "hash": hash });
        return out::print(app.global.output, &value, |_| match count {
            0 => "there is no entry\n".to_owned(),
            _ => format!("{} intact; the last hash is {hash}\n", entries(chain.from, end)),
        });
    };
    Err(CtlError::failed(attempt, cause))
}
