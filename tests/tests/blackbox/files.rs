//! `load` and `export` against real processes.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use ringfleet_actors::counter::{Count, Counter, Read};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use tokio::io::AsyncWriteExt as _;

use super::operations::{command, ctl, smallest};
use super::support::{BINARY, run};

#[test]
fn a_load_that_stops_says_where_to_continue_and_no_row_counts_twice() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply("counter", Keys::Hashed, 4).await?;
        let session = cluster.session().await?;
        let count = async |key| session.ask_of::<_, _, Count>(Counter::at(key), &Read {}, PATIENCE).await;
        let rows: String = (1..=10_000).map(|amount| format!("{amount};{}\r\n", amount % 2)).collect();
        let file = cluster.local.folder().join("adds.csv");

        std::fs::write(&file, format!("Amount;User\r\n{}", rows.replace("\n9001;", "\n9001x;")))?;
        let (code, said) = ctl(&cluster, "load counter Add adds.csv").await?;
        ensure!(code == 2 && said.contains("no column `key`") && said.contains("nothing was sent"), "{said}");
        let (code, said) = ctl(&cluster, "load counter Add adds.csv --key user").await?;
        let expected =
            "line 9002, column `amount`: `9001x` is not i64; already loaded: 9,000 rows; continue with --skip 9000";
        ensure!(code == 1 && said.contains(expected), "{said}");
        std::fs::write(&file, format!("Amount;User\r\n{rows}"))?;
        let (code, said) = ctl(&cluster, "load counter Add adds.csv --key user --skip 9000").await?;
        ensure!(code == 0 && said.contains("loaded 1,000 rows"), "{said}");
        ensure!(count(0).await? == Count { total: 25_005_000, adds: 5000 });
        ensure!(count(1).await? == Count { total: 25_000_000, adds: 5000 });

        // A row from a pipe is sent while the pipe is still open.
        let mut load = tokio::process::Command::from(command(&cluster, "load counter Add -")?);
        let mut load = load.stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
        let mut pipe = load.stdin.take().context("stdin")?;
        pipe.write_all(b"key,amount\n7,3\n").await?;
        cluster.until("the piped row is handled", async || Ok(count(7).await?.total == 3)).await?;
        drop(pipe);
        ensure!(env.timeout(PATIENCE, load.wait()).await??.success());
        cluster.stop().await
    });
}
