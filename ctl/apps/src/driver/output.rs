//! The folder of `--out`.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use ringfleet_config::error::{CtlError, CtlResult};

/// Any cause of a failed write.
pub(crate) type Written = Result<(), Box<dyn std::error::Error>>;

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

    /// Writes or replaces a file.
    pub(crate) fn write(&self, name: &str, write: impl FnOnce(&mut BufWriter<File>) -> Written) -> CtlResult {
        let path = self.0.join(name);
        let written = (|| -> Written {
            let mut file = BufWriter::new(File::create(&path)?);
            write(&mut file)?;
            Ok(file.flush()?)
        })();
        written.map_err(|error| CtlError::failed(format!("writing {}", path.display()), error))
    }
}

/// A text as a cell of a CSV file.
pub(crate) fn csv_cell(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}
