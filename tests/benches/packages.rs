//! Uploaded types on CPU nodes: their speed against linked ones, the time and the gap of a switch, and memory over many switches.
//!
//! `cargo bench -p ringfleet-tests --bench packages [-- speed|switch|memory] [--json]`. `RINGFLEET_UNDER_TEST` names
//! another binary to measure, such as a release's `ringfleet`.

#![allow(clippy::print_stdout, reason = "it is a report")]

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet_actor::{AnyMessage, TypeDescriptor, package, types};
use ringfleet_actors::bank;
use ringfleet_actors::txmon::account as txmon;
use ringfleet_client::Tell;
use ringfleet_client::packages::NewType;
use ringfleet_env::Env;
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::{PATIENCE, TestCluster, with_apps};
use ringfleet_tests::tills::{KEYS, Read, Total};
use ringfleet_tests::uploads::put;
use serde_json::{Value, json};

const ACCOUNTS: u32 = 100_000;

/// Prints a line of the report, as text or with `--json` as an object.
fn report(text: &str, object: &Value) {
    if std::env::args().any(|arg| arg == "--json") { println!("{object}") } else { println!("{text}") }
}

async fn start(env: &Env, nodes: u16) -> Result<TestCluster> {
    let binary = std::env::var("RINGFLEET_UNDER_TEST");
    let binary = binary.as_deref().unwrap_or(env!("CARGO_BIN_EXE_ringfleet-under-test"));
    TestCluster::start(
        env,
        binary,
        with_apps(&["txmon"], |it| (it.coordinators, it.nodes, it.workers) = (nodes, nodes, 1)),
    )
    .await
}

/// One node with a set for each type. An uploaded type gets another name, because the node has it linked in.
async fn node_with(env: &Env, types: &[&'static TypeDescriptor], is_uploaded: bool) -> Result<TestCluster> {
    let cluster = start(env, 1).await?;
    for ty in types {
        let mut package = package::of(ty)?;
        if is_uploaded {
            package.program.name += ".uploaded";
            cluster.client.put_type(NewType::new(&package.program.name, &package.to_bytes()), PATIENCE).await?;
        }
        cluster.apply_set(ty.name, &package.program.name, Keys::Dense { count: ACCOUNTS.into() }, 4, &[]).await?;
    }
    Ok(cluster)
}

/// The CPU time of the node's threads so far, in seconds.
fn cpu_seconds(cluster: &TestCluster) -> Result<f64> {
    let pid = cluster.local.process("n1")?.pid.context("a running node")?;
    let mut nanoseconds = 0;
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let stat = std::fs::read_to_string(thread?.path().join("schedstat"))?;
        nanoseconds += stat.split(' ').next().unwrap_or_default().parse::<u64>()?;
    }
    Ok(nanoseconds as f64 / 1e9)
}

/// Transfers per CPU second of the node.
async fn bank_rate(env: &Env, is_uploaded: bool) -> Result<f64> {
    const CHAINS: u32 = 4096;
    const ROUNDS: u32 = 2000;
    let cluster = node_with(env, &types![bank::Account], is_uploaded).await?;
    let (session, root) = (cluster.session().await?, bank::Account::at(0));
    let handled = async |count: u64| {
        let is_done = async || Ok(cluster.metric("ringfleet_set_handled_total").await? >= count.into());
        cluster.until("the messages to be handled", is_done).await
    };
    session.tell_to(root, &bank::Open { accounts: ACCOUNTS.into() }).await?;
    handled(ACCOUNTS.into()).await?;
    let (began, transfers) = (cpu_seconds(&cluster)?, u64::from(CHAINS * ROUNDS));
    session.tell_to(root, &bank::Start::new(ACCOUNTS, CHAINS, ROUNDS, false)).await?;
    // Each chain has a start and a spawn, and each transfer three messages.
    handled(u64::from(ACCOUNTS + 2 * CHAINS) + 3 * transfers).await?;
    let seconds = cpu_seconds(&cluster)? - began;
    session.tell_to(root, &bank::Audit { accounts: ACCOUNTS.into() }).await?;
    let is_whole = async || {
        let totals: bank::Totals = session.ask_of(root, &bank::TotalsAsked {}, PATIENCE).await?;
        Ok((totals.transfers, totals.balance) == (transfers, i64::from(ACCOUNTS) * bank::OPENING_BALANCE))
    };
    cluster.until("an audit with every transfer and every cent", is_whole).await?;
    cluster.stop().await.map(|()| transfers as f64 / seconds)
}

