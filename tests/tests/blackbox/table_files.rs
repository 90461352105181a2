//! `ringfleet table` with the files of users' libraries, against real processes.

use anyhow::{Context as _, Result, ensure};
use ringfleet::tables::{ModelOptions, import_model};
use ringfleet_actors::scorer::{self, AllScored, ScoreAll};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::{PATIENCE, TestCluster, with_apps};
use ringfleet_tests::scorer::{Assess, Assessment, Scorer};
use serde_json::{Value, json};

use super::operations::{ctl, smallest};
use super::support::{BINARY, run};

/// Copies a fixture into the cluster's folder, and returns its content.
fn fixture(cluster: &TestCluster, name: &str) -> Result<Vec<u8>> {
    let bytes = std::fs::read(format!("{}/../ctl/tables/fixtures/{name}", env!("CARGO_MANIFEST_DIR")))?;
    std::fs::write(cluster.local.folder().join(name.trim_start_matches("frames/")), &bytes)?;
    Ok(bytes)
}

/// Runs a command, and checks its exit code and words. Runs of spaces and line ends count as one space.
async fn expect(cluster: &TestCluster, args: &str, code: i32, words: &str) -> Result<()> {
    let (exit, said) = ctl(cluster, args).await?;
    ensure!(
        exit == code && said.split_whitespace().collect::<Vec<_>>().join(" ").contains(words),
        "{args}: {exit}: {said}"
    );
    Ok(())
}

async fn json_of(cluster: &TestCluster, args: &str) -> Result<Value> {
    let (_, said) = ctl(cluster, &format!("{args} -o json")).await?;
    serde_json::from_str(&said).context(said)
}

#[test]
fn handlers_score_as_the_library_that_trained_the_model() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply("test.scorer", Keys::Hashed, 2).await?;
        let session = cluster.session().await?;
        let models = [
            ("regression.ubj", "", "features: month, sched_dep_minute"),
            ("binary.txt", "", "model: LightGBM binary, 10 trees"),
            ("relu.safetensors", " --activation relu --output-activation sigmoid", "dense network 7-20-17-1"),
        ];
        for (version, (file, options, words)) in (1..).zip(models) {
            let imported = import_model(&fixture(&cluster, file)?, 7, &ModelOptions::default());
            expect(&cluster, &format!("table put test.risk {file}{options}"), 0, words).await?;
            let rows = fixture(&cluster, &format!("{file}.f32"))?;
            for (key, row) in (0..30).zip(rows.chunks(32)) {
                let [features @ .., theirs] = bytemuck::pod_read_unaligned::<[f32; 8]>(row);
                let ours: Assessment = session.ask_of(Scorer::at(key), &Assess { features }, PATIENCE).await?;
                ensure!(
                    ours.version == version && (ours.score - theirs).abs() < 1e-4,
                    "{file}: {} of version {}, {theirs}",
                    ours.score,
                    ours.version
                );
                ensure!(imported.iter().all(|model| model.score(&features).to_bits() == ours.score.to_bits()));
            }
        }
        fixture(&cluster, "multiclass.json")?;
        expect(&cluster, "table put test.risk multiclass.json", 2, "it has 3 classes or outputs").await?;
        expect(&cluster, "table put test.risk relu.safetensors", 2, "which activation").await?;
        expect(&cluster, "describe set test.scorer", 0, "test.risk (version 3), test.zones (no version yet)").await?;
        cluster.stop().await
    });
}

#[test]
fn a_model_is_checked_matched_by_names_and_may_have_several_outputs() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, with_apps(&["txmon"], smallest)).await?;
        cluster.apply("scorer", Keys::Hashed, 1).await?;
        for name in ["rows.csv", "marker.json", "mixed.txt", "vectors.json"] {
            fixture(&cluster, &format!("frames/{name}"))?;
        }
        let checked = "table put scorer.model marker.json --check rows.csv --prediction marker.json";
        expect(&cluster, checked, 2, "all rows agree with the option `missing` set to -999").await?;
        expect(&cluster, &format!("{checked} --missing -999"), 0, "checked: 40 rows as predicted").await?;
        expect(&cluster, "table put scorer.model mixed.txt --dry-run", 0, "must pass `plan` as a code").await?;

        expect(&cluster, "table show txmon.model", 0, "model of 12 features: cents, is_transfer").await?;
        expect(&cluster, "table put txmon.model marker.json", 2, "it needs `age`").await?;
        expect(&cluster, "table put txmon.model marker.json --features hour", 0, "is at version 1").await?;

        expect(&cluster, "table put scorer.model vectors.json", 0, "3 outputs").await?;
        let mut features = [0.0; scorer::FEATURES];
        features[..2].copy_from_slice(&[-8.75, 60.0]);
        let session = cluster.session().await?;
        let reply: AllScored = session.ask_of(scorer::Scorer::at(1), &ScoreAll { features }, PATIENCE).await?;
        // The first row of rows.csv.
        let expected: [f32; 4] = [0.465_947_9, 0.275_460_03, 0.258_592_1, 0.0];
        ensure!(reply.scores.iter().zip(expected).all(|(ours, theirs)| (ours - theirs).abs() < 1e-6), "{reply:?}");
        cluster.stop().await
    });
}

