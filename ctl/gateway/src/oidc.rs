//! Tokens of an OpenID Connect provider: signed JWTs, checked against a key set in a file.
//!
//! The gateway never calls the provider, and follows no URL in a token.

mod signatures;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_config::yaml;
use ringfleet_control::Role;
use serde::Deserialize;
use serde_json::Value;

use crate::error::Code;
use crate::principal::{Denial, Grant, Principal};

/// How far the provider's clock may be from the gateway's.
const LEEWAY_MS: u64 = 30_000;
/// Signing keys of a key set. A token without a key ID is tried with each.
const KEYS_MAX: usize = 64;
/// Verified tokens that are remembered, so that a signature is checked once. One more clears them.
const VERIFIED_MAX: usize = 4096;
/// OpenID Connect allows no longer subject.
const SUBJECT_BYTES_MAX: usize = 255;
/// No signature verifies with an RSA key of another size.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    issuer: String,
    audience: Audience,
    #[serde(default)]
    audience_claim: AudienceClaim,
    keys: PathBuf,
    claim: String,
    rules: Vec<Rule>,
    #[serde(default)]
    denied_subjects: Vec<String>,
}

/// Entra ID has two names for an application, and the version of a token decides which it uses.
#[derive(Deserialize)]
#[serde(untagged, expecting = "audience must be a name or a list of names")]
enum Audience {
    One(String),
    Number(u64),
    Any(Vec<String>),
}

/// The claim that must name the audience.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AudienceClaim {
    #[default]
    Aud,
    Azp,
    ClientId,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    value: String,
    role: Role,
    tenant: Option<String>,
    tenant_generation: Option<u32>,
    sets: Option<Vec<String>>,
    topics: Option<Vec<String>>,
    messages_per_second: Option<u64>,
}

struct Key {
    id: Option<String>,
    /// The key decides these, so a token cannot choose a weaker one.
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
    rsa_bits: Option<usize>,
}

#[derive(Clone)]
struct Verified {
    principal: Principal,
    not_before_ms: u64,
    expires_ms: u64,
}

pub struct Provider {
    issuer: String,
    audiences: Vec<String>,
    audience_claim: AudienceClaim,
    claim: String,
    rules: Vec<(String, Arc<Grant>)>,
    denied_subjects: Vec<String>,
    keys: Vec<Key>,
    /// By the SHA-256 of the token. A reload makes a new provider, which remembers none.
    verified: Mutex<HashMap<Vec<u8>, Verified>>,
}

fn invalid(cause: &str) -> Denial {
    Code::Unauthenticated.because(format!("the Authorization header has no valid bearer token: {cause}")).into()
}

impl Provider {
    pub fn load(path: &Path, read: &mut impl FnMut(&Path) -> CtlResult<Vec<u8>>) -> CtlResult<Self> {
        signatures::install();
        let attempt = format!("reading {}", path.display());
        let text = yaml::decode(&read(path)?).map_err(|error| CtlError::usage(&attempt, error))?;
        let settings = yaml::single(&path.display().to_string(), &text)?;
        let Settings { issuer, audience, audience_claim, keys, claim, rules, denied_subjects } =
            settings.ok_or_else(|| CtlError::usage(&attempt, "the file is empty"))?;
        let audiences = match audience {
            Audience::One(name) => vec![name],
            Audience::Number(number) => vec![number.to_string()],
            Audience::Any(names) => names,
        };
        if issuer.is_empty() || audiences.is_empty() || audiences.iter().any(String::is_empty) || claim.is_empty() {
            return Err(CtlError::usage(attempt, "issuer, audience and claim must not be empty"));
        }
        let rules = rules.into_iter().map(
            |Rule { value, role, tenant, tenant_generation, sets, topics, messages_per_second }| {
                let grant = Grant {
                    role,
                    tenant,
                    generation: tenant_generation.or(Some(1)),
                    sets,
                    topics,
                    messages_per_second,
                };
                grant.check().map_err(|cause| CtlError::usage(&attempt, format!("the rule for `{value}` {cause}")))?;
                Ok((value, Arc::new(grant)))
            },
        );
        let rules = rules.collect::<CtlResult<_>>()?;
        let keys_path = path.with_file_name("").join(keys);
        let keys = parse_keys(&read(&keys_path)?);
        let keys = keys.map_err(|cause| CtlError::usage(format!("reading {}", keys_path.display()), cause))?;
        Ok(Self { issuer, audiences, audience_claim, claim, rules, denied_subjects, keys, verified: Mutex::default() })
    }

