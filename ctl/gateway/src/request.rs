//! What every API request goes through: authentication, admission, parameters and the JSON body.

use std::collections::HashMap;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use ringfleet_client::{Session, WhenSlow};
use ringfleet_config::by_name::NamedSet;
use ringfleet_env::Instant;
use ringfleet_proto::control::{Role, Verb, allowed};
use ringfleet_records::{Key, KeyForm};
use serde::Deserialize;
use tokio::sync::OwnedSemaphorePermit;

use crate::error::{ApiError, ApiResult, Code};
use crate::routes::Shared;

/// The longest timeout that a request may ask for, unless the default is longer.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Query {
    timeout_ms: Option<String>,
    key_form: Option<String>,
    when_slow: Option<String>,
    /// `topics::subscribe` acts on this and on `ticket`, before there is a call.
    on_error: Option<String>,
    #[serde(rename = "ticket")]
    _ticket: Option<String>,
}

/// An authenticated request that holds one of the gateway's slots.
pub struct Call {
    pub shared: Shared,
    pub parts: Parts,
    pub key_form: KeyForm,
    pub when_slow: WhenSlow,
    role: Role,
    path: HashMap<String, String>,
    body: Option<Body>,
    timeout: Duration,
    deadline: Instant,
    _slot: OwnedSemaphorePermit,
}

impl FromRequest<Shared> for Call {
    type Rejection = ApiError;

    async fn from_request(request: Request, shared: &Shared) -> ApiResult<Self> {
        let (mut parts, body) = request.into_parts();
        let role = shared.role(&parts)?;
        let slot = shared.requests.clone().try_acquire_owned().map_err(|_| {
            Code::Busy.because(format!("the gateway has {} requests in progress", shared.options.requests_max))
        })?;
        let path = Path::from_request_parts(&mut parts, shared).await;
        let Path(path) = path.map_err(|rejection| Code::BadRequest.because(rejection.body_text()))?;
        let query: Query = serde_urlencoded::from_str(parts.uri.query().unwrap_or_default())
            .map_err(|error| Code::BadRequest.because(format!("in the query string: {error}")))?;

        let key_form = query.key_form.map_or(Ok(KeyForm::Auto), |form| form.parse());
        let key_form = key_form.map_err(|_| Code::BadRequest.because("key_form must be auto, u64 or text"))?;
        let when_slow = match query.when_slow.as_deref() {
            // By default, a stalled reader must not slow the cluster down.
            None | Some("skip") => WhenSlow::Skip,
            Some("backpressure") => WhenSlow::Backpressure,
            Some(_) => return Err(Code::BadRequest.because("when_slow must be skip or backpressure")),
        };
        if !matches!(query.on_error.as_deref(), None | Some("status" | "event")) {
            return Err(Code::BadRequest.because("on_error must be status or event"));
        }
        let longest = TIMEOUT_MAX.max(shared.options.timeout);
        let timeout =
            query.timeout_ms.map_or(Some(shared.options.timeout), |ms| ms.parse().ok().map(Duration::from_millis));
        let timeout = timeout
            .filter(|timeout| !timeout.is_zero() && *timeout <= longest)
            .ok_or_else(|| Code::BadRequest.because(format!("timeout_ms must be from 1 to {}", longest.as_millis())))?;
        let (shared, deadline) = (shared.clone(), shared.env.now() + timeout);
        Ok(Self { shared, parts, key_form, when_slow, role, path, body: Some(body), timeout, deadline, _slot: slot })
    }
}

impl Call {
    /// Applies the cluster's table of roles to the caller (C11).
    pub fn authorize(&self, verb: Verb) -> ApiResult<()> {
        if allowed(self.role, verb) {
            return Ok(());
        }
        Err(Code::Forbidden.because(format!("the role {} may not make this request", self.role)))
    }

    /// A parameter that the route has in its path.
    pub fn parameter(&self, name: &str) -> &str {
        self.path.get(name).map_or("", String::as_str)
    }

    pub fn time_left(&self) -> Duration {
        self.deadline - self.shared.env.now()
    }

    pub async fn session(&mut self) -> ApiResult<Session> {
        self.shared.sessions.shared(self.time_left()).await
    }

    /// The set in the path, as `session` knows it.
    pub async fn set(&mut self, session: &Session) -> ApiResult<NamedSet> {
        let (name, timeout) = (self.parameter("set"), self.time_left());
        Ok(NamedSet::find(&self.shared.client, session, name, timeout).await?)
    }

    /// The key in the path.
    pub fn key(&self, set: &NamedSet) -> ApiResult<Key> {
        set.keys(self.key_form).read(self.parameter("key")).map_err(|error| Code::BadRequest.because(error))
    }

    /// Reads the body. The request's timeout starts anew after it.
    pub async fn json_body(&mut self) -> ApiResult<Bytes> {
        let media_type = self.parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
        if !media_type.is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case("application/json")) {
            return Err(Code::UnsupportedMediaType.because("send `Content-Type: application/json`"));
        }
        let limit = self.shared.options.body_bytes_max;
        let too_large = || Code::TooLarge.because(format!("the body is larger than {limit} bytes"));
        let body = self.body.take().unwrap_or_default();
        if body.size_hint().lower() > limit as u64 {
            return Err(too_large());
        }
        let bytes = match self.shared.env.timeout(BODY_TIMEOUT, Limited::new(body, limit).collect()).await {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(too_large()),
            Ok(Err(error)) => return Err(Code::BadRequest.because(format!("reading the body: {error}"))),
            Err(_) => return Err(Code::RequestTimeout.because(format!("the body took more than {BODY_TIMEOUT:?}"))),
        };
        self.deadline = self.shared.env.now() + self.timeout;
        Ok(bytes)
    }
}

/// A body as text.
pub fn text(body: &[u8]) -> ApiResult<&str> {
    std::str::from_utf8(body).map_err(|error| Code::BadRequest.because(format!("the body is not UTF-8: {error}")))
}
