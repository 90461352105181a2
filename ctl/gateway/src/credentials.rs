//! The TLS certificate and bearer tokens, reloaded when their files change, and who a caller is (C11).

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use ring::hmac;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_config::yaml;
use ringfleet_control::Role;
use ringfleet_control::credentials::{Credential, Holder};
use ringfleet_env::Disk;
use ringfleet_link::{PeerId, issued_ms, key_digest};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use serde::Deserialize;

use crate::Options;
use crate::error::{ApiResult, Code};
use crate::oidc::Provider;
use crate::principal::{Denial, Grant, Principal, is_for_users};
use crate::routes::{GatewayState, Shared};
use crate::tickets::{self, Ticket, TokenId};

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const TOKEN_BYTES_MIN: usize = 24;

static ANYBODY: LazyLock<Principal> = LazyLock::new(|| Principal::new("anonymous", Arc::new(Grant::of(Role::Client))));

/// The certificate that a connection presented. TLS has verified it.
#[derive(Clone, Debug)]
pub struct ClientCertificate(pub(crate) CertificateDer<'static>);

impl ClientCertificate {
    fn identify(&self, gateway: &GatewayState) -> Result<Principal, Denial> {
        let peer = PeerId::of_certificate(&self.0).ok().filter(|peer| peer.cluster() == gateway.options.cluster);
        let tenancy = peer.as_ref().map(|peer| peer.tenancy().clone()).unwrap_or_default();
        let holder =
            peer.and_then(|peer| Some(Holder { role: Role::from_name(peer.role().as_str())?, name: peer.full_name() }));
        let holder = holder.filter(|holder| is_for_users(holder.role)).ok_or_else(|| {
            Code::Forbidden.because("the certificate is not of a client, viewer or operator of this cluster")
        })?;
        let view = gateway.security.view(gateway.env.now())?;
        let listed = |names: &Vec<String>| tenancy.is_limited().then(|| names.clone());
        let grant = Arc::new(Grant {
            role: holder.role,
            tenant: Some(tenancy.tenant().to_owned()),
            generation: None,
            sets: listed(&tenancy.sets),
            topics: listed(&tenancy.topics),
            messages_per_second: view.rate_limit(&holder),
        });
        let principal = Principal { who: holder.to_string().into(), key: key_digest(&self.0), grant };
        let credential = Credential { holder, key: principal.key.clone() };
        if let Some(reason) = view.refusal(&credential, Some(issued_ms(&self.0))) {
            return Err(principal.deny(Code::Unauthenticated.because(reason)));
        }
        Ok(principal)
    }
}

/// Marks a request whose ticket is valid, with the digest of the token that signed it.
#[derive(Clone, Debug)]
pub struct TicketHolder(Vec<u8>);

/// What a bearer token stands for.
#[derive(Debug)]
struct Known {
    principal: Principal,
    ticket_key: hmac::Key,
}

#[derive(Default)]
pub struct Credentials {
    pub tls: Option<Arc<ServerConfig>>,
    /// The same, but it negotiates HTTP/2.
    pub tls_for_grpc: Option<Arc<ServerConfig>>,
    /// Keyed by SHA-256, so that the time of a lookup says nothing about a token.
    tokens: HashMap<Vec<u8>, Known>,
    oidc: Option<Provider>,
    /// The files that these were made from.
    contents: Vec<Vec<u8>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenFile {
    tokens: Vec<Token>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Token {
    name: String,
    role: Role,
    tenant: Option<String>,
    tenant_generation: Option<u32>,
    token: String,
    sets: Option<Vec<String>>,
    topics: Option<Vec<String>>,
    messages_per_second: Option<u64>,
}

impl Credentials {
    pub fn load(disk: &dyn Disk, options: &Options) -> CtlResult<Self> {
        let mut contents = Vec::new();
        let mut read = |path: &Path| -> CtlResult<Vec<u8>> {
            let bytes = disk.read(path).map_err(|error| CtlError::usage("reading the gateway's credentials", error))?;
            contents.push(bytes.clone());
            Ok(bytes)
        };
        let mut loaded = Self::default();
        if let Some(path) = &options.tokens {
            loaded.tokens = parse_tokens(&path.display().to_string(), &read(path)?)?;
        }
        loaded.oidc = options.oidc.as_deref().map(|path| Provider::load(path, &mut read)).transpose()?;
        if let Some((chain, key)) = &options.tls {
            let client_ca = options.client_ca.as_deref().map(&mut read).transpose()?;
            let attempt = format!("using the certificate {} with the key {}", chain.display(), key.display());
            let config = tls_config(&read(chain)?, &read(key)?, client_ca.as_deref());
            let mut config = config.map_err(|error| CtlError::usage(attempt, error))?;
            loaded.tls = Some(Arc::new(config.clone()));
            config.alpn_protocols = vec![b"h2".to_vec()];
            loaded.tls_for_grpc = Some(Arc::new(config));
        }
        Ok(Self { contents, ..loaded })
    }

    /// A ticket takes precedence over a bearer token, and that over a certificate. A gateway without credentials takes everybody
    /// for a client.
    pub fn identify(&self, gateway: &GatewayState, request: &Parts) -> Result<Principal, Denial> {
        if !gateway.options.needs_credentials() {
            return Ok(ANYBODY.clone());
        }
        if let Some(TicketHolder(token)) = request.extensions.get::<TicketHolder>() {
            return Ok(self.tokens.get(token).ok_or_else(tickets::invalid)?.principal.clone());
        }
        if request.headers.contains_key(AUTHORIZATION) {
            let token = bearer(&request.headers).unwrap_or_default();
            let digest = digest(token);
            return match (self.tokens.get(&digest), &self.oidc) {
                (Some(known), _) => Ok(known.principal.clone()),
                (None, Some(provider)) => provider.identify(token, digest, gateway.env.wall_ms()),
                _ => Err(Code::Unauthenticated.because("the Authorization header has no valid bearer token").into()),
            };
        }
        let missing = "send `Authorization: Bearer TOKEN` or a client certificate";
        let peer = request.extensions.get::<ClientCertificate>();
        peer.ok_or_else(|| Code::Unauthenticated.because(missing))?.identify(gateway)
    }

    /// What signs tickets for a request's bearer token.
    pub fn signer(&self, headers: &HeaderMap) -> Option<(TokenId, hmac::Key)> {
        let (digest, known) = self.tokens.get_key_value(&digest(bearer(headers)?))?;
        Some((*digest.first_chunk()?, known.ticket_key.clone()))
    }

    pub fn redeem(&self, ticket: &str, topic: &str, now_unix_ms: u64) -> ApiResult<TicketHolder> {
        let ticket = Ticket::decode(ticket).ok_or_else(tickets::invalid)?;
        let signer = self.tokens.iter().find(|(digest, _)| digest.starts_with(&ticket.token));
        let (digest, known) = signer.ok_or_else(tickets::invalid)?;
        ticket.verify(&known.ticket_key, topic, now_unix_ms)?;
        Ok(TicketHolder(digest.clone()))
    }
}

/// Publishes new credentials whenever the files change. Invalid files leave the current ones in use.
pub async fn reload(shared: Shared) {
    let (env, current) = (&shared.env, &shared.credentials);
    let mut last_error = None;
    loop {
        env.sleep(RELOAD_INTERVAL).await;
        let (disk, options) = (env.disk(), shared.options.clone());
        match env.run_blocking(move || Credentials::load(&*disk, &options)).await {
            Ok(loaded) => {
                last_error = None;
                if loaded.contents != current.borrow().contents {
                    current.send_replace(Arc::new(loaded));
                    tracing::info!("reloaded the credentials");
                }
            }
            Err(error) if last_error.as_ref() != Some(&error) => {
                tracing::warn!(%error, "cannot reload the credentials; keeping the current ones");
                last_error = Some(error);
            }
            Err(_) => {}
        }
        shared.metrics.credentials_stale.set(last_error.is_some().into());
    }
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let words = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ');
    words.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token.trim())
}

fn digest(token: &str) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA256, token.as_bytes()).as_ref().to_vec()
}

