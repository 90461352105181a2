//! A set that publishes memos to a durable topic, and the sinks and the gateway around it.

use std::fs;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ringfleet_tests::cluster::PATIENCE;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;

use super::readers::{Lake, Memo, Reader, Seen, check};
use super::site::{ADMIN, Site};
use crate::gateway::{http_client, note};

pub const SET: &str = "notes";
pub const TOPIC: &str = "test.notebook";

/// What a restore brings back.
#[derive(Clone, Default)]
struct Contents {
    /// The serial numbers of the topic's memos, in order. At an audit both sinks must have these. They may have missed those of a
    /// deleted topic.
    memos: Vec<usize>,
    has_text_keys: bool,
}

#[derive(Default)]
pub struct Notes {
    now: Contents,
    has_topic: bool,
    checkpoints: Vec<(String, Contents)>,
    is_limited: bool,
    pub sinks: Option<Child>,
    /// With its URL. It runs for as long as its tenant exists.
    gateway: Option<(Child, String)>,
}

fn document(kind: &str, name: &str, spec: &Value) -> String {
    json!({ "apiVersion": "ringfleet.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec })
        .to_string()
}

impl Site {
    /// Declares what is missing, and enters the next few memos into the model.
    async fn next_memos(&mut self, team: usize) -> Result<Vec<usize>> {
        let has_text_keys = self.teams[team].notes.now.has_text_keys;
        if !std::mem::replace(&mut self.teams[team].notes.has_topic, true) {
            self.write("topic.yaml", document("Topic", TOPIC, &json!({ "group": SET })))?;
            self.must(team, "apply -f topic.yaml").await?;
        }
        if !self.teams[team].sets.contains(SET) {
            self.write_set(SET, TOPIC, if has_text_keys { "text" } else { "number" }, 10)?;
            self.apply_set(team, SET).await?;
        }
        let serials = Vec::from_iter((self.memos.len()..).take(1 + self.pick(5)));
        println!("  memos {serials:?}");
        let team = &mut self.teams[team];
        self.memos.extend(serials.iter().map(|_| Memo { team: team.name.clone(), has_text_keys }));
        team.notes.now.memos.extend(&serials);
        Ok(serials)
    }

    pub async fn publish(&mut self, team: usize) -> Result<()> {
        let line = |serial| {
            let mut memo = note(serial as u64);
            memo["key"] = 7.into();
            format!("{memo}\n")
        };
        let lines = String::from_iter(self.next_memos(team).await?.into_iter().map(line));
        self.write("memos.jsonl", lines)?;
        self.must(team, "load notes Memo memos.jsonl").await.map(drop)
    }

    /// Its key set spells the modulus with a zero byte in front, as some providers do.
    async fn start_gateway(&self, team: usize) -> Result<(Child, String)> {
        let mut key: Value = serde_json::from_str(include_str!("../../../../fixtures/oidc/key.json"))?;
        let modulus = BASE64_URL_SAFE_NO_PAD.decode(key["n"].as_str().context("a modulus")?)?;
        key["n"] = BASE64_URL_SAFE_NO_PAD.encode([vec![0], modulus].concat()).into();
        let keys = format!("{}-keys.json", self.teams[team].name);
        self.write(&keys, json!({ "keys": [key] }))?;
        let (team, mut rule) = (&self.teams[team], json!({ "value": "admins", "role": "client" }));
        if team.generation > 1 {
            (rule["tenant"], rule["tenant_generation"]) = (team.tenant.into(), team.generation.into());
        }
        let settings = json!({
            "issuer": "https://id.example.com", "audience": "ringfleet", "keys": keys, "claim": "groups", "rules": [rule]
        });
        self.write(&format!("{}-oidc.yaml", team.name), settings)?;
        let args = format!("gateway --listen 127.0.0.1:0 --deadline 1m --oidc {}-oidc.yaml", team.name);
        let mut process =
            self.command(&team.name, &args).stdout(Stdio::piped()).stderr(self.log(&team.name)?).spawn()?;
        let mut lines = BufReader::new(process.stdout.take().context("stdout")?).lines();
        let line = self.cluster.env.timeout(PATIENCE, lines.next_line()).await??.context("the gateway ended")?;
        Ok((process, line.strip_prefix("listening on ").context("no URL")?.to_owned()))
    }

    /// Repeats a request that says it has executed nothing. If that was untrue, the audit finds memos twice.
    pub async fn publish_by_gateway(&mut self, team: usize) -> Result<()> {
        let gateway = match self.teams[team].notes.gateway.take() {
            Some(gateway) => gateway,
            None => self.start_gateway(team).await?,
        };
        let url = format!("{}/v1/sets/notes/tell/Memo", self.teams[team].notes.gateway.insert(gateway).1);
        let item = |serial| json!({ "key": 7, "fields": note(serial as u64) });
        let batch = Vec::from_iter(self.next_memos(team).await?.into_iter().map(item));
        let http = http_client(rustls::RootCertStore::empty(), None)?;
        let is_taken = async || {
            let request = http.post(&url).header("content-type", "application/json").body(json!(batch).to_string());
            let token = include_str!("../../../../fixtures/oidc/token.txt").trim();
            let response = request.bearer_auth(token).send().await?;
            let (status, body) = (response.status(), serde_json::from_str::<Value>(&response.text().await?)?);
            println!("  gateway: {status} {body}");
            let may_repeat = body["error"]["executed"] == "no" && status != 401;
            ensure!(may_repeat || body["handled"] == batch.len(), "the gateway answers {status}: {body}");
            Ok(!may_repeat)
        };
        self.cluster.until("the gateway", is_taken).await
    }

    pub async fn change_schema(&mut self, team: usize) -> Result<()> {
        self.delete(team, SET).await?;
        self.teams[team].notes.now.has_text_keys ^= true;
        self.publish(team).await
    }

    pub async fn delete_topic(&mut self, team: usize) -> Result<()> {
        self.teams[team].notes.now.memos.clear();
        if std::mem::take(&mut self.teams[team].notes.has_topic) {
            self.must(team, &format!("topic delete {TOPIC}")).await?;
        }
        Ok(())
    }

    async fn checkpoint(&mut self, team: usize) -> Result<()> {
        let created = self.json(team, "checkpoint create notes -o json").await?.pop().context("a checkpoint")?;
        let notes = &mut self.teams[team].notes;
        notes.checkpoints.push((created[0]["checkpoint"].as_str().context("a name")?.to_owned(), notes.now.clone()));
        Ok(())
    }

    pub async fn restore(&mut self, team: usize) -> Result<()> {
        self.checkpoint(team).await?;
        self.publish(team).await?;
        let at = self.pick(self.teams[team].notes.checkpoints.len());
        let (checkpoint, contents) = self.teams[team].notes.checkpoints[at].clone();
        self.delete(team, SET).await?;
        self.delete_topic(team).await?;
        let store = self.store.path().display();
        self.must(ADMIN, &format!("checkpoint restore {checkpoint} --store {store} --no-journal")).await?;
        let restored = &mut self.teams[team];
        (restored.notes.now, restored.notes.has_topic) = (contents, true);
        restored.sets.insert(SET);
        self.publish(team).await
    }

    fn log(&self, team: &str) -> Result<fs::File> {
        Ok(fs::OpenOptions::new().create(true).append(true).open(self.folder().join(format!("{team}.log")))?)
    }

    /// Every team has the same two names, and the same store.
    pub fn start_sinks(&mut self, team: usize) -> Result<()> {
        let (name, is_limited) = (&self.teams[team].name, self.teams[team].notes.is_limited);
        let sink = |name, to| document("Connector", name, &json!({ "sink": { "topic": TOPIC, "to": to } }));
        let archive = sink("archive", json!({ "parquet": { "interval": "50ms" } }));
        let pager = sink("pager", json!({ "webhook": { "url": self.webhook.url(name), "batch_max": 3 } }));
        self.write(&format!("{name}-sinks.yaml"), format!("{archive}\n---\n{pager}"))?;
        let user = if is_limited { format!("{name}-limited") } else { name.clone() };
        let mut command = self.command(&user, &format!("connector run --store lake -f {name}-sinks.yaml"));
        let sinks = command.stdout(Stdio::null()).stderr(self.log(name)?).spawn()?;
        self.teams[team].notes.sinks = Some(sinks);
        Ok(())
    }

    pub async fn kill_sinks(&mut self, team: usize) -> Result<()> {
        if let Some(mut sinks) = self.teams[team].notes.sinks.take() {
            println!("  kill the sinks of {}", self.teams[team].name);
            ensure!(sinks.try_wait()?.is_none(), "they had ended");
            sinks.kill().await?;
        }
        Ok(())
    }

    pub async fn change_certificate(&mut self, team: usize) -> Result<()> {
        self.kill_sinks(team).await?;
        self.teams[team].notes.is_limited ^= true;
        self.start_sinks(team)
    }

    pub async fn audit_notes(&mut self, team: usize) -> Result<()> {
        if !self.teams[team].notes.has_topic {
            return Ok(());
        }
        // A deleted set has taken its final checkpoint.
        if self.teams[team].sets.contains(SET) {
            self.checkpoint(team).await?;
        }
        if self.teams[team].notes.sinks.is_none() {
            self.start_sinks(team)?;
        }
        let (name, expected) = (self.teams[team].name.clone(), self.teams[team].notes.now.memos.clone());
        let events = self.json(team, &format!("subscribe {TOPIC} --from earliest --to-end -o json")).await?;
        let read = Vec::from_iter(events.iter().map(|event| Seen::of(Reader::Subscriber, &name, event)));
        let serials = Vec::from_iter(read.iter().filter_map(|seen| seen.serial));
        ensure!(serials == expected, "the topic of {name} has the memos {serials:?}, not {expected:?}");

        let (mut lake, mut missing) = (Lake::new(self.folder().join("lake/sinks")), Vec::new());
        let sinks = self.teams[team].notes.sinks.as_mut().context("the sinks")?;
        let has_all = async || {
            if let Some(status) = sinks.try_wait()? {
                bail!("the sinks have ended: {status}");
            }
            let (posted, archived) = (self.webhook.seen(), lake.seen()?);
            check(&self.memos, posted.iter().chain(archived).chain(&read))?;
            let lacks = |seen: &[Seen], serial| seen.iter().all(|seen| seen.serial != Some(serial));
            let lacking =
                |seen: &[Seen]| Vec::from_iter(expected.iter().copied().filter(|serial| lacks(seen, *serial)));
            missing = vec![("the webhook", lacking(&posted)), ("the files", lacking(archived))];
            Ok(missing.iter().all(|(_, serials)| serials.is_empty()))
        };
        self.cluster.until("the sinks", has_all).await.with_context(|| format!("{name}; not arrived yet: {missing:?}"))
    }
}
