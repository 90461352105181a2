//! The programs in `tests/kafka`: Confluent's serializers, and a mock of a schema registry and a token endpoint.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};

fn python(script: &str, folder: &Path) -> Command {
    let mut command = Command::new("python3");
    command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("kafka").join(script));
    command.current_dir(folder).env("NO_PROXY", "127.0.0.1").env_remove("SSL_CERT_FILE");
    command
}

/// The output of `serializers.py`, run in a folder with `kafka-ca.crt`.
pub fn serializers(folder: &Path, arguments: &str) -> Result<String> {
    let output = python("serializers.py", folder).args(arguments.split(' ')).output()?;
    ensure!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

pub struct Services {
    process: Child,
    folder: PathBuf,
    pub url: String,
}

impl Services {
    /// The folder must have the files of [`crate::tls::write`].
    pub fn start(folder: &Path) -> Result<Self> {
        let mut process = python("services.py", folder).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let port = BufReader::new(process.stdout.take().context("a pipe")?).lines().next();
        let url = format!("https://127.0.0.1:{}", port.context("services.py needs tests/kafka/requirements.txt")??);
        Ok(Self { process, folder: folder.to_owned(), url })
    }

    pub fn set_outage(&self, is_down: bool) -> Result<()> {
        let path = self.folder.join("outage");
        Ok(if is_down { std::fs::write(path, "") } else { std::fs::remove_file(path) }?)
    }

    /// How many requests have begun so.
    pub fn requests(&self, start: &str) -> usize {
        let log = std::fs::read_to_string(self.folder.join("services.log")).unwrap_or_default();
        log.lines().filter(|line| line.starts_with(start)).count()
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}
