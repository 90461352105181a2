//! Tokens for SASL `OAUTHBEARER`, by OAuth's client credentials grant. They are pushed to the clients, so an idle one needs no poll.

use std::ffi::CString;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use ringfleet_env::Env;
use serde_json::Value;

use super::{Native, native};
use crate::failure::{Failure, Outcome};
use crate::http;
use crate::manifest::OAuth;

const ATTEMPT: &str = "getting an OAuth token";
/// Of a token whose issuer does not say.
const LIFETIME_DEFAULT_S: u64 = 120;
const LIFETIME_MAX_S: u64 = 86_400;
const RETRY_AFTER: Duration = Duration::from_secs(2);

struct Token {
    value: CString,
    expires_ms: u64,
    /// Half of its lifetime, which leaves the other half for an outage of the issuer.
    renew_after: Duration,
}

/// The current token, and the clients that use it.
pub(super) struct Tokens {
    env: Env,
    spec: OAuth,
    timeout: Duration,
    extensions: Vec<CString>,
    state: Mutex<(Token, Vec<Weak<dyn Native>>)>,
}

/// As RFC 6749 wants the client's name and secret in basic authentication.
fn form_encoded(text: &str) -> String {
    serde_urlencoded::to_string([("", text)]).unwrap_or_default().split_off(1)
}

async fn fetch(env: &Env, spec: &OAuth, timeout: Duration) -> Outcome<Token> {
    let (url, secret, asked_ms) =
        (http::url("kafka.sasl.oauth.url", &spec.url)?, spec.client_secret.read()?, env.wall_ms());
    let form = [
        ("grant_type", Some("client_credentials")),
        ("scope", spec.scope.as_deref()),
        ("audience", spec.audience.as_deref()),
    ];
    let request = http::build(http::client(spec.ca.as_deref(), timeout)?)?
        .post(url)
        .basic_auth(form_encoded(&spec.client_id.read()?), Some(form_encoded(&secret)))
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(serde_urlencoded::to_string(form).map_err(|error| Failure::fatal(ATTEMPT, error))?);
    let (status, answer) = http::json(request).await.map_err(|cause| Failure::transient(ATTEMPT, cause))?;
    let value = answer["access_token"].as_str().and_then(|token| CString::new(token).ok());
    let Some(value) = value.filter(|_| status.is_success()) else {
        // The description may repeat what was sent.
        let code = answer["error"].as_str().map_or("no token".to_owned(), |code| code.replace(&secret, "[secret]"));
        return Err(Failure::transient(
            ATTEMPT,
            format_args!("it answered {status}: {}", ringfleet_records::excerpt(&code)),
        ));
    };
    let lifetime_s = match &answer["expires_in"] {
        Value::String(digits) => digits.parse().ok(),
        number => number.as_u64(),
    };
    let lifetime_ms = lifetime_s.unwrap_or(LIFETIME_DEFAULT_S).clamp(1, LIFETIME_MAX_S) * 1000;
    Ok(Token { value, expires_ms: asked_ms + lifetime_ms, renew_after: Duration::from_millis(lifetime_ms / 2) })
}

impl Tokens {
    pub(super) async fn new(env: &Env, spec: &OAuth, timeout: Duration) -> Outcome<Self> {
        let extensions =
            spec.extensions.iter().flat_map(|(name, value)| [name, value]).map(|it| CString::new(it.as_str()));
        let extensions = extensions
            .collect::<Result<_, _>>()
            .map_err(|error| Failure::fatal("kafka.sasl.oauth.extensions", error))?;
        let state = Mutex::new((fetch(env, spec, timeout).await?, Vec::new()));
        Ok(Self { env: env.clone(), spec: spec.clone(), timeout, extensions, state })
    }

    fn state(&self) -> MutexGuard<'_, (Token, Vec<Weak<dyn Native>>)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn give(&self, client: &dyn Native, token: &Token) -> Outcome {
        let given = native::set_token(client.native(), (&token.value, token.expires_ms), &self.extensions);
        given.map_err(|cause| Failure::transient("using the OAuth token", cause))
    }

    /// Gives a client this token and all later ones.
    pub(super) fn enrol(&self, client: &Arc<dyn Native>) -> Outcome {
        let (token, clients) = &mut *self.state();
        clients.push(Arc::downgrade(client));
        self.give(&**client, token)
    }

    /// It may close a client whose handle was dropped meanwhile, which blocks.
    fn replace(&self, token: Token) -> Outcome {
        let mut state = self.state();
        state.0 = token;
        let clients = Vec::from_iter(state.1.iter().filter_map(Weak::upgrade));
        let given = clients.iter().try_for_each(|client| self.give(&**client, &state.0));
        drop(state);
        given
    }

    /// Runs until it is dropped. If the token expires meanwhile, Kafka ends the attempt, and the next one names the cause.
    pub(super) async fn renew(self: Arc<Self>) {
        let mut pause = self.state().0.renew_after;
        loop {
            self.env.sleep(pause).await;
            let renewed = async {
                let (token, tokens) = (fetch(&self.env, &self.spec, self.timeout).await?, self.clone());
                self.env.run_blocking(move || tokens.replace(token)).await
            };
            pause = match renewed.await {
                Ok(()) => self.state().0.renew_after,
                Err(failure) => {
                    if pause != RETRY_AFTER {
                        tracing::warn!(%failure, "the token is not renewed yet");
                    }
                    RETRY_AFTER
                }
            };
        }
    }
}
