//! Tokens and key sets in the shapes that providers give them.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::json;

use super::*;

const ISSUER: &str = "https://id.example.com";
const RSA_KEY: &str = include_str!("../../../../tests/fixtures/oidc/key.json");
const RSA_TOKEN: &str = include_str!("../../../../tests/fixtures/oidc/token.txt");

/// The role of a token, or why it has none.
fn judge(settings: &str, keys: &[Value], token: &str) -> String {
    let settings = format!("{{issuer: '{ISSUER}', keys: k, rules: [{{value: admins, role: operator}}], {settings}}}");
    let mut read = |path: &Path| {
        Ok(if path.ends_with("k") { json!({ "keys": keys }).to_string() } else { settings.clone() }.into_bytes())
    };
    match Provider::load(Path::new("oidc.yaml"), &mut read).map(|provider| provider.identify(token, Vec::new(), 0)) {
        Ok(Ok(principal)) => principal.grant.role.to_string(),
        Ok(Err(denial)) => denial.error.message,
        Err(error) => error.to_string(),
    }
}

/// The private key, and the coordinates of the public one.
fn key_pair() -> (EcdsaKeyPair, [Vec<u8>; 2]) {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let private = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    let pair = EcdsaKeyPair::from_pkcs8(algorithm, private.as_ref(), &random).unwrap();
    let point = pair.public_key().as_ref().to_vec();
    (pair, [point[1..33].to_vec(), point[33..].to_vec()])
}

fn public(x: &[u8], y: &[u8]) -> Value {
    json!({ "kty": "EC", "crv": "P-256", "x": BASE64_URL_SAFE_NO_PAD.encode(x), "y": BASE64_URL_SAFE_NO_PAD.encode(y) })
}

fn sign(key: &EcdsaKeyPair, mut claims: Value) -> String {
    (claims["iss"], claims["sub"], claims["exp"]) = (ISSUER.into(), "ann".into(), 1.into());
    let signed = [json!({ "alg": "ES256" }), claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap()))
}

/// PyJWT has signed these tokens, with keys that were then discarded.
#[test]
fn each_algorithm_accepts_its_signature_and_no_other() {
    let fixture: Value = serde_json::from_str(include_str!("../../../../tests/fixtures/oidc/algorithms.json")).unwrap();
    let (keys, tokens) = (fixture["keys"].as_array().unwrap(), fixture["tokens"].as_object().unwrap());
    assert_eq!(tokens.len(), 9);
    for (algorithm, token) in tokens {
        let (signed, signature) = token.as_str().unwrap().rsplit_once('.').unwrap();
        let mut wrong = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
        wrong[9] ^= 1;
        let judged = |signature: &str| judge("audience: app, claim: groups", keys, &format!("{signed}.{signature}"));
        assert_eq!(judged(signature), "operator", "{algorithm}");
        assert!(judged(&BASE64_URL_SAFE_NO_PAD.encode(wrong)).ends_with("its signature is wrong"), "{algorithm}");
    }
}

