//! A cluster, and connector processes that are started as a user starts them.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use ringfleet::config::{ConfigFile, ContextEntry};
use ringfleet::local::LocalConfig;
use ringfleet_actors::counter::{Count, Counter, Read};
use ringfleet_client::{Client, ClientConfig};
use ringfleet_env::Env;
use ringfleet_link::{Identity, Role};
use ringfleet_tests::cluster::{PATIENCE, TestCluster, with_apps};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

const BINARY: &str = env!("CARGO_BIN_EXE_ringfleet-under-test");

/// Runs a test on a runtime of its own.
pub fn run<F: Future<Output = Result<()>>>(test: impl FnOnce(Env) -> F) {
    if let Err(error) = Env::run_tokio(2, test).expect("a runtime") {
        panic!("{error:?}");
    }
}

pub fn manifest(kind: &str, name: &str, spec: &str) -> String {
    format!("---\n{{apiVersion: ringfleet.io/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n")
}

pub fn source(name: &str, fields: &str) -> String {
    manifest("Connector", name, &format!("source: {{{fields}}}"))
}

pub fn sink(name: &str, topic: &str, to: &str) -> String {
    sink_with(name, topic, to, "")
}

pub fn sink_with(name: &str, topic: &str, to: &str, fields: &str) -> String {
    manifest("Connector", name, &format!("sink: {{topic: {topic}, to: {{{to}}}, {fields}}}"))
}

/// A durable set that is named like its type.
pub fn set(name: &str, fields: &str) -> String {
    manifest("ActorSet", name, &format!("type: {name}, shards: 8, recovery: {{interval_ms: 300}}, {fields}"))
}

pub struct Rig {
    pub env: Env,
    pub cluster: TestCluster,
    binary: String,
    config: String,
}

impl Rig {
    /// One coordinator and one node, unless `change` asks for more.
    pub async fn start(env: &Env, manifests: &str, change: impl FnOnce(&mut LocalConfig)) -> Result<Self> {
        let binary = std::env::var("RINGFLEET_TEST_BINARY").unwrap_or_else(|_| BINARY.to_owned());
        let small = |config: &mut LocalConfig| {
            (config.coordinators, config.nodes, config.workers) = (1, 1, 1);
            change(config);
        };
        let cluster = TestCluster::start(env, &binary, with_apps(&["nexmark", "txmon"], small)).await?;
        let rig = Self { env: env.clone(), config: cluster.write_contexts(cluster.local.folder())?, cluster, binary };
        fs::write(rig.path("sets.yaml"), manifests)?;
        rig.ctl("--deadline 60s apply -f sets.yaml")?;
        Ok(rig)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.local.folder().join(name)
    }

    /// Returns a client of the new tenant's operator.
    pub fn add_tenant(&self, tenant: &str) -> Result<Client> {
        self.ctl(&format!("tenant apply {tenant}"))?;
        self.ctl(&format!("ca issue operator admin --tenant {tenant} --identity {tenant}"))?;
        let (mut context, folder) = (self.cluster.local.context(Role::Operator), self.path(tenant));
        (context.credentials.certificate, context.credentials.key) = (folder.join("tls.crt"), folder.join("tls.key"));
        let (mut file, coordinators) = (ConfigFile::default(), context.cluster.coordinators.clone());
        for name in ["operator", "client"].map(str::to_owned) {
            let (cluster, credentials) = (context.cluster.name.clone(), context.credentials.name.clone());
            file.contexts.push(ContextEntry { name, cluster, credentials });
        }
        (file.clusters, file.credentials) = (vec![context.cluster], vec![context.credentials]);
        file.save(&self.path(&format!("{tenant}.yaml")))?;
        Ok(Client::new(&self.env, ClientConfig::new(coordinators, Identity::load(&*self.env.disk(), &folder)?))?)
    }

    /// Later commands and connectors are those of this tenant's operator, or else the cluster's.
    pub fn act_for(&mut self, tenant: Option<&str>) {
        self.config = self.path(&format!("{}.yaml", tenant.unwrap_or("config"))).display().to_string();
    }

    fn command(&self, role: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.current_dir(self.cluster.local.folder()).args(["--config", &self.config, "--context", role]);
        command
    }

