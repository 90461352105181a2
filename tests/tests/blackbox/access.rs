//! Revocations, rate limits and the audit log, as an operator uses them.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::Kind;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_client::{Client, ClientConfig, Session};
use ringfleet_link::{Identity, Role};
use ringfleet_proto::control::{AdminVerb, Keys};
use ringfleet_tests::cluster::{PATIENCE, TestCluster, short_lease};
use serde_json::{Value, json};

use crate::operations::{ctl, smallest};
use crate::support::{BINARY, run};

/// The output of a command that must end with this exit code and say these words.
pub async fn says(cluster: &TestCluster, args: &str, code: i32, words: &str) -> Result<String> {
    let (ended, said) = ctl(cluster, args).await?;
    ensure!(ended == code && said.contains(words), "{args}: not {code} `{words}`, but {ended}: {said}");
    Ok(said)
}

async fn entries(cluster: &TestCluster, flags: &str) -> Result<Vec<Value>> {
    let text = says(cluster, format!("audit export --log error {flags}").trim(), 0, "").await?;
    text.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// Waits until the log of refusals has an entry whose fields begin with these values.
pub async fn until_denied(cluster: &TestCluster, fields: &[(&str, &str)]) -> Result<()> {
    let fits = |entry: &Value| fields.iter().all(|(name, start)| entry[*name].as_str().unwrap().starts_with(start));
    cluster.until(&format!("{fields:?}"), async || Ok(entries(cluster, "--refusals").await?.iter().any(fits))).await
}

/// A client with a new certificate, which is saved in `folder`.
async fn client(cluster: &TestCluster, name: &str, folder: &str) -> Result<Client> {
    says(cluster, &format!("ca issue client {name} --identity {folder}"), 0, "").await?;
    let identity = Identity::load(&*cluster.env.disk(), &cluster.local.folder().join(folder))?;
    let coordinators = cluster.local.context(Role::Client).cluster.coordinators;
    Ok(Client::new(&cluster.env, ClientConfig::new(coordinators, identity))?)
}

async fn read(session: &Session) -> Result<Count> {
    Ok(session.ask_of(Counter::at(1), &Read {}, PATIENCE).await?)
}

async fn until_ended(cluster: &TestCluster, session: &Session) -> Result<()> {
    let has_ended = async || {
        let _: Result<Count, _> = session.ask_of(Counter::at(1), &Read {}, Duration::from_millis(200)).await;
        Ok(session.has_ended())
    };
    cluster.until("the session to end", has_ended).await
}

#[test]
fn a_revoked_certificate_loses_its_sessions_and_no_other_does() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, |config| {
            smallest(config);
            short_lease(config);
        })
        .await?;
        cluster.apply("counter", Keys::Hashed, 1).await?;
        let (lost, renewed) = (client(&cluster, "app", "lost").await?, client(&cluster, "app", "renewed").await?);
        let (old, new) = (lost.session(PATIENCE).await?, renewed.session(PATIENCE).await?);
        read(&old).await.and(read(&new).await)?;

        says(&cluster, "credential revoke --certificate lost/tls.crt --reason stolen", 0, "is revoked").await?;
        until_ended(&cluster, &old).await?;
        let error = lost.session(PATIENCE).await.err().context("a session was opened")?.to_string();
        ensure!(error.contains("the certificate of client `app` is revoked"), "{error}");
        read(&new).await?;
        for via in ["node/n1", "coordinator/c1"] {
            until_denied(&cluster, &[("who", "client/app"), ("via", via), ("reason", "the certificate")]).await?;
        }

        says(&cluster, "credential revoke client/app", 0, "client/app is revoked").await?;
        until_ended(&cluster, &new).await?;
        says(&cluster, "credential list --context viewer", 0, "stolen").await?;
        says(&cluster, "credential reinstate client/app", 0, "is reinstated").await?;
        let works = async || Ok(read(&renewed.session(PATIENCE).await?).await.is_ok());
        cluster.until("the node to admit the certificate again", works).await?;
        ensure!(lost.session(PATIENCE).await.is_err(), "the key stays revoked");

        for (args, code, words) in [
            ("credential revoke client/app --context viewer", 3, "may not change credentials"),
            ("credential revoke --certificate operator/tls.crt", 3, "the certificate in use"),
            ("credential revoke --certificate lost/tls.key", 2, "no PEM certificate"),
            ("credential revoke app", 2, "ROLE/NAME"),
        ] {
            says(&cluster, args, code, words).await?;
        }

        says(&cluster, "credential revoke node/n1", 0, "is revoked").await?;
        let is_lost = async || Ok(cluster.client.directory(PATIENCE).await?.members.is_empty());
        cluster.until("the revoked node to lose its lease", is_lost).await
    });
}

#[test]
fn a_client_beyond_its_rate_waits_and_loses_nothing() {
    const RATE: i128 = 100;
    const TELLS: u64 = 30_000;
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply("counter", Keys::Hashed, 1).await?;
        let (slow, free) = (client(&cluster, "slow", "slow").await?.session(PATIENCE).await?, cluster.session().await?);
        says(&cluster, &format!("credential limit client/slow --messages-per-second {RATE}"), 0, "limited to").await?;
        let is_limited = async || Ok(cluster.metric("ringfleet_credential_rate_limit").await? == RATE);
        cluster.until("the node to have the limit", is_limited).await?;

        for _ in 0..TELLS {
            slow.tell_to(Counter::at(1), &Add { amount: 1 }).await?;
        }
        for _ in 0..TELLS {
            free.tell_to(Counter::at(1), &Add { amount: 0 }).await?;
        }
        env.timeout(PATIENCE, free.flush()).await??;
        // At its rate the slow client needs longer than any wait of this test.
        let (passed, counted) =
            (read(&free).await?.total, cluster.metric("ringfleet_credential_messages_total").await?);
        ensure!(passed < TELLS as i64 / 2 && counted >= i128::from(passed), "{passed} passed, {counted} were counted");

        says(&cluster, "credential limit client/slow --none", 0, "not limited").await?;
        env.timeout(PATIENCE, slow.flush()).await??;
        let count = read(&free).await?;
        ensure!((count.total, count.adds) == (TELLS as i64, 2 * TELLS), "{count:?}");
        cluster.stop().await
    });
}

