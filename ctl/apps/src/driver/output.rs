//! The folder of `--out`, and how texts and times are written.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use jiff::SignedDuration;
use jiff::civil::{self, Date, DateTime};
use ringfleet_commands::out::escape_controls;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::CsvWriter;

pub(crate) const DAY_MS: i64 = 86_400_000;
/// The first statements of a graph for Graphviz.
pub(crate) const DOT_STYLE: &str = "graph [fontname=Helvetica, fontsize=11]\n\
    node [fontname=Helvetica, fontsize=12, shape=box, style=\"rounded,filled\", fillcolor=aliceblue]\n\
    edge [fontname=Helvetica, fontsize=10, color=gray35]";
/// The characters of a name in a report or a drawing.
const BRIEF_CHARS: usize = 48;

/// Any cause of a failed write.
pub(crate) type Written = Result<(), Box<dyn std::error::Error>>;

/// Rows for a file or for stdout.
pub(crate) type Csv<'a> = CsvWriter<&'a mut dyn Write>;

/// A folder that exists and takes files.
#[derive(Debug)]
pub(crate) struct Folder(pub PathBuf);

impl Folder {
    /// Makes the folder, and tries it, so that a wrong one starts no cluster.
    pub(crate) fn create(path: &Path) -> CtlResult<Self> {
        let tried = std::fs::create_dir_all(path).and_then(|()| tempfile::tempfile_in(path));
        tried.map_err(|error| CtlError::usage(format!("making the folder {}", path.display()), error))?;
        Ok(Self(path.to_owned()))
    }

    /// Writes or replaces a CSV file.
    pub(crate) fn write_csv(&self, name: &str, write: impl FnOnce(&mut Csv<'_>) -> Written) -> CtlResult {
        self.replace(name, |file| write(&mut Csv::new(file)))
    }

    /// Writes or replaces any other file.
    pub(crate) fn write(&self, name: &str, write: impl FnOnce(&mut BufWriter<File>) -> Written) -> CtlResult {
        assert!(!name.ends_with(".csv"), "only `write_csv` guards the formulas of {name}");
        self.replace(name, write)
    }

    fn replace(&self, name: &str, write: impl FnOnce(&mut BufWriter<File>) -> Written) -> CtlResult {
        let path = self.0.join(name);
        let written = (|| -> Written {
            let mut file = BufWriter::new(File::create(&path)?);
            write(&mut file)?;
            Ok(file.flush()?)
        })();
        written.map_err(|error| CtlError::failed(format!("writing {}", path.display()), error))
    }
}

/// A name on one line, without its end if it is long.
pub(crate) fn brief(name: &str) -> String {
    match name.char_indices().nth(BRIEF_CHARS) {
        Some((end, _)) => escape_controls(&name[..end]) + "...",
        None => escape_controls(name),
    }
}

/// A name inside a quoted label for Graphviz, which reads both escapes and entities there.
pub(crate) fn dot_text(name: &str) -> String {
    brief(name).replace('\\', "\\\\").replace('"', "\\\"").replace('&', "&amp;")
}

fn civil_time(unix_ms: i64) -> DateTime {
    civil::datetime(1970, 1, 1, 0, 0, 0, 0).saturating_add(SignedDuration::from_millis(unix_ms))
}

/// `2026-03-14T09:15:00Z`
pub(crate) fn iso_time(unix_ms: i64) -> String {
    format!("{}Z", civil_time(unix_ms))
}

/// The date so many days from 1970.
pub(crate) fn date(day: i32) -> Date {
    civil_time(i64::from(day) * DAY_MS).date()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_text_in_a_drawing() {
        assert_eq!(dot_text("\\N\"&lt;\n"), r#"\\N\"&amp;lt;\\n"#);
    }
}
