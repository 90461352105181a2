//! OIDC tokens, and tokens that are limited to sets or to a rate.

use std::fs;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rcgen::KeyPair;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::TestCluster;
use serde_json::{Value, json};

use super::{Events, Gateway, answer, ok, refused};
use crate::access::{says, until_denied};
use crate::operations::smallest;
use crate::support::{BINARY, run};

const READ: &str = "/v1/sets/counter/actors/1/ask/Read";
const TOPIC: &str = "/v1/topics/test.notebook";
const SETTINGS: &str = "issuer: https://id.example.com\naudience: ringfleet\nkeys: keys.json\nclaim: groups\n\
    denied_subjects: [gone]\nrules:\n- {value: admins, role: operator}\n- {value: guests, role: viewer}\n\
    - {value: shop, role: client, sets: [other]}\n";

fn public(key: &KeyPair, id: &str) -> Value {
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let [x, y] = [x, y].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
    json!({ "kty": "EC", "crv": "P-256", "kid": id, "x": x, "y": y })
}

/// With HS256, the public key stands in for the secret.
fn sign(key: &KeyPair, algorithm: &str, claims: &Value) -> String {
    let header = json!({ "alg": algorithm, "kid": "one" });
    let signed = [&header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = if algorithm == "HS256" {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.public_key_raw()), signed.as_bytes()).as_ref().to_vec()
    } else {
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.serialize_der(), &random).unwrap();
        pair.sign(&random, signed.as_bytes()).unwrap().as_ref().to_vec()
    };
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

#[test]
fn an_oidc_token_needs_the_right_key_issuer_audience_time_and_claim() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply("counter", Keys::Hashed, 1).await?;
        let generate = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let (folder, key, stranger) = (cluster.local.folder(), generate()?, generate()?);
        let write_keys = |keys: Value| fs::write(folder.join("keys.json"), json!({ "keys": keys }).to_string());
        fs::write(folder.join("oidc.yaml"), SETTINGS)?;
        write_keys(json!([{ "kty": "oct", "k": "AAAA" }]))?;
        says(&cluster, "gateway --listen 127.0.0.1:0 --oidc oidc.yaml", 2, "keys.json: key 0 is secret").await?;
        let rsa: Value = serde_json::from_str(include_str!("../../../fixtures/oidc/key.json"))?;
        write_keys(json!([{ "kty": "RSA", "use": "enc" }, rsa, public(&key, "one")]))?;
        let gateway = Gateway::start(&cluster, "--oidc oidc.yaml").await?;

        let now = env.wall_ms() / 1000;
        let claims = |name: &str, value: Value| {
            let mut claims = json!({
                "iss": "https://id.example.com", "aud": "ringfleet", "sub": "ann", "exp": now + 3600, "groups": ["x", "admins"]
            });
            claims[name] = value;
            claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
            claims
        };
        let token = |name: &str, value: Value| sign(&key, "ES256", &claims(name, value));
        let (plain, good) = (claims("nbf", json!(now)), token("nbf", json!(now)));
        ok(gateway.post(READ, "{}").bearer_auth(&good)).await?;
        ok(gateway.post(READ, "{}").bearer_auth(include_str!("../../../fixtures/oidc/token.txt").trim())).await?;

        let encode = |part: &Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
        for (token, status, words) in [
            (sign(&stranger, "ES256", &plain), 401, "its signature is wrong"),
            (sign(&key, "HS256", &plain), 401, "has no key of"),
            (format!("{}.{}.", encode(&json!({ "alg": "none" })), encode(&plain)), 401, "not a signed JWT"),
            (token("iss", json!("https://other.example.com")), 401, "another issuer"),
            (token("iss", Value::Null), 401, "lacks `iss`"),
            (token("aud", json!("other")), 401, "another audience"),
            (token("aud", Value::Null), 401, "lacks `aud`"),
            (token("sub", Value::Null), 401, "`sub`"),
            (token("exp", Value::Null), 401, "`exp`"),
            (token("exp", json!(now - 3600)), 401, "has expired"),
            (token("nbf", json!(now + 3600)), 401, "not valid yet"),
            (token("nbf", json!("soon")), 401, "no valid bearer token"),
            (token("sub", json!("gone")), 403, "is denied"),
            (token("groups", json!("not admins")), 403, "no rule matches"),
            (token("groups", json!(["guests"])), 403, "the role viewer"),
            (token("groups", json!(["shop"])), 403, "does not allow asks to `counter`"),
        ] {
            refused(gateway.post(READ, "{}").bearer_auth(token), status, words).await?;
        }
        until_denied(&cluster, &[("who", "oidc/ann"), ("action", "ask"), ("target", "counter"), ("via", "client/")])
            .await?;

        let mut events = Events::open(gateway.get(TOPIC).bearer_auth(&good)).await?;
        write_keys(json!([public(&stranger, "one")]))?;
        ensure!(events.next().await?.1["error"]["code"] == "unauthenticated");
        refused(gateway.post(READ, "{}").bearer_auth(&good), 401, "its signature is wrong").await?;
        ok(gateway.post(READ, "{}").bearer_auth(sign(&stranger, "ES256", &plain))).await?;
        cluster.stop().await
    });
}

#[test]
fn a_token_reaches_only_its_sets_and_topics_and_at_its_rate() {
    const SHOP: &str = "shop-0123456789abcdefghijk";
    const SLOW: &str = "slow-0123456789abcdefghijk";
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply("counter", Keys::Hashed, 1).await?;
        cluster.apply_set("other", "counter", Keys::Hashed, 1, &[]).await?;
        let tokens = json!({ "tokens": [
            { "name": "shop", "role": "client", "token": SHOP, "sets": ["counter"] },
            { "name": "slow", "role": "client", "token": SLOW, "messages_per_second": 1 },
        ] });
        fs::write(cluster.local.folder().join("tokens.yaml"), tokens.to_string())?;
        let gateway = Gateway::start(&cluster, "--tokens tokens.yaml --http 127.0.0.1:0").await?;
        let batch = |count: usize| json!(vec![json!({ "key": 1, "fields": { "amount": 1 } }); count]);
        let routes = |set: &str| {
            [
                gateway.post(&format!("/v1/sets/{set}/tell/Add"), batch(1)),
                gateway.post(&format!("/v1/sets/{set}/ask/Read"), json!([{ "key": 1 }])),
                gateway.post(&format!("/v1/sets/{set}/actors/1/tell/Read"), "{}"),
                gateway.post(&format!("/v1/sets/{set}/actors/1/ask/Read"), "{}"),
                gateway.get(&format!("/v1/sets/{set}/actors/1")),
            ]
        };
        for request in
            routes("other").into_iter().chain([gateway.get(TOPIC), gateway.post(&format!("{TOPIC}/tickets"), "")])
        {
            refused(request.bearer_auth(SHOP), 403, "the token does not allow").await?;
        }

        ok(gateway.post("/v1/sets/counter/tell/Add", batch(1000)).bearer_auth(SLOW)).await?;
        for request in routes("counter") {
            refused(request.bearer_auth(SLOW), 429, "limited to 1 messages per second").await?;
        }
        for request in routes("counter") {
            ok(request.bearer_auth(SHOP)).await?;
        }
        let (_, count) = answer(gateway.post(READ, "{}").bearer_auth(SHOP)).await?;
        ensure!(count["fields"]["total"] == 1001, "{count}");
        let slow = [("credential", "token/slow")];
        ensure!(gateway.metric("credential_messages_total", &slow).await? == 1000.0);
        ensure!(gateway.metric("credential_throttled_total", &slow).await? == 5.0);
        cluster.stop().await
    });
}