#[test]
fn rows_are_put_shown_rolled_back_and_deleted() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply("test.scorer", Keys::Hashed, 1).await?;
        let write = |name: &str, bytes: &[u8]| std::fs::write(cluster.local.folder().join(name), bytes);
        let zone = async || {
            Ok::<_, anyhow::Error>(json_of(&cluster, "ask test.scorer 1 FindZone {\"row\":1}").await?["fields"].take())
        };
        write("a.csv", "ID;Scale;Name;Grid\n7;1,5;Zürich;[1,2,3]\n8;-2;Bern;[4,5,6]\n".as_bytes())?;
        write("b.csv", b"id,name,grid\n1,a,\"[0,0,0]\"\n2,b,\"[0,0,0]\"\n")?;

        expect(&cluster, "table put test.zones a.csv", 2, "line 2, column `scale`: `1,5`").await?;
        let checked = json_of(&cluster, "table put test.zones a.csv --decimal comma --dry-run").await?;
        expect(&cluster, "table list", 0, "test.zones rows 0 - - - empty test.scorer").await?;
        let put = json_of(&cluster, "table put test.zones a.csv --decimal comma").await?;
        ensure!((&put["version"], &put["rows"], &put["digest"]) == (&json!(1), &json!(2), &checked["digest"]), "{put}");
        let first = json!({ "version": 1, "id": 8, "scale": -2.0, "name": "Bern", "grid": [4, 5, 6] });
        ensure!(zone().await? == first);

        expect(&cluster, "table put test.zones b.csv", 2, "no column `scale`").await?;
        expect(&cluster, "table put test.zones b.csv --default scale=1 --note spring", 0, "is at version 2: 2 rows")
            .await?;
        ensure!(zone().await?["name"] == "b");
        expect(&cluster, "table rollback test.zones", 0, "test.zones is at version 1").await?;
        ensure!(zone().await? == first);
        let shown = json_of(&cluster, "table show test.zones").await?;
        ensure!(shown["versions"][0]["note"] == "a.csv" && shown["versions"][1]["note"] == "spring", "{shown}");
        expect(&cluster, "table show test.zones --context viewer", 0, "id: u32, scale: F16, name").await?;
        expect(&cluster, "table rollback test.zones --to 9", 3, "version 9").await?;
        expect(&cluster, "table rollback test.zones --to 2 --context client", 3, "another role").await?;
        expect(&cluster, "table show test.zone", 3, "see `ringfleet table list`").await?;

        // A matrix of narrow floats, as the node describes it: the weights count up from 1.0 in steps of 1/1024.
        let header = br#"{"weight":{"dtype":"F16","shape":[5,7],"data_offsets":[0,70]},
                          "bias":{"dtype":"I8","shape":[5],"data_offsets":[70,75]}}"#;
        let weights: Vec<u8> = (0x3c00..0x3c00 + 35_u16).flat_map(u16::to_le_bytes).collect();
        write("net", &[&header.len().to_le_bytes()[..], header, &weights, &[0, 1, 2, 3, 4]].concat())?;
        expect(&cluster, "table put test.network net", 0, "1 row,").await?;
        expect(&cluster, "ask test.scorer 1 Weigh {\"output\":2,\"input\":2}", 0, "3.015625").await?;

        expect(&cluster, "table delete test.zones", 3, "test.scorer").await?;
        expect(&cluster, "delete test.scorer", 0, "deleted").await?;
        expect(&cluster, "table delete test.zones", 0, "table test.zones deleted").await?;
        ensure!(json_of(&cluster, "table show test.zones").await?["versions"] == json!([]));
        cluster.stop().await
    });
}