#[test]
fn a_token_is_for_the_gateway_only_if_the_claim_that_its_provider_uses_says_so() {
    const COGNITO: &str = "audience: app, claim: 'cognito:groups'";
    const ENTRA: &str = "audience: [app, 'api://app'], claim: roles";
    const KEYCLOAK: &str = "audience: app, claim: realm_access.roles";
    const BY_CLIENT: &str = "audience: app, audience_claim: azp, claim: /resource_access/app/roles";
    let (key, [x, y]) = key_pair();
    let admins = json!({ "roles": ["admins"] });
    for (settings, mut claims, expected) in [
        (COGNITO, json!({ "token_use": "access", "client_id": "app" }), "operator"),
        (COGNITO, json!({ "token_use": "id", "aud": "app" }), "operator"),
        (COGNITO, json!({ "token_use": "access", "client_id": "other" }), "another audience"),
        (COGNITO, json!({ "token_use": "access", "client_id": "app", "aud": "other" }), "another audience"),
        (COGNITO, json!({ "token_use": "access", "client_id": "app", "aud": [] }), "another audience"),
        (COGNITO, json!({ "token_use": "access", "client_id": "app", "aud": 7 }), "another audience"),
        (COGNITO, json!({ "token_use": "access" }), "lacks `client_id`"),
        (COGNITO, json!({ "token_use": "id", "client_id": "app" }), "lacks `aud`"),
        (COGNITO, json!({ "client_id": "app" }), "lacks `aud`"),
        (ENTRA, json!({ "aud": "app", "azp": "other", "roles": ["admins"] }), "operator"),
        (ENTRA, json!({ "aud": "api://app", "appid": "other", "roles": ["admins"] }), "operator"),
        (ENTRA, json!({ "aud": "graph", "azp": "app", "appid": "app", "roles": ["admins"] }), "another audience"),
        (ENTRA, json!({ "aud": "app", "_claim_names": { "roles": "src1" } }), "too many values of the claim `roles`"),
        ("audience: app, claim: scp", json!({ "aud": "app", "scp": "read admins" }), "operator"),
        ("audience: app, claim: /scp", json!({ "aud": "app", "scp": "read admins" }), "operator"),
        ("audience: app, claim: roles", json!({ "aud": "app", "roles": "not admins" }), "no rule matches"),
        (KEYCLOAK, json!({ "aud": ["account", "app"], "nbf": 0, "realm_access": admins }), "operator"),
        (KEYCLOAK, json!({ "aud": "app", "realm_access.roles": [], "realm_access": admins }), "no rule matches"),
        (KEYCLOAK, json!({ "aud": "account", "azp": "app", "realm_access": admins }), "another audience"),
        (KEYCLOAK, json!({ "azp": "app", "realm_access": admins }), "lacks `aud`"),
        (BY_CLIENT, json!({ "aud": "account", "azp": "app", "resource_access": { "app": admins } }), "operator"),
        (BY_CLIENT, json!({ "aud": "app", "azp": "other", "resource_access": { "app": admins } }), "another audience"),
        (BY_CLIENT, json!({ "azp": "app", "resource_access": { "other": admins } }), "no rule matches"),
        ("audience: 1234, claim: roles", json!({ "aud": "1234", "roles": "admins" }), "operator"),
        ("audience: [], claim: roles", json!({}), "must not be empty"),
        ("audience: app, audience_claim: sub, claim: roles", json!({}), "unknown variant"),
    ] {
        claims["cognito:groups"] = json!(["admins"]);
        let judged = judge(settings, &[public(&x, &y)], &sign(&key, claims.clone()));
        assert!(judged.contains(expected), "{settings} {claims}: {judged}");
    }
}

#[test]
fn a_key_is_the_same_however_its_numbers_are_padded() {
    const SETTINGS: &str = "audience: ringfleet, claim: groups";
    let rsa: Value = serde_json::from_str(RSA_KEY).unwrap();
    let modulus = BASE64_URL_SAFE_NO_PAD.decode(rsa["n"].as_str().unwrap()).unwrap();
    let (signed, mut other) = ([&[0][..], &modulus].concat(), modulus.clone());
    other[100] ^= 1;
    for (name, value, expected) in [
        ("n", json!(BASE64_URL_SAFE_NO_PAD.encode(&signed)), "operator"),
        ("n", json!(BASE64_STANDARD.encode(&signed)), "operator"),
        ("e", json!("AAEAAQ"), "operator"),
        ("x5c", json!(["MIIC"]), "operator"),
        ("alg", Value::Null, "operator"),
        ("n", json!(BASE64_URL_SAFE_NO_PAD.encode(other)), "its signature is wrong"),
        ("n", json!(BASE64_URL_SAFE_NO_PAD.encode(&modulus[..128])), "has 1024 bits"),
        ("n", json!("?"), "key 1 has no number as `n`"),
        ("use", json!("enc"), "has no signing key"),
    ] {
        let mut key = rsa.clone();
        key[name] = value;
        let keys = [json!({ "kty": "RSA", "use": "enc", "alg": "RSA-OAEP" }), key];
        let judged = judge(SETTINGS, &keys, RSA_TOKEN.trim());
        assert!(judged.contains(expected), "{keys:?}: {judged}");
    }

    let (key, [x, y]) = std::iter::repeat_with(key_pair).find(|(_, [x, _])| x[0] == 0).unwrap();
    let token = sign(&key, json!({ "aud": "ringfleet", "groups": "admins" }));
    assert_eq!(judge(SETTINGS, &[public(&x[1..], &[&[0][..], &y].concat())], &token), "operator");
}
