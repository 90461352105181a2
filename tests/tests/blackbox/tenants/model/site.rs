//! The cluster, its teams and their commands.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Result, ensure};
use ringfleet_env::Env;
use ringfleet_seed::Rng;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::ledger::Ledger;
use super::notes::{Notes, TOPIC};
use super::readers::{Memo, Webhook};
use crate::support::BINARY;
use crate::tenants::{User, manifest};

/// Names another build of `ringfleet-under-test`, such as a release that has the faults.
const BINARY_VARIABLE: &str = "RINGFLEET_MODEL_BINARY";
/// The team of `default`, whose operator is the administrator.
pub const ADMIN: usize = 0;
pub const SHOP: usize = 1;

/// A tenant from its creation to its deletion.
#[derive(Default)]
pub struct Team {
    /// No later team has it. Also the name of its operator.
    pub name: String,
    pub tenant: &'static str,
    pub generation: u32,
    pub sets: BTreeSet<&'static str>,
    pub notes: Notes,
    pub ledger: Ledger,
    /// How many messages it has traced.
    pub traced: u64,
}

/// How a command has ended.
#[derive(Debug)]
pub struct Ended {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

pub struct Site {
    pub teams: Vec<Team>,
    /// All that were ever sent, by their serial number.
    pub memos: Vec<Memo>,
    pub webhook: Webhook,
    /// The sinks of the last deleted tenant, which nobody has stopped.
    abandoned: Option<Child>,
    pub cluster: TestCluster,
    pub store: tempfile::TempDir,
    binary: PathBuf,
    rng: Rng,
}

impl Site {
    pub async fn start(env: &Env, mut rng: Rng, has_shop: bool) -> Result<Self> {
        let binary = std::env::var(BINARY_VARIABLE).unwrap_or_else(|_| BINARY.to_owned());
        let (store, nodes) = (tempfile::tempdir()?, 1 + u16::try_from(rng.below(2))?);
        println!("a cluster of {nodes} nodes");
        let cluster = TestCluster::start(env, &binary, |config| {
            // Every kill waits for the lease.
            (config.coordinators, config.nodes, config.workers, config.lease_ms) = (1, nodes, 1, Some(1500));
            config.node_args = vec!["--store".to_owned(), store.path().display().to_string()];
        })
        .await?;
        let (webhook, binary) = (Webhook::start(env).await?, fs::canonicalize(binary)?);
        let (teams, memos) = Default::default();
        let mut site = Self { teams, memos, webhook, abandoned: None, cluster, store, binary, rng };
        site.found("default", 1).await?;
        if has_shop {
            site.found("shop", 1).await?;
        }
        Ok(site)
    }

    pub async fn stop(self) -> Result<Rng> {
        drop((self.teams, self.abandoned));
        self.cluster.stop().await?;
        Ok(self.rng)
    }

    pub fn last_logs(&self) -> String {
        let log = |team: &Team| fs::read_to_string(self.folder().join(format!("{}.log", team.name)));
        let sinks = self.teams.iter().map(|team| format!("--- {}\n{}", team.name, log(team).unwrap_or_default()));
        self.cluster.last_logs() + &String::from_iter(sinks)
    }

