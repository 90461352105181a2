//! HTTP clients for webhooks, schema registries and token endpoints.

use std::path::Path;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, ClientBuilder, Url};
use ringfleet_config::error::chain;

use crate::failure::{Failure, Outcome};
use crate::secret::Setting;

/// Its path may be a secret, so errors leave it out.
pub(crate) fn url(field: &str, setting: &Setting) -> Outcome<Url> {
    let url = Url::parse(&setting.read()?).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| Failure::fatal(field, "expected http://HOST/PATH or https://HOST/PATH"))
}

pub(crate) fn read(path: &Path) -> Outcome<Vec<u8>> {
    std::fs::read(path).map_err(|error| Failure::fatal(format_args!("reading {}", path.display()), error))
}

/// `ca` replaces the system's roots.
pub(crate) fn client(ca: Option<&Path>, timeout: Duration) -> Outcome<ClientBuilder> {
    // Fails only if the program has installed a provider already.
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    // A redirect would turn a POST into a GET, whose success would lose its body.
    let builder = Client::builder()
        .redirect(Policy::none())
        .user_agent(concat!("ringfleet/", env!("CARGO_PKG_VERSION")))
        .timeout(timeout);
    let Some(path) = ca else { return Ok(builder) };
    let roots = Certificate::from_pem_bundle(&read(path)?).ok().filter(|roots| !roots.is_empty());
    let roots =
        roots.ok_or_else(|| Failure::fatal(format_args!("reading {}", path.display()), "it has no PEM certificate"));
    Ok(builder.tls_certs_only(roots?))
}

pub(crate) fn build(builder: ClientBuilder) -> Outcome<Client> {
    builder.build().map_err(|error| Failure::fatal("setting up an HTTP client", chain(&error)))
}

/// The status and the body of the answer. A body that is not JSON is null.
#[cfg(feature = "kafka")]
pub(crate) async fn json(request: reqwest::RequestBuilder) -> Result<(reqwest::StatusCode, serde_json::Value), String> {
    const BODY_BYTES_MAX: usize = 8 << 20;
    let failed = |error: reqwest::Error| chain(&error.without_url());
    let (mut response, mut body) = (request.send().await.map_err(failed)?, Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > BODY_BYTES_MAX {
            return Err(format!("its answer is longer than {} MiB", BODY_BYTES_MAX >> 20));
        }
    }
    Ok((response.status(), serde_json::from_slice(&body).unwrap_or_default()))
}
