//! `load` and `export` against real processes.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use ringfleet_actors::counter::{Count, Counter, Read};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::{PATIENCE, TestCluster, with_apps};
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

        cluster.apply_set("dense", "counter", Keys::Dense { count: 10 }, 1, &[]).await?;
        std::fs::write(cluster.local.folder().join("more.csv"), "user,amount\n1,1\n5000,1\n")?;
        for (args, expected_code, expected) in [
            ("load dense Add adds.csv more.csv --key user --skip 9999 --dry-run", 2, "more.csv: line 3, column `user`"),
            ("load dense Add more.csv --key user", 1, "set `dense` has keys 0 to 9, not 5000; already loaded: 1 row"),
            ("ask dense alice Read", 3, "set `dense` has keys 0 to 9, not `alice`"),
            ("ask counter 1.0 Read", 2, "pass --key-form u64 or --key-form text"),
            ("ask counter 1.0 Read --key-form u64", 0, "25000000"),
        ] {
            let (code, said) = ctl(&cluster, args).await?;
            ensure!(code == expected_code && said.contains(expected), "{args}: {said}");
        }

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

#[test]
fn an_export_in_each_format_loads_back_unchanged() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(
            &env,
            BINARY,
            with_apps(&["flights"], |config| (config.coordinators, config.nodes) = (1, 2)),
        )
        .await?;
        let succeeds = async |args: &str| {
            let (code, said) = ctl(&cluster, args).await?;
            ensure!(code == 0, "{args}: {said}");
            let mut lines: Vec<String> =
                said.lines().filter(|line| line.matches(',').count() >= 5).map(str::to_owned).collect();
            lines.sort();
            Ok(lines)
        };
        let mut lines = vec![
            "key,name,balance,is_active,tier,scores".to_owned(),
            "18446744073709551615,\"'=SUM(A1,\"\"x\"\")\",0.30000000000000004,true,Gold,\"[-1,2]\"".to_owned(),
        ];
        lines.extend((0..900).map(|key| format!("{key},Zoë {key},{key}.5,false,Basic,[]")));
        std::fs::write(cluster.local.folder().join("customers.csv"), lines.join("\n"))?;
        lines.sort();
        cluster.apply_set("first", "test.customer", Keys::Hashed, 8, &[]).await?;
        succeeds("load first Record customers.csv").await?;
        ensure!(succeeds("export first").await? == lines);
        for (set, file) in [("a", "all.csv.gz"), ("b", "all.jsonl"), ("c", "all.parquet"), ("d", "all.tsv.zst")] {
            cluster.apply_set(set, "test.customer", Keys::Hashed, 2, &[]).await?;
            succeeds(&format!("export first {file}")).await?;
            succeeds(&format!("load {set} Record {file}")).await?;
            ensure!(succeeds(&format!("export {set}")).await? == lines, "{file}");
        }

        // This type hashes digits, so its keys must not come back as names.
        cluster.apply("flights.aircraft", Keys::Hashed, 2).await?;
        std::fs::write(cluster.local.folder().join("tails.csv"), "key\nN14228\n123\n")?;
        succeeds("load flights.aircraft CountsAsked tails.csv").await?;
        let aircraft = succeeds("export flights.aircraft").await?;
        succeeds("export flights.aircraft aircraft.csv").await?;
        succeeds("load flights.aircraft CountsAsked aircraft.csv").await?;
        ensure!(aircraft.len() == 3 && succeeds("export flights.aircraft").await? == aircraft, "{aircraft:?}");

        let (code, said) = ctl(&cluster, "export first all.xlsx").await?;
        ensure!(code == 2 && said.contains("cannot write .xlsx"), "{said}");
        let (code, said) = ctl(&cluster, "load a Record all.jsonl --column balance= --default balance=-1").await?;
        ensure!(code == 1 && said.contains("sent all 901 rows, but 901 became dead letters"), "{said}");
        cluster.stop().await
    });
}