    /// A number below `bound`. What is drawn never depends on timing, so a seed repeats its operations.
    pub fn pick(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    pub fn folder(&self) -> &Path {
        self.cluster.local.folder()
    }

    pub fn write(&self, file: &str, text: impl ToString) -> Result<()> {
        Ok(fs::write(self.folder().join(file), text.to_string())?)
    }

    pub fn command(&self, user: &str, args: &str) -> Command {
        println!("  {user}: {args}");
        let mut command = Command::new(&self.binary);
        command.args(args.split(' ')).current_dir(self.folder()).stdin(Stdio::null()).kill_on_drop(true);
        command.env("RINGFLEET_CONFIG", format!("{user}.config")).env("RINGFLEET_CONTEXT", "operator");
        command.env("NO_PROXY", "127.0.0.1");
        command
    }

    /// Runs a command as the team's operator.
    pub async fn ctl(&self, team: usize, args: &str) -> Result<Ended> {
        let mut command = self.command(&self.teams[team].name, args);
        let output = self.cluster.env.timeout(2 * PATIENCE, command.args(["--deadline", "1m"]).output()).await??;
        let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
        Ok(Ended { code: output.status.code().unwrap_or(-1), stdout, stderr })
    }

    /// Runs one that must succeed, and returns its stdout.
    pub async fn must(&self, team: usize, args: &str) -> Result<String> {
        let ended = self.ctl(team, args).await?;
        ensure!(ended.code == 0, "{args}: {ended:?}");
        Ok(ended.stdout)
    }

    /// The JSON values that it prints.
    pub async fn json(&self, team: usize, args: &str) -> Result<Vec<Value>> {
        let printed = self.must(team, args).await?;
        Ok(serde_json::Deserializer::from_str(&printed).into_iter().collect::<Result<_, _>>()?)
    }

    /// Writes `set.yaml`, with a `journal` set that is a group of its own and takes checkpoints only when asked.
    pub fn write_set(&self, set: &str, actor_type: &str, key_type: &str, max_actors: usize) -> Result<()> {
        let recovery = json!({ "group": set, "interval_ms": 3_600_000, "keep": 100 });
        let spec =
            json!({ "durability": "journal", "key_type": key_type, "max_actors": max_actors, "recovery": recovery });
        self.write("set.yaml", manifest(set, actor_type, spec))
    }

    pub async fn apply_set(&mut self, team: usize, set: &'static str) -> Result<()> {
        self.teams[team].sets.insert(set);
        self.must(team, "apply -f set.yaml").await.map(drop)
    }

    pub async fn delete(&mut self, team: usize, set: &str) -> Result<()> {
        if self.teams[team].sets.remove(set) {
            self.must(team, &format!("delete {set}")).await?;
        }
        Ok(())
    }

    async fn found(&mut self, tenant: &'static str, generation: u32) -> Result<()> {
        let (name, mut flag) = (format!("{tenant}{generation}"), String::new());
        if tenant != "default" {
            self.must(ADMIN, &format!("tenant apply {tenant}")).await?;
            flag = format!(" --tenant {tenant}");
        }
        let limited = format!("{name}-limited");
        User::new(&self.cluster, &name, &format!("operator {name}{flag}")).await?;
        User::new(&self.cluster, &limited, &format!("client {limited}{flag} --topics {TOPIC}")).await?;
        self.teams.push(Team { name, tenant, generation, ..Team::default() });
        self.start_sinks(self.teams.len() - 1)
    }

    pub async fn replace_shop(&mut self) -> Result<()> {
        for set in self.teams[SHOP].sets.clone() {
            self.delete(SHOP, set).await?;
        }
        self.delete_topic(SHOP).await?;
        self.must(ADMIN, "tenant delete shop").await?;
        let old = self.teams.remove(SHOP);
        self.abandoned = old.notes.sinks;
        self.found("shop", old.generation + 1).await?;
        self.publish(SHOP).await
    }

    pub async fn kill(&mut self) -> Result<()> {
        let at = self.pick(self.cluster.local.processes().len());
        let name = self.cluster.local.processes()[at].name.clone();
        println!("  kill {name}");
        self.cluster.local.kill(&name).await?;
        self.cluster.local.start_all()?;
        self.cluster.local.wait_ready(self.cluster.env.now() + PATIENCE).await?;
        for (at, team) in self.teams.iter().enumerate() {
            for set in &team.sets {
                let serves = async || Ok(self.ctl(at, &format!("checkpoint create {set}")).await?.code == 0);
                self.cluster.until("the recovery", serves).await?;
            }
        }
        Ok(())
    }
}
