//! Deletes the files of writes that never finished.
//!
//! A write to a folder fills `NAME#N` and then renames or links it. Listings leave such files out, so retention does not see those of a
//! killed process.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::{keys, provenance, tables, topics};

/// A file that has not changed for this long has no writer that anyone waits for. If it has one, that write fails.
pub(super) const AGE: Duration = Duration::from_secs(600);

/// Other folders are not ours.
const TOP_FOLDERS: [&str; 6] =
    [keys::MANIFESTS, keys::DATA, keys::JOURNAL, tables::TABLES, topics::TOPICS, provenance::PROVENANCE];

/// Deletes the unfinished files that last changed before `cutoff`, and the folders that this empties. Returns the first error, after all else.
pub(super) fn remove(root: &Path, cutoff: SystemTime) -> io::Result<()> {
    let mut walk = Walk { cutoff, is_journal: false, first_error: None };
    for top in TOP_FOLDERS {
        walk.is_journal = top == keys::JOURNAL;
        walk.folder(&root.join(top));
    }
    walk.first_error.map_or(Ok(()), Err)
}

/// The name that an unfinished file was to get.
fn target(name: &str) -> Option<&str> {
    let (target, number) = name.split_once('#')?;
    (!number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())).then_some(target)
}

struct Walk {
    cutoff: SystemTime,
    is_journal: bool,
    first_error: Option<io::Error>,
}

impl Walk {
    /// Other processes delete files meanwhile, so a missing one is no error.
    fn note<T>(&mut self, path: &Path, result: io::Result<T>) -> Option<T> {
        match result {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                self.first_error.get_or_insert(io::Error::other(format!("{}: {error}", path.display())));
                None
            }
            result => result.ok(),
        }
    }

    /// Returns whether it deleted something. It follows no symbolic links.
    fn folder(&mut self, folder: &Path) -> bool {
        let (mut unfinished, mut last_object, mut has_deleted) = (Vec::new(), String::new(), false);
        for entry in self.note(folder, fs::read_dir(folder)).into_iter().flatten() {
            let Some(entry) = self.note(folder, entry) else { break };
            let Ok(name) = entry.file_name().into_string() else { continue };
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                has_deleted |= self.folder(&entry.path()) && fs::remove_dir(entry.path()).is_ok();
            } else if let Some(target) = target(&name) {
                unfinished.push((target.to_owned(), entry));
            } else if name.bytes().all(|byte| byte.is_ascii_digit()) {
                last_object = last_object.max(name);
            }
        }
        for (target, entry) in unfinished {
            // While a segment's number is free, a recovery could reuse the name of the deleted file for its seal. A paused writer
            // would then link that file, and believe that its own segment is stored (C5).
            let is_contested = self.is_journal && target > last_object;
            let changed = self.note(folder, entry.metadata().and_then(|file| file.modified()));
            if !is_contested && changed.is_some_and(|changed| changed < self.cutoff) {
                has_deleted |= self.note(&entry.path(), fs::remove_file(entry.path())).is_some();
            }
        }
        has_deleted
    }
}
