//! Faults that operators meet, and the metrics that they watch.

use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Host, LocalConfig, Signal};
use ringfleet::metrics::Metrics;
use ringfleet_env::OsDisk;
use ringfleet_link::{ClusterCa, Role, Validity};
use ringfleet_tests::actors::{RELAY, SINK};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};

use super::support::{BINARY, Streams, run};

pub fn smallest(config: &mut LocalConfig) {
    (config.coordinators, config.nodes) = (1, 1);
}

/// `ringfleet ARGS` as the cluster's operator, in the cluster's folder.
pub fn command(cluster: &TestCluster, args: &str) -> Result<Command> {
    let mut command = Command::new(BINARY);
    command.args(args.split(' ')).current_dir(cluster.local.folder()).stdin(Stdio::null());
    command
        .env("RINGFLEET_CONFIG", cluster.write_contexts(cluster.local.folder())?)
        .env("RINGFLEET_CONTEXT", "operator");
    Ok(command)
}

/// The exit code, and stdout followed by stderr.
pub async fn ctl(cluster: &TestCluster, args: &str) -> Result<(i32, String)> {
    let mut command = command(cluster, args)?;
    let output = cluster.env.timeout(PATIENCE, cluster.env.run_blocking(move || command.output())).await??;
    Ok((output.status.code().context("killed")?, String::from_utf8([output.stdout, output.stderr].concat())?))
}

async fn page(cluster: &TestCluster, process: &str, path: &str) -> Result<String> {
    let addr = cluster.local.process(process)?.http.to_string();
    Ok(ringfleet::http::get(&cluster.env, &addr, path, PATIENCE).await?)
}

async fn metric(cluster: &TestCluster, process: &str, name: &str, labels: &[(&str, &str)]) -> Result<f64> {
    let page = Metrics::parse(&page(cluster, process, "/metrics").await?);
    ensure!(page.has(name), "{process} has no {name}");
    let matching = page.named(name).filter(|sample| labels.iter().all(|(key, value)| sample.label(key) == Some(value)));
    Ok(matching.map(|sample| sample.value).sum())
}

#[test]
fn metrics_count_the_messages_of_each_set_and_time_them() {
    run(async |env| -> Result<()> {
        let started = env.now();
        let cluster = TestCluster::start(&env, BINARY, |config| {
            smallest(config);
            config.node_args = vec!["--metrics-detail=device".to_owned()];
        })
        .await?;
        let mut streams = Streams::prepare(&cluster, 16).await?;
        streams.send(20).await?;
        let began = env.now();
        for key in 0..10 {
            streams.at(RELAY, key).await?;
            // Below the rate at which asks are sampled.
            env.sleep(Duration::from_millis(1)).await;
        }
        let asking = (env.now() - began).as_secs_f64();
        cluster.conserved().await?;
        for (name, labels, expected) in [
            ("ringfleet_set_received_total", &[("set", RELAY), ("from", "client")][..], 330.0),
            ("ringfleet_set_received_total", &[("set", SINK), ("from", "client")], 0.0),
            ("ringfleet_set_handled_total", &[("set", RELAY)], 330.0),
            ("ringfleet_set_handled_total", &[("set", SINK)], 320.0),
            ("ringfleet_ask_duration_seconds_count", &[("set", RELAY)], 10.0),
            ("ringfleet_ask_duration_seconds_bucket", &[("le", "10")], 10.0),
            ("ringfleet_queue_delay_seconds_count", &[("device", "0")], 330.0),
            ("ringfleet_queue_depth_messages", &[], 0.0),
            ("ringfleet_messages_handled_total", &[("device", "0"), ("worker", "")], 650.0),
            ("ringfleet_device_workers", &[], 2.0),
            ("ringfleet_node_ready", &[], 1.0),
        ] {
            let found = metric(&cluster, "n1", name, labels).await?;
            ensure!(found == expected, "{name} {labels:?} is {found}, not {expected}");
        }
        let timed = metric(&cluster, "n1", "ringfleet_ask_duration_seconds_sum", &[]).await?;
        ensure!(timed > 0.0 && timed < asking, "{timed} s of {asking} s");
        let busy = metric(&cluster, "n1", "ringfleet_agent_loop_busy_seconds_total", &[]).await?;
        let running = (env.now() - started).as_secs_f64();
        ensure!(busy > 0.0 && busy < running, "{busy} s of {running} s");
        ensure!(page(&cluster, "n1", "/metrics?detail=worker").await?.contains("worker=\"1\""));
        ensure!(page(&cluster, "n1", "/metrics?detail=x").await.is_err_and(|error| error.to_string().contains("400")));
        ensure!(metric(&cluster, "c1", "ringfleet_coordinator_commit_duration_seconds_count", &[]).await? >= 4.0);
        cluster.stop().await
    });
}