#[test]
fn the_audit_log_outlasts_its_leader_and_shows_any_tampering() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, |config| config.nodes = 1).await?;
        cluster.apply("counter", Keys::Hashed, 1).await?;
        cluster.apply("counter", Keys::Hashed, 1).await?;
        says(&cluster, "cordon n1", 0, "").await?;
        ensure!(cluster.client.call(AdminVerb::Delete { set: "nothing".into() }, PATIENCE).await.is_err());
        says(&cluster, "restart failed counter", 0, "").await?;
        says(&cluster, "audit export --context client", 3, "may not read the audit log").await?;

        // Followers refuse by role too, and pass that on to the leader.
        let identity = Identity::load(&*env.disk(), &cluster.local.folder().join("viewer"))?;
        for name in cluster.names(Kind::Coordinator) {
            let addrs = vec![cluster.local.process(&name)?.advertise.to_string()];
            let viewer = Client::new(&env, ClientConfig::new(addrs, identity.clone()))?;
            ensure!(viewer.call(AdminVerb::Delete { set: "counter".into() }, PATIENCE).await.is_err());
        }
        for name in cluster.names(Kind::Coordinator) {
            let via = format!("coordinator/{name}");
            let fields = [("who", "viewer/"), ("action", "delete_set"), ("target", "counter"), ("via", via.as_str())];
            until_denied(&cluster, &fields).await?;
        }

        let (before, leader) = (entries(&cluster, "").await?, cluster.leader().await?);
        cluster.local.kill(&leader).await?;
        cluster.client.call(AdminVerb::RemoveCoordinator { name: leader.clone() }, PATIENCE).await?;
        let all = entries(&cluster, "").await?;
        let brief = |entry: &Value| ["action", "target", "outcome"].map(|name| entry[name].as_str().unwrap()).join(" ");
        let mut briefs: Vec<String> = all.iter().map(brief).collect();
        // Each try of a change of the Raft group has its own entries.
        briefs.dedup();
        let (started, done) =
            (format!("remove_coordinator {leader} started"), format!("remove_coordinator {leader} done"));
        let expected = [
            "apply_set counter done",
            "cordon n1 done",
            "delete_set nothing refused",
            "restart_failed counter started",
        ];
        ensure!(before.iter().map(brief).eq(expected), "{before:?}");
        ensure!(all.starts_with(&before) && briefs[4] == started && briefs.contains(&done), "{briefs:?}");
        ensure!(all[0]["who"].as_str().is_some_and(|who| who.starts_with("operator/")), "{}", all[0]);
        ensure!(all[0]["detail"].as_str().is_some_and(|detail| detail.contains(r#""shards":1"#)), "{}", all[0]);
        says(&cluster, "audit list --limit 1", 0, "remove_coordinator").await?;
        says(&cluster, "audit verify --refusals", 0, "intact").await?;
        let later = says(&cluster, "audit export --after 4 --log error", 0, "").await?;
        fs::write(cluster.local.folder().join("later.jsonl"), later)?;

        let verify = async |entries: &[Value], more: &str, code: i32, words: &str| {
            let text: String = entries.iter().map(|entry| format!("{entry}\r\n")).collect();
            fs::write(cluster.local.folder().join("audit.jsonl"), text)?;
            says(&cluster, format!("audit verify audit.jsonl {more}").trim(), code, words).await
        };
        verify(&all, "", 0, &format!("entries 1 to {} are intact", all.len())).await?;
        verify(&before, "later.jsonl", 0, "intact").await?;
        verify(&before, "--through 4", 0, "entries 1 to 4 are intact").await?;
        verify(&all[1..], "--from 2", 0, "intact").await?;
        verify(&before, "", 1, "missing at the end").await?;
        verify(&[], "", 1, "missing at the end").await?;
        verify(&all[1..], "", 1, "line 1: entry 1 is missing").await?;
        verify(&[&all[..2], &all[3..]].concat(), "", 1, "line 3: entry 3 is missing").await?;
        verify(&[&all[..2], &all[1..]].concat(), "", 1, "line 3: entry 2 is repeated").await?;
        for (name, value) in all[1].as_object().context("an object")? {
            let mut edited = all.clone();
            edited[1][name] = value.as_u64().map_or_else(|| json!(format!("{value}0")), |number| json!(number ^ 4));
            verify(&edited, "", 1, "line 2: ").await.with_context(|| format!("the field {name}"))?;
        }
        verify(&[forged(&all[0])?], "--through 1", 1, "another hash in the cluster").await?;
        verify(&[&[forged(&all[0])?][..], &all[1..]].concat(), "", 1, "entry 2 does not follow entry 1").await?;
        Ok(())
    });
}

/// The first entry under another name, with a hash that fits.
fn forged(entry: &Value) -> Result<Value> {
    use ringfleet_proto::control::audit::{AuditEvent, AuditLog, Link, hex};
    let mut entry = entry.clone();
    entry["who"] = json!("operator/somebody");
    let event: AuditEvent = serde_json::from_value(entry.clone())?;
    entry["hash"] = json!(hex(&event.chained(AuditLog::Changes, Link::default()).link.hash));
    Ok(entry)
}
