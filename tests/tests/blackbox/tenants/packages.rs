//! Uploaded types between tenants.

use anyhow::{Result, ensure};
use ringfleet_tests::uploads::package;
use serde_json::json;

use super::{User, manifest, shared};
use crate::access::says;
use crate::support::run;

#[test]
fn a_type_for_one_tenant_is_hidden_from_the_others() {
    run(async |env| -> Result<()> {
        let store = tempfile::tempdir()?;
        let cluster = shared(&env, store.path(), 1).await?;
        let (shop, risk) = (User::operator(&cluster, "shop").await?, User::operator(&cluster, "risk").await?);
        std::fs::write(cluster.local.folder().join("till.rfpk"), package(1)?)?;
        says(&cluster, "actor put till.rfpk --for-tenant nobody", 3, "nobody").await?;
        says(&cluster, "actor put till.rfpk --for-tenant shop --deadline 1m", 0, "version 1").await?;
        says(&cluster, "actor put till.rfpk --for-tenant risk", 3, "exists for other tenants").await?;

        let set = [manifest("till", "till", json!({}))];
        risk.applies(&set, 3, "is not for tenant `risk`").await?;
        shop.applies(&set, 0, "created").await?;
        shop.says(r#"tell till 7 Pay {"cents":25,"hops":0}"#, 0, "").await?;
        for listing in ["actor versions", "actor list", "describe node n1 -o json", "get nodes -o json"] {
            shop.says(listing, 0, "till").await?;
            let said = risk.says(listing, 0, "").await?;
            ensure!(!said.contains("till"), "{listing}: {said}");
        }
        for change in ["put till.rfpk", "rollback till --to 1", "delete till", "show till --source"] {
            shop.says(&format!("actor {change}"), 3, "administrators").await?;
        }
        cluster.stop().await
    });
}