#[test]
fn sighup_ends_no_coordinator_node_or_device() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            smallest(config);
            config.devices = vec!["process:cpu:1".to_owned()];
        })
        .await?;
        let mut streams = Streams::prepare(&cluster, 4).await?;
        streams.send(5).await?;
        let devices = cluster.device_processes("n1")?;
        rustix::process::kill_process(rustix::process::Pid::from_raw(devices[0]).context("a pid")?, Signal::HUP)?;
        for name in ["c1", "n1"] {
            cluster.local.signal(name, Signal::HUP)?;
            page(&cluster, name, "/livez").await?;
        }
        streams.send(5).await?;
        streams.check(&cluster).await?;
        ensure!(cluster.device_processes("n1")? == devices && cluster.leader().await? == "c1");
        cluster.stop().await
    });
}

#[test]
fn a_node_whose_stderr_is_not_read_serves_and_stops() {
    run(async |env| -> Result<()> {
        let folder = tempfile::tempdir()?;
        let fifo = folder.path().join("stderr");
        ensure!(Command::new("mkfifo").arg(&fifo).status()?.success());
        let mut pipe = std::fs::OpenOptions::new().read(true).write(true).open(&fifo)?;
        let cluster = TestCluster::start(&env, BINARY, |config| {
            smallest(config);
            config.log = "info,quinn_proto=trace".to_owned();
            let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
            let wrap = ["sh", "-c", "exec \"$@\" 2>\"$0\"", &fifo.display().to_string()].map(str::to_owned).to_vec();
            config.hosts = vec![Host { ip: here, proxy_ip: here, wrap }; 2];
        })
        .await?;
        let mut streams = Streams::prepare(&cluster, 64).await?;
        let overflowing = async || {
            streams.send(1).await?;
            streams.check(&cluster).await?;
            Ok(cluster.metric("ringfleet_log_dropped_lines_total").await? > 0)
        };
        cluster.until("the log queue to overflow", overflowing).await?;
        streams.check(&cluster).await?;
        cluster.stop().await?;
        let mut logged = [0; 4096];
        pipe.read_exact(&mut logged)?;
        ensure!(String::from_utf8_lossy(&logged).contains("INFO"), "the first lines reach stderr");
        Ok(())
    });
}