/// Purchases from a client, per CPU second of the node.
async fn txmon_rate(env: &Env, is_uploaded: bool) -> Result<f64> {
    const DAYS: u32 = 100;
    let cluster = node_with(env, &types![txmon::Account], is_uploaded).await?;
    let session = cluster.session().await?;
    let (set, began) = (session.set("txmon.account").await?, cpu_seconds(&cluster)?);
    for seq in 1..=DAYS {
        let posted = |key: u32| {
            let (time_ms, to) = (u64::from(seq) * 86_400_000, (key * 7919 + seq) % ACCOUNTS);
            txmon::Posted { time_ms, to, cents: 250, seq, kind: txmon::Posted::PURCHASE }
        };
        let day = Vec::from_iter((0..ACCOUNTS).map(posted));
        let tell = |(key, posted)| Tell {
            set,
            key,
            kind: txmon::Posted::DESCRIPTOR.kind,
            payload: bytemuck::bytes_of(posted),
        };
        session.tell_many(&Vec::from_iter((0..).zip(&day).map(tell))).await?;
    }
    session.flush().await?;
    let (seconds, sent) = (cpu_seconds(&cluster)? - began, ACCOUNTS * DAYS);
    let is_done = async || Ok(cluster.metric("ringfleet_set_handled_total").await? == i128::from(2 * sent));
    cluster.until("each purchase and its credit", is_done).await?;
    cluster.stop().await.map(|()| f64::from(sent) / seconds)
}

async fn speed(env: &Env) -> Result<()> {
    for _ in 0..3 {
        let bank = ("bank", bank_rate(env, true).await?, bank_rate(env, false).await?);
        let txmon = ("txmon", txmon_rate(env, true).await?, txmon_rate(env, false).await?);
        for (name, uploaded, linked) in [bank, txmon] {
            let text = format!("{name}: uploaded {uploaded:.0}/s, linked {linked:.0}/s, {:.2}x", uploaded / linked);
            report(&text, &json!({"row": name, "uploaded": uploaded, "linked": linked}));
        }
    }
    Ok(())
}

async fn tills(env: &Env, nodes: u16) -> Result<TestCluster> {
    let cluster = start(env, nodes).await?;
    put(&cluster.client, 1).await?;
    cluster.apply("till", Keys::Dense { count: KEYS }, 12).await.map(|()| cluster)
}

/// One client asks one key after another, on three nodes.
async fn switch(env: &Env) -> Result<()> {
    let cluster = tills(env, 3).await?;
    let session = cluster.session().await?;
    let set = session.set("till").await?;
    let (mut firsts, mut gaps, mut quiet_gaps) = (Vec::new(), Vec::new(), Vec::new());
    // Returns when `version` first answered, and the longest gap.
    let ask_until = async |version: u64, is_done: &dyn Fn() -> bool| {
        let (mut last, mut first, mut gap, mut key) = (env.now(), None, Duration::ZERO, 0);
        while !is_done() || first.is_none() {
            let reply = session.ask(set, key % KEYS, Read::DESCRIPTOR.kind, &[], PATIENCE).await?;
            (gap, last, key) = (gap.max(env.now() - last), env.now(), key + 1);
            first = first.or((reply.message::<Total>().context("a total")?.version == version).then_some(last));
        }
        anyhow::Ok((first.unwrap_or(last), gap))
    };
    ask_until(1, &|| true).await?;
    for version in [2_u8, 1].into_iter().cycle().take(20) {
        let (began, is_put) = (env.now(), Cell::new(false));
        let putting = async {
            put(&cluster.client, version.into()).await?;
            is_put.set(true);
            Ok(env.now() - began)
        };
        let is_done = || is_put.get();
        let (took, (first, gap)) = tokio::try_join!(putting, ask_until(version.into(), &is_done))?;
        let end = env.now() + took;
        quiet_gaps.push(ask_until(version.into(), &|| env.now() >= end).await?.1);
        firsts.push(first - began);
        gaps.push(gap);
    }
    for (what, mut times) in
        [("put to first new answer", firsts), ("longest gap", gaps), ("without a switch", quiet_gaps)]
    {
        times.sort();
        let [median, worst] = [times.len() / 2, times.len() - 1].map(|at| times[at].as_secs_f64() * 1e3);
        let text = format!("{what}: median {median:.1} ms, worst {worst:.1} ms");
        report(&text, &json!({"row": what, "median_ms": median, "worst_ms": worst}));
    }
    cluster.stop().await
}

async fn memory(env: &Env) -> Result<()> {
    let cluster = tills(env, 1).await?;
    for count in 1..=1000_u32 {
        ensure!(put(&cluster.client, 1 + count as usize % 2).await? == count + 1);
        if count == 10 || count.is_multiple_of(250) {
            let pid = cluster.local.process("n1")?.pid.context("a running node")?;
            let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
            let resident = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).context("its memory")?;
            let text = format!("after {count} deployments the node has {}", resident.trim());
            report(&text, &json!({"row": "memory", "deployments": count, "resident": resident.trim()}));
        }
    }
    cluster.stop().await
}

fn main() -> Result<()> {
    let parts = Vec::from_iter(std::env::args().skip(1).filter(|arg| !arg.starts_with('-')));
    // `cargo test --benches` does not pass it.
    if std::env::args().all(|arg| arg != "--bench") {
        return Ok(());
    }
    let is_wanted = |part: &str| parts.is_empty() || parts.iter().any(|it| it == part);
    Env::run_tokio(2, async |env| {
        if is_wanted("speed") {
            speed(&env).await?;
        }
        if is_wanted("switch") {
            switch(&env).await?;
        }
        if is_wanted("memory") { memory(&env).await } else { Ok(()) }
    })?
}