    /// The output of a command that must succeed.
    pub fn ctl(&self, arguments: &str) -> Result<String> {
        let output = self.command("operator").args(arguments.split(' ')).output()?;
        ensure!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    pub fn connect(&self, manifests: &str) -> Result<Process> {
        self.connect_with(manifests, &[])
    }

    pub fn connect_with(&self, manifests: &str, variables: &[(&str, &str)]) -> Result<Process> {
        let name = format!("connector-{:08x}", self.env.random_u64() as u32);
        let (file, log) = (self.path(&format!("{name}.yaml")), self.path(&format!("{name}.log")));
        fs::write(&file, manifests)?;
        let mut command = self.command("client");
        command.args("--deadline 5s -o json connector run --http 127.0.0.1:0 --store store -f".split(' ')).arg(file);
        command.env("NO_PROXY", "127.0.0.1").envs(variables.iter().copied());
        let mut child = command.stdout(Stdio::piped()).stderr(fs::File::create(&log)?).spawn()?;
        let printed = BufReader::new(child.stdout.take().context("a pipe")?).lines().map_while(Result::ok);
        let address =
            printed.filter_map(|line| Some(line.split_once("http://")?.1.split('"').next()?.to_owned())).next();
        Ok(Process { env: self.env.clone(), child, address: address.unwrap_or_default(), log })
    }

    /// The sums of the totals and of the numbers of messages of these counters.
    pub async fn counted(&self, keys: &[u64]) -> Result<(i64, u64)> {
        let (session, asks) = (self.cluster.session().await?, vec![Read {}; keys.len()]);
        let mut sums = (0, 0);
        for reply in session.ask_columns::<Counter, Read>("counter", keys, &asks, PATIENCE).await?.iter() {
            let count: Count = reply.map_err(Clone::clone)?.message().context("a count")?;
            sums = (sums.0 + count.total, sums.1 + count.adds);
        }
        Ok(sums)
    }
}

/// `ringfleet connector run`. It gets SIGKILL when it is dropped.
pub struct Process {
    env: Env,
    pub child: Child,
    pub address: String,
    log: PathBuf,
}

impl Process {
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub async fn page(&self, path: &str) -> Result<String> {
        ringfleet::http::get(&self.env, &self.address, path, PATIENCE).await.with_context(|| self.log())
    }

    pub async fn status(&self, name: &str) -> Result<Value> {
        let all: Vec<Value> = serde_json::from_str(&self.page("/status").await.with_context(|| self.log())?)?;
        all.into_iter().find(|status| status["name"] == name).context("no such connector")
    }

    /// Waits for a status of which `holds` is true.
    pub async fn until(&self, name: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let deadline = self.env.now() + PATIENCE;
        loop {
            let status = self.status(name).await?;
            if holds(&status) {
                return Ok(status);
            }
            ensure!(self.env.now() < deadline, "the status stayed {status}\n{}", self.log());
            self.env.sleep(PATIENCE / 2000).await;
        }
    }

    /// Waits until it has passed on so many messages, and has no lag.
    pub async fn caught_up(&self, name: &str, delivered: u64) -> Result<Value> {
        self.until(name, |it| it["state"] == "running" && it["delivered"] == delivered && it["lag"] == 0).await
    }

    /// Waits for this state, with these words in its reason.
    pub async fn reports(&self, name: &str, state: &str, words: &str) -> Result<Value> {
        self.until(name, |it| it["state"] == state && it["reason"].as_str().is_some_and(|it| it.contains(words))).await
    }

    /// Waits until it exits with this code, and returns its log.
    pub async fn exits(mut self, code: i32) -> Result<String> {
        let deadline = self.env.now() + PATIENCE;
        while self.child.try_wait()?.is_none() {
            ensure!(self.env.now() < deadline, "it did not exit\n{}", self.log());
            self.env.sleep(PATIENCE / 2000).await;
        }
        let status = self.child.wait()?;
        ensure!(status.code() == Some(code), "{status}\n{}", self.log());
        Ok(self.log())
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    pub async fn terminate(self) -> Result<String> {
        self.signal(Signal::TERM)?;
        self.exits(0).await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}