#[test]
fn an_expired_certificate_is_reported_and_replaced_without_losing_state() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let mut streams = Streams::prepare(&cluster, 4).await?;
        streams.send(5).await?;
        let ca = ClusterCa::load(&OsDisk, &cluster.local.folder().join("ca"))?;
        let renew = |role, name, seconds| -> Result<f64> {
            let identity = ca.issue(role, name, Validity::from_now(env.wall_ms(), Duration::from_secs(seconds)))?;
            identity.save(&OsDisk, &cluster.local.folder().join(name))?;
            Ok((identity.not_after_ms() / 1000) as f64)
        };
        let coordinator_expiry = renew(Role::Coordinator, "c1", 600)?;
        renew(Role::Node, "n1", 5)?;
        let expired = async || {
            Ok(page(&cluster, "n1", "/readyz").await.is_err_and(|why| why.to_string().contains("certificate expired")))
        };
        cluster.until("/readyz to report the expiry", expired).await?;
        let ask = format!("ask {RELAY} 1 ReadStream --log off");
        let (code, said) = ctl(&cluster, &format!("{ask} --deadline 2s")).await?;
        ensure!(code == 3 && said.contains("node n1: its certificate has expired"), "{code}: {said}");
        let (_, said) = ctl(&cluster, "status").await?;
        ensure!(said.contains("unhealthy: node n1 has an expired certificate"), "{said}");

        let node_expiry = renew(Role::Node, "n1", 600)?;
        cluster.until("the node to be ready", async || Ok(page(&cluster, "n1", "/readyz").await.is_ok())).await?;
        for (process, expiry) in [("c1", coordinator_expiry), ("n1", node_expiry)] {
            let name = "ringfleet_certificate_expiry_timestamp_seconds";
            ensure!(metric(&cluster, process, name, &[("certificate", "own")]).await? == expiry);
        }
        ensure!(ctl(&cluster, &ask).await?.0 == 0);
        streams.check(&cluster).await?;
        cluster.stop().await
    });
}

#[test]
fn undialable_addresses_are_refused_at_start() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let (c1, n1) = (cluster.local.process("c1")?.listen, cluster.local.process("n1")?.listen);
        let (node, wildcard) =
            ("node --identity n1 --state new --listen 127.0.0.1:0", format!("0.0.0.0:{}", n1.port()));
        for args in [
            format!("{node} --coordinators {c1} --advertise {wildcard}"),
            format!("{node} --coordinators {c1} --advertise 127.0.0.1:0"),
            format!("{node} --coordinators 127.0.0.1"),
            format!("coordinator --identity c1 --data new --listen {c1} --peers c1={c1},c2={wildcard}"),
            format!("coordinators add c2 {wildcard}"),
        ] {
            let (code, said) = ctl(&cluster, &args).await?;
            ensure!(code == 2 && said.contains("cannot be dialled"), "{args}: {code}: {said}");
        }
        cluster.stop().await
    });
}

#[test]
fn apply_waits_for_no_lease_renewal_and_for_no_set_before_it_sends_the_next() {
    run(async |env| -> Result<()> {
        // Nodes renew every 100 s.
        let cluster = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes, config.workers, config.lease_ms) = (1, 1, 1, Some(600_000));
        })
        .await?;
        let apply = |deadline: &str, sets: &[(&str, &str)]| -> Result<std::process::Output> {
            let manifest = |(name, placement): &(&str, &str)| {
                let spec = format!("{{type: counter, shards: 1, placement: {{{placement}}}}}");
                format!(
                    "{{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, metadata: {{name: {name}}}, spec: {spec}}}"
                )
            };
            let file = cluster.local.folder().join("sets.yaml");
            std::fs::write(&file, sets.iter().map(manifest).collect::<Vec<_>>().join("\n---\n"))?;
            let config = cluster.write_contexts(cluster.local.folder())?;
            let flags = ["--config", &config, "--context", "operator", "--deadline", deadline, "apply", "-f"];
            Ok(std::process::Command::new(BINARY).args(flags).arg(file).output()?)
        };
        // With regular renewals alone, the second would wait a whole period.
        for name in ["first", "second"] {
            let output = apply("60s", &[(name, "")])?;
            ensure!(output.status.success(), "{output:?}");
        }
        let output = apply("5s", &[("homeless", "device: gpu"), ("later", "")])?;
        ensure!(output.status.code() == Some(4) && output.stdout == b"later created\n", "{output:?}");
        ensure!(String::from_utf8(output.stderr)?.contains("applying homeless"));
        cluster.stop().await
    });
}