    pub fn identify(&self, token: &str, digest: Vec<u8>, now_unix_ms: u64) -> Result<Principal, Denial> {
        let verified = || self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        let known = verified().get(&digest).cloned();
        let Verified { principal, not_before_ms, expires_ms } = match known {
            Some(known) => known,
            None => {
                let fresh = self.grant(&self.claims(token)?)?;
                let mut verified = verified();
                if verified.len() >= VERIFIED_MAX {
                    verified.clear();
                }
                verified.entry(digest).or_insert(fresh).clone()
            }
        };
        if now_unix_ms >= expires_ms.saturating_add(LEEWAY_MS) {
            Err(principal.deny(Code::Unauthenticated.because("the OIDC token has expired")))
        } else if now_unix_ms.saturating_add(LEEWAY_MS) < not_before_ms {
            Err(principal.deny(Code::Unauthenticated.because("the OIDC token is not valid yet")))
        } else {
            Ok(principal)
        }
    }

    /// The claims of a token that this issuer has signed for this audience.
    fn claims(&self, token: &str) -> Result<Value, Denial> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| invalid("it is not a signed JWT either"))?;
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["iss"]);
        validation.set_issuer(&[&self.issuer]);
        validation.validate_aud = false;
        // Times are compared with the clock of `Env`, at every use.
        validation.validate_exp = false;
        let mut cause = "the key set has no key of its ID and algorithm".to_owned();
        let fits = |key: &&Key| key.algorithms.contains(&header.alg) && (header.kid.is_none() || key.id == header.kid);
        for key in self.keys.iter().filter(fits) {
            if let Some(bits) = key.rsa_bits.filter(|bits| !RSA_BITS.contains(bits)) {
                cause = format!("its RSA key has {bits} bits, and not {} to {}", RSA_BITS.start(), RSA_BITS.end());
                continue;
            }
            cause = match jsonwebtoken::decode::<Value>(token, &key.key, &validation).map_err(|it| it.into_kind()) {
                Ok(token) => return self.check_audience(&token.claims).map(|()| token.claims),
                Err(ErrorKind::InvalidIssuer) => return Err(invalid("it is of another issuer")),
                Err(ErrorKind::MissingRequiredClaim(name)) => return Err(invalid(&format!("it lacks `{name}`"))),
                Err(ErrorKind::InvalidSignature) => "its signature is wrong".to_owned(),
                Err(_) => "it is malformed".to_owned(),
            };
        }
        Err(invalid(&cause))
    }

    fn check_audience(&self, claims: &Value) -> Result<(), Denial> {
        let name = match self.audience_claim {
            // Cognito's access tokens have `aud` only if they are bound to a resource.
            AudienceClaim::Aud if claims.get("aud").is_none() && claims["token_use"] == "access" => "client_id",
            AudienceClaim::Aud => "aud",
            AudienceClaim::Azp => "azp",
            AudienceClaim::ClientId => "client_id",
        };
        let given = match &claims[name] {
            Value::Null => return Err(invalid(&format!("it lacks `{name}`"))),
            Value::Array(all) => &all[..],
            one => std::slice::from_ref(one),
        };
        let is_ours = given.iter().any(|given| self.audiences.iter().any(|ours| given == ours));
        if is_ours { Ok(()) } else { Err(invalid(&format!("it is for another audience, by its `{name}`"))) }
    }

    /// The claim of the rules. Names such as `https://example.com/roles` have dots too, so a whole name comes before a path.
    fn claim<'a>(&self, claims: &'a Value) -> Option<&'a Value> {
        if self.claim.starts_with('/') {
            return claims.pointer(&self.claim);
        }
        claims.get(&self.claim).or_else(|| self.claim.split('.').try_fold(claims, |outer, name| outer.get(name)))
    }

    fn grant(&self, claims: &Value) -> Result<Verified, Denial> {
        let subject = claims["sub"].as_str().filter(|subject| (1..=SUBJECT_BYTES_MAX).contains(&subject.len()));
        let subject = subject.ok_or_else(|| invalid("it lacks a `sub` of 1 to 255 bytes"))?;
        let time_ms = |name: &str| {
            let seconds = claims[name].as_f64().ok_or_else(|| invalid(&format!("it lacks a number as `{name}`")))?;
            Ok::<_, Denial>((seconds * 1e3) as u64)
        };
        let (not_before_ms, expires_ms) = (claims.get("nbf").map_or(Ok(0), |_| time_ms("nbf"))?, time_ms("exp")?);
        let who = format!("oidc/{subject}");
        let deny = |cause: String| Denial { who: who.clone(), key: None, error: Code::Forbidden.because(cause) };
        if self.denied_subjects.iter().any(|denied| denied == subject) {
            return Err(deny("the subject of the OIDC token is denied".to_owned()));
        }
        let claim = self.claim(claims);
        // Entra ID leaves out the groups of a user who has more than fit into a token.
        if claim.is_none() && claims["_claim_names"].get(&self.claim).is_some() {
            return Err(deny(format!("the subject has too many values of the claim `{}` for its token", self.claim)));
        }
        let has = |value: &str| match claim {
            Some(Value::Array(values)) => values.iter().any(|given| given.as_str() == Some(value)),
            // Scopes are words in one string.
            Some(Value::String(words)) if matches!(self.claim.trim_start_matches('/'), "scope" | "scp") => {
                words.split(' ').any(|it| it == value)
            }
            Some(Value::String(given)) => given == value,
            _ => false,
        };
        let rule = self.rules.iter().find(|(value, _)| has(value));
        let (_, grant) = rule.ok_or_else(|| deny(format!("no rule matches the token's claim `{}`", self.claim)))?;
        Ok(Verified { principal: Principal::new(who, grant.clone()), not_before_ms, expires_ms })
    }
}

