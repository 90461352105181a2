//! An input file that can be read more than once.

use std::fmt::Display;
use std::fs::File;
use std::path::{Path, PathBuf};

use ringfleet_commands::out::escape_controls;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::read::Input;
use tempfile::NamedTempFile;

/// A regular file, or the copy of a pipe.
pub(crate) struct Source {
    /// What the user calls it.
    pub name: String,
    path: PathBuf,
    copy: Option<NamedTempFile>,
}

impl Source {
    /// `-` is stdin.
    pub(crate) fn open(path: &Path) -> CtlResult<Self> {
        let mut source = Self { name: path.display().to_string(), path: path.to_owned(), copy: None };
        if path.as_os_str() == "-" || !path.is_file() {
            let copy = NamedTempFile::new().and_then(|mut copy| {
                match path.as_os_str() == "-" {
                    true => std::io::copy(&mut std::io::stdin(), &mut copy)?,
                    false => std::io::copy(&mut File::open(path)?, &mut copy)?,
                };
                Ok(copy)
            });
            source.copy = Some(copy.map_err(|error| source.error(error))?);
        }
        Ok(source)
    }

    /// Its content, from the start.
    pub(crate) fn input(&self) -> CtlResult<Input> {
        Input::open(self.copy.as_ref().map_or(self.path.as_path(), NamedTempFile::path)).map_err(|it| self.error(it))
    }

    /// Something is wrong with it.
    pub(crate) fn error(&self, cause: impl Display) -> CtlError {
        CtlError::usage(format!("reading {}", self.name), escape_controls(&cause.to_string()))
    }
}
