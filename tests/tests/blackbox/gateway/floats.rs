//! Narrow floats through the gateway, the command line and files.

use super::*;
use crate::operations::ctl;

#[test]
fn narrow_floats_are_numbers_at_every_entrance() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let gateway = Gateway::start(&cluster, "").await?;
        for set in ["first", "second"] {
            cluster.apply_set(set, "test.embedding", Keys::Hashed, 1, &[]).await?;
        }
        let prints = async |args: &str, expected: &str| -> Result<()> {
            let (code, said) = ctl(&cluster, args).await?;
            ensure!(code == 0 && said.contains(expected), "{args}: {said}");
            Ok(())
        };
        let mut fields = json!({
            "scale": 0.1, "bias": 1, "vector": [300, "NaN"], "recent": ["-inf", 0.3], "wide": 27, "fine": -7.5, "tiny": 2.5
        });
        let embed = "/v1/sets/first/actors/7/ask/Embed";
        ensure!(ok(gateway.post(embed, &fields)).await?["fields"] == json!({ "score": 29.796_875 }));
        let state = ok(gateway.get("/v1/sets/first/actors/7")).await?;
        let rounded = json!({
            "scale": 0.099_975_585_937_5, "bias": 1.0, "vector": [288.0, "NaN"], "recent": ["-inf", 0.3125],
            "wide": 28.0, "fine": -7.5, "tiny": 2.0
        });
        ensure!(state["fields"] == rounded, "{state}");

        prints(&format!("ask first 7 Embed {fields}"), "29.796875").await?;
        let signature = "Embed { scale: F16, bias: BF16, vector: [F8E4M3; 2], recent: BoundedVec<F8E5M2, 3>, wide";
        prints("actor show test.embedding", signature).await?;
        prints("actor show test.embedding", "Score { score: F16 }").await?;
        prints("export first all.parquet", "").await?;
        prints("load second Embed all.parquet", "").await?;
        let csv = "key,scale,bias,vector,recent,wide,fine,tiny\n\
                   7,0.0999755859375,1.0,\"[288.0,\"\"NaN\"\"]\",\"[\"\"-inf\"\",0.3125]\",28.0,-7.5,2.0\n";
        prints("export second", csv).await?;

        fields["tiny"] = 7.into();
        refused(gateway.post(embed, &fields), 400, "field `tiny`: 7 is not F4E2M1, which holds -6.0 to 6.0").await?;
        cluster.stop().await
    });
}