/// The signing keys of a JSON Web Key Set. Providers list other keys beside them, which are skipped.
fn parse_keys(bytes: &[u8]) -> Result<Vec<Key>, String> {
    let text = yaml::decode(bytes).map_err(|error| error.to_string())?;
    let set: Value = serde_json::from_str(&text).map_err(|error| format!("it is not JSON: {error}"))?;
    let listed = set["keys"].as_array().ok_or("it is not a JSON Web Key Set: it has no list `keys`")?;
    let mut keys = Vec::new();
    for (index, key) in listed.iter().enumerate() {
        keys.extend(parse_key(key).map_err(|cause| format!("key {index} {cause}"))?);
    }
    if keys.len() > KEYS_MAX {
        return Err(format!("it has {} signing keys; the limit is {KEYS_MAX}", keys.len()));
    }
    if keys.is_empty() && !listed.is_empty() {
        return Err("it has no signing key of type RSA, P-256, P-384 or Ed25519".to_owned());
    }
    Ok(keys)
}

fn parse_key(key: &Value) -> Result<Option<Key>, String> {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
    if key["kty"] == "oct" || key.get("d").is_some() {
        return Err("is secret; the key set must have public keys only".to_owned());
    }
    if key.get("use").is_some_and(|purpose| purpose != "sig") {
        return Ok(None);
    }
    let part = |name: &str| key[name].as_str().filter(|it| !it.is_empty()).ok_or_else(|| format!("lacks `{name}`"));
    // Some providers put a zero before a number whose top bit is set, pad the text, or leave out a coordinate's leading zeros.
    let number = |name: &str| {
        let text = part(name)?.trim_end_matches('=').replace('+', "-").replace('/', "_");
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| format!("has no number as `{name}`"))?;
        Ok::<_, String>(Vec::from_iter(bytes.into_iter().skip_while(|byte| *byte == 0)))
    };
    let point = |width: usize| {
        let padded = |digits: Vec<u8>| {
            BASE64_URL_SAFE_NO_PAD.encode([vec![0; width.saturating_sub(digits.len())], digits].concat())
        };
        Ok::<_, String>(DecodingKey::from_ec_components(&padded(number("x")?), &padded(number("y")?)))
    };
    let mut rsa_bits = None;
    let (mut algorithms, decoded) = match (key["kty"].as_str(), key["crv"].as_str()) {
        (Some("RSA"), _) => {
            let (modulus, exponent) = (number("n")?, number("e")?);
            rsa_bits = Some(modulus.len() * 8);
            (
                vec![RS256, RS384, RS512, PS256, PS384, PS512],
                Ok(DecodingKey::from_rsa_raw_components(&modulus, &exponent)),
            )
        }
        (Some("EC"), Some("P-256")) => (vec![ES256], point(32)?),
        (Some("EC"), Some("P-384")) => (vec![ES384], point(48)?),
        (Some("OKP"), Some("Ed25519")) => (vec![EdDSA], DecodingKey::from_ed_components(part("x")?)),
        _ => return Ok(None),
    };
    if let Some(only) = key["alg"].as_str() {
        algorithms.retain(|algorithm| only.parse().ok() == Some(*algorithm));
    }
    let decoded = decoded.map_err(|error| format!("cannot be read: {error}"))?;
    let id = key["kid"].as_str().map(str::to_owned);
    Ok((!algorithms.is_empty()).then_some(Key { id, algorithms, key: decoded, rsa_bits }))
}