fn parse_tokens(path: &str, bytes: &[u8]) -> CtlResult<HashMap<Vec<u8>, Known>> {
    let attempt = format!("reading {path}");
    let text = yaml::decode(bytes).map_err(|error| CtlError::usage(&attempt, error))?;
    // An empty file may be half-written. `tokens: []` revokes every token.
    let file: TokenFile = yaml::single(path, &text)?.ok_or_else(|| CtlError::usage(&attempt, "the file is empty"))?;
    let mut tokens = HashMap::new();
    for Token { name, role, tenant, tenant_generation, token, sets, topics, messages_per_second } in file.tokens {
        let generation = tenant_generation.or(Some(1));
        let principal = Principal::new(
            format!("token/{name}"),
            Arc::new(Grant { role, tenant, generation, sets, topics, messages_per_second }),
        );
        let known = Known { principal, ticket_key: hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes()) };
        let cause = if let Err(cause) = known.principal.grant.check() {
            cause.to_owned()
        } else if token.len() < TOKEN_BYTES_MIN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            format!("must have at least {TOKEN_BYTES_MIN} ASCII characters and no spaces")
        } else if tokens.insert(digest(&token), known).is_some() {
            "equals an earlier one".to_owned()
        } else {
            continue;
        };
        return Err(CtlError::usage(attempt, format!("token `{name}` {cause}")));
    }
    Ok(tokens)
}

fn tls_config(chain: &[u8], key: &[u8], client_ca: Option<&[u8]>) -> Result<ServerConfig, Box<dyn std::error::Error>> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = match client_ca {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(pem) => {
            let mut roots = RootCertStore::empty();
            for root in CertificateDer::pem_slice_iter(pem) {
                roots.add(root?)?;
            }
            // Probes and token holders connect without a certificate; each request is authorised by itself.
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone())
                .allow_unauthenticated()
                .build()?
        }
    };
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>()?;
    if chain.is_empty() {
        return Err("the certificate file has no PEM certificate".into());
    }
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| "the key file has no PEM private key")?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    // A resumed session would skip the expiry check of the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_token_is_named_without_being_shown() {
        let good = "{name: a, role: client, token: abcdefghijklmnopqrstuvwxyz}";
        assert_eq!(parse_tokens("t.yaml", format!("tokens: [{good}]").as_bytes()).unwrap().len(), 1);
        for (text, cause) in [
            (String::new(), "the file is empty"),
            (format!("tokens: [{}]", good.replace("client", "node")), "token `a` must have the role"),
            (format!("tokens: [{}]", good.replace("client", "viewer, sets: [a]")), "token `a` lists sets or topics"),
            (format!("tokens: [{}]", good.replace("client", "client, messages_per_second: 0")), "at least 1 message"),
            (format!("tokens: [{}]", good.replace("xyz", "")), "token `a` must have at least 24"),
            (format!("tokens: [{good}, {}]", good.replace("a,", "b,")), "token `b` equals an earlier one"),
        ] {
            let error = parse_tokens("t.yaml", text.as_bytes()).unwrap_err().text;
            assert!(error.contains(cause) && !error.contains("abcdef"), "{error}");
        }
    }
}
