//! Recognises the folders of table formats. Only such a table's metadata says which of its files, and which of their rows, still count.

use std::path::{Path, PathBuf};

/// A format, and the folders that a table of it has.
const MARKS: [(&str, &[&str]); 3] =
    [("a Delta Lake", &["_delta_log"]), ("a Hudi", &[".hoodie"]), ("a Paimon", &["manifest", "schema", "snapshot"])];

/// The format of the table that has this top folder, with its article.
pub(crate) fn of(folder: &Path) -> Option<&'static str> {
    let marked = MARKS.iter().find(|(_, marks)| marks.iter().all(|mark| folder.join(mark).exists()));
    let mut metadata = folder.join("metadata").read_dir().into_iter().flatten().flatten();
    let is_iceberg = metadata.any(|entry| is_iceberg_metadata(&entry.file_name().to_string_lossy()));
    marked.map(|(format, _)| *format).or(is_iceberg.then_some("an Iceberg"))
}

/// The format and the top folder of the table that a file or folder lies in, also through links.
pub(crate) fn around(path: &Path) -> Option<(&'static str, PathBuf)> {
    path.canonicalize().ok()?.ancestors().skip(1).find_map(|folder| Some((of(folder)?, folder.to_owned())))
}

/// Such as `v3.metadata.json` or `00003-UUID.gz.metadata.json`.
fn is_iceberg_metadata(name: &str) -> bool {
    name.trim_start_matches('v').starts_with(|first: char| first.is_ascii_digit())
        && name.trim_end_matches(".gz").ends_with(".metadata.json")
}
