//! TLS, SASL, ACLs and secrets.

use anyhow::ensure;

use super::sinks::{TOPIC, notebook};
use crate::apache::{PASSWORD, USER};
use crate::broker::Broker;
use crate::front;
use crate::python::{Services, serializers};
use crate::rig::{Rig, run, set, sink, source};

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

#[test]
#[ignore = "full tier: pipeline"]
fn the_manuals_acls_are_enough_over_tls_with_scram_and_with_tokens_that_expire() {
    run(async |env| {
        let (rig, mut broker) = (notebook(&env).await?, Broker::start(&env).await?);
        let (folder, address) = (broker.servers().folder().to_owned(), broker.servers().secure_address());
        for topic in ["in", "dead", "out"] {
            broker.topic_named(topic, 1).await?;
        }
        let memo = br#"{"id": 1, "text": "", "urgent": true, "weight": 1, "wide": 1, "tags": []}"#;
        let add = || [&memo[..], b"bad"].into_iter().try_for_each(|value| broker.send("in", 0, "ann", Some(value)));
        let (services, ca) = (Services::start(&folder)?, folder.join("kafka-ca.crt").display().to_string());
        let manifests = |sasl: &str| {
            let kafka = |topic| {
                format!(
                    "{{brokers: '{address}', topic: {topic}, group: g-{topic}, protocol: tls, tls: {{ca: {ca}}}, sasl: {{{sasl}}}}}"
                )
            };
            source("in", &format!("kafka: {}, set: {TOPIC}, message: Memo, dead_letter_topic: dead", kafka("in")))
                + &sink("out", TOPIC, &format!("kafka: {}", kafka("out")))
        };
        add()?;
        std::fs::write(rig.path("password"), PASSWORD)?;
        let process = rig.connect(&manifests(&format!(
            "mechanism: SCRAM-SHA-512, username: {USER}, password: {{file: password}}"
        )))?;
        let allow = |rights: &str| serializers(&folder, &format!("allow {} {USER} {rights}", broker.address));
        // Each is needed, and its absence is named.
        for (name, right, words) in [
            ("in", "topic:in:read", "Topic authorization failed"),
            ("in", "topic:dead:write", "dead-letter topic dead"),
            ("out", "transactional_id:g-out:write", "Transactional Id authorization failed"),
            ("out", "group:g-out:read", "Group authorization failed"),
            ("out", "topic:out:write topic:out:read", "Topic authorization failed"),
        ] {
            process.reports(name, "retrying", words).await?;
            allow(right)?;
            allow("group:g-in:read")?;
        }
        process.caught_up("out", 1).await?;
        process.until("in", |it| it["lag"] == 0).await?;
        process.terminate().await?;

        std::fs::write(rig.path("password"), "wrong-horse")?;
        let oauth = format!(
            "url: '{}/token', ca: {ca}, client_id: {USER}, client_secret: {{file: password}}, scope: kafka, extensions: {{logicalCluster: a}}",
            services.url
        );
        let process = rig.connect(&manifests(&format!("mechanism: OAUTHBEARER, oauth: {{{oauth}}}")))?;
        process
            .reports("in", "retrying", "getting an OAuth token: it answered 401 Unauthorized: invalid_client")
            .await?;
        std::fs::write(rig.path("password"), PASSWORD)?;
        let retries =
            [process.caught_up("in", 0).await?, process.caught_up("out", 0).await?].map(|it| it["retries"].clone());
        // A token is renewed at half of its life, so by then the first two of each connector have expired.
        let first = services.requests("POST /token 200");
        rig.cluster.until("further tokens", async || Ok(services.requests("POST /token 200") >= first + 8)).await?;
        add()?;
        ensure!(
            [process.caught_up("in", 1).await?, process.caught_up("out", 1).await?].map(|it| it["retries"].clone())
                == retries
        );
        ensure!(broker.read("out", 1)?.len() == 2 && !process.terminate().await?.contains("horse"));
        Ok(())
    });
}
