//! TLS, SASL and secrets.

use anyhow::ensure;

use crate::broker::Broker;
use crate::front;
use crate::rig::{Rig, run, set, source};

#[test]
#[ignore = "full tier: pipeline"]
fn a_source_needs_the_right_ca_and_password_and_shows_no_secret() {
    run(async |env| {
        let (rig, broker) =
            (Rig::start(&env, &set("counter", "durability: journal"), |_| {}).await?, Broker::mock(&env)?);
        let topic = broker.topic("secure", 1).await?;
        broker.send(&topic, 0, "1", Some(br#"{"amount": 5}"#))?;
        broker.flush()?;
        let address = front::start(broker.address.parse()?, &rig.path(""), "ann", "right-horse")?;
        let manifest = |ca: &str, properties: &str| {
            let tls = format!("protocol: tls, tls: {{ca: {ca}, certificate: kafka.crt, key: kafka.key}}");
            let sasl = "sasl: {mechanism: plain, username: {env: KAFKA_USER}, password: {file: password}}";
            let kafka = format!("brokers: '{address}', topic: {topic}, {tls}, {sasl}, properties: {{{properties}}}");
            source("in", &format!("kafka: {{{kafka}}}, set: counter, message: Add"))
        };
        let variables = [("KAFKA_USER", "ann"), ("RINGFLEET_LOG", "ringfleet_connect=debug")];

        let missing = rig.connect_with(&manifest("kafka-ca.crt", ""), &variables)?.exits(1).await?;
        ensure!(missing.contains("reading the secret in password: No such file"), "{missing}");
        std::fs::write(rig.path("password"), "wrong-horse\n")?;
        let invalid = manifest("kafka-ca.crt", "compression.type: {file: password}");
        let invalid = rig.connect_with(&invalid, &variables)?.exits(1).await?;
        ensure!(invalid.contains("`compression.type`") && !invalid.contains("horse"), "{invalid}");

        let untrusting = rig.connect_with(&manifest("client/ca.crt", ""), &variables)?;
        untrusting.reports("in", "retrying", "certificate verify failed").await?;
        drop(untrusting);

        let process = rig.connect_with(&manifest("kafka-ca.crt", "debug: 'security,conf'"), &variables)?;
        let refused = process.reports("in", "retrying", "SASL authentication error: [secret]").await?;
        std::fs::write(rig.path("password"), "right-horse\r\n")?;
        process.caught_up("in", 1).await?;
        ensure!(rig.counted(&[1]).await? == (5, 1));
        let shown = format!("{refused}{}{}", process.page("/metrics").await?, process.terminate().await?);
        ensure!(shown.contains("SASL") && !shown.contains("horse"), "{shown}");
        Ok(())
    });
}
