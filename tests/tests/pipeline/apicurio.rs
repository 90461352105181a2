//! Apicurio's schema registry on loopback, with its data in memory.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;

use crate::apache::JARS;

pub struct Apicurio {
    process: Child,
    /// Of its Confluent-compatible API.
    pub url: String,
}

impl Apicurio {
    pub async fn start(env: &Env, folder: &Path) -> Result<Self> {
        let jars = std::env::var_os(JARS).with_context(|| format!("{JARS} is not set"))?;
        let (jar, path) = (Path::new(&jars).join("apicurio/quarkus-run.jar"), folder.join("apicurio.log"));
        let (mut java, log) = (Command::new("java"), File::create(&path)?);
        java.args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        java.args(["-Dquarkus.management.host=127.0.0.1", "-Dquarkus.management.port=0"]);
        java.args(["-Dquarkus.http.host=127.0.0.1", "-Dquarkus.http.port=0", "-jar"]).arg(jar).current_dir(folder);
        let process = java.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let (mut registry, deadline) = (Self { process, url: String::new() }, env.now() + 3 * PATIENCE);
        loop {
            let log = fs::read_to_string(&path)?;
            if let Some((address, _)) = log.split_once("Listening on: ").and_then(|(_, rest)| rest.split_once(". ")) {
                registry.url = format!("{address}/apis/ccompat/v7");
                return Ok(registry);
            }
            ensure!(registry.process.try_wait()?.is_none() && env.now() < deadline, "it has not started: {log}");
            env.sleep(PATIENCE / 500).await;
        }
    }
}

impl Drop for Apicurio {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}
