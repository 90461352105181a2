//! The Kafka source against a bare consumer that parses the same records, and its peak memory at ten times the backlog.
//!
//! `cargo test --release -p ringfleet-tests --features pipeline --test bench-kafka [-- [RECORDS] [--json]]`

#![allow(dead_code, clippy::unwrap_used, clippy::expect_used, reason = "it shares the modules of the tests")]

mod broker;
mod rig;

use anyhow::{Context as _, Result, ensure};
use rdkafka::consumer::Consumer;
use rdkafka::{Message, Offset};
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;

use crate::broker::{Broker, list};
use crate::rig::{Rig, manifest, run, source};

/// The smaller backlog must fill the connector's queues, or its memory says nothing.
const RECORDS_DEFAULT: u64 = 500_000;
const ACCOUNTS: u64 = 10_000;
/// The mock keeps 5 MiB of each, which is about 150,000 of these records.
const PARTITIONS: i32 = 64;
/// The connector's own tuning.
const TUNING: [(&str, &str); 4] = [
    ("queued.max.messages.kbytes", "16384"),
    ("fetch.max.bytes", "4194304"),
    ("fetch.queue.backoff.ms", "10"),
    ("fetch.wait.max.ms", "100"),
];

#[derive(serde::Deserialize)]
struct Payment {
    account: u64,
    amount: i64,
}

#[derive(serde::Serialize)]
struct Row {
    records: u64,
    bare_per_second: f64,
    per_second: f64,
    peak_kib: u64,
}

/// Records per second, from the first to the last, parsed straight into a struct.
fn bare(env: &Env, broker: &Broker, topic: &str, records: u64) -> Result<f64> {
    let consumer = broker.consumer("bare", &TUNING)?;
    consumer.assign(&list(topic, PARTITIONS, Offset::Beginning)?)?;
    let (mut totals, mut started) = (vec![0; ACCOUNTS as usize], None);
    for _ in 0..records {
        let record = consumer.poll(PATIENCE).context("the broker has dropped records; give fewer")??;
        started.get_or_insert_with(|| env.now());
        let payment: Payment = serde_json::from_slice(record.payload().context("a value")?)?;
        totals[payment.account as usize] += payment.amount;
    }
    let seconds = (env.now() - started.context("no records")?).as_secs_f64();
    ensure!(totals.iter().sum::<i64>() == (0..records).map(amount).sum::<i64>());
    Ok(records as f64 / seconds)
}

/// Records per second, from the first until actors have handled the last, and the peak resident KiB.
async fn connector(env: &Env, broker: &Broker, topic: &str, records: u64) -> Result<(f64, u64)> {
    let set = manifest("ActorSet", "counter", "type: counter, shards: 16, durability: snapshot");
    let rig = Rig::start(env, &set, |config| config.workers = 2).await?;
    let fields = format!("kafka: {}, set: counter, message: Add, key: {{field: account}}", broker.spec(topic));
    let process = rig.connect(&source("in", &fields))?;
    let first = process.until("in", |it| it["delivered"] != 0).await?["delivered"].as_u64().context("a count")?;
    let (started, mut delivered) = (env.now(), first);
    while delivered < records {
        delivered =
            process.until("in", |it| it["delivered"] != delivered).await?["delivered"].as_u64().context("a count")?;
        env.sleep(PATIENCE / 6000).await;
    }
    let (keys, expected) = (Vec::from_iter(0..ACCOUNTS), ((0..records).map(amount).sum(), records));
    rig.cluster.until("every record to count once", async || Ok(rig.counted(&keys).await? == expected)).await?;
    let rate = (records - first) as f64 / (env.now() - started).as_secs_f64();
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.child.id()))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
    Ok((rate, peak.context("the peak memory")?))
}

fn amount(number: u64) -> i64 {
    (number * 7919 % 50_000) as i64
}

fn print_table(rows: &[Row]) {
    println!("{:>10} {:>12} {:>12} {:>6} {:>9}", "RECORDS", "BARE/S", "SOURCE/S", "RATIO", "PEAK MIB");
    for &Row { records, bare_per_second: bare, per_second: rate, peak_kib } in rows {
        println!("{records:>10} {bare:>12.0} {rate:>12.0} {:>6.2} {:>9}", rate / bare, peak_kib / 1024);
    }
    println!("peak memory at ten times the backlog: {:.2}x", rows[1].peak_kib as f64 / rows[0].peak_kib as f64);
}

fn main() {
    run(async |env| {
        let (json, counts): (Vec<_>, Vec<_>) = std::env::args().skip(1).partition(|word| word == "--json");
        let small = counts.first().map_or(Ok(RECORDS_DEFAULT), |text| text.parse()).context("RECORDS")?;
        let (broker, mut rows) = (Broker::start(&env)?, Vec::new());
        for records in [small, 10 * small] {
            let topic = broker.topic("payments", PARTITIONS).await?;
            for number in 0..records {
                let (account, amount, time_ms) = (number % ACCOUNTS, amount(number), 1_767_225_600_000 + number);
                let value =
                    format!(r#"{{"account":{account},"amount":{amount},"currency":"EUR","time_ms":{time_ms}}}"#);
                broker.send(&topic, account as i32 % PARTITIONS, &account.to_string(), Some(value.as_bytes()))?;
            }
            broker.flush()?;
            let bare_per_second = bare(&env, &broker, &topic, records)?;
            let (per_second, peak_kib) = connector(&env, &broker, &topic, records).await?;
            rows.push(Row { records, bare_per_second, per_second, peak_kib });
        }
        if json.is_empty() {
            print_table(&rows);
        } else {
            println!("{}", serde_json::to_string(&rows)?);
        }
        Ok(())
    });
}
