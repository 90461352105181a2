//! Spans as OTLP/HTTP requests with JSON bodies, and the collector that they go to.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Response, Url};
use ringfleet_config::traces::{How, Message};
use ringfleet_connect::retry_after;
use ringfleet_env::Env;
use serde_json::{Value, json};

use super::ExportArgs;
use super::lineage::Placed;
use crate::error::{CtlError, CtlResult, chain};

const HEADERS_VARIABLE: &str = "OTEL_EXPORTER_OTLP_HEADERS";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A longer `Retry-After` is cut to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// A longer answer is not read.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// A collector's explanation is cut to this.
const MESSAGE_CHARS_MAX: usize = 300;
/// `SPAN_KIND_CONSUMER` and `STATUS_CODE_ERROR`.
const KIND_CONSUMER: u8 = 5;
const STATUS_ERROR: u8 = 2;

fn text(key: &str, value: impl ToString) -> Value {
    json!({ "key": key, "value": { "stringValue": value.to_string() } })
}

fn number(key: &str, value: impl Into<u64>) -> Value {
    json!({ "key": key, "value": { "intValue": value.into().to_string() } })
}

fn span(Placed { span, trace, parent, is_orphan }: &Placed, with_fields: bool) -> Value {
    let (start_ns, set) = (span.head.began_ns, span.actor.set.as_deref().unwrap_or_default());
    let end_ns = start_ns.saturating_add(span.duration_ns.into()).to_string();
    let about = |message: &Message| {
        let fields = with_fields.then(|| text("ringfleet.fields", &message.fields));
        Vec::from_iter([text("ringfleet.message", &message.name)].into_iter().chain(fields))
    };
    let key = &span.actor.key;
    let mut attributes = about(&span.message);
    attributes.extend([
        text("messaging.system", "ringfleet"),
        text("messaging.operation.type", "process"),
        text("messaging.destination.name", set),
        text("ringfleet.key", key.text.clone().unwrap_or_else(|| key.hash.to_string())),
        text("ringfleet.hlc", &span.hlc_text),
        text("ringfleet.actor_type", &span.actor_type),
        text("ringfleet.code_hash", format_args!("{:#018x}", span.code_hash)),
        text("ringfleet.device.kind", if span.gpu { "gpu" } else { "cpu" }),
        number("ringfleet.device", span.device),
        number("ringfleet.worker", span.worker),
    ]);
    attributes.extend(span.tables.iter().map(|(name, version)| number(&format!("ringfleet.table.{name}"), *version)));
    attributes.extend(is_orphan.then(|| text("ringfleet.gap", "the span that sent this message is missing")));
    let outputs = span.sends.iter().filter(|sent| matches!(sent.how, How::Publish | How::Reply));
    let events = outputs
        .map(|sent| json!({ "name": sent.to_string(), "timeUnixNano": end_ns, "attributes": about(&sent.message) }));
    json!({
        "traceId": trace.to_string(),
        "spanId": format!("{:016x}", span.id),
        "parentSpanId": parent.map(|id| format!("{id:016x}")).unwrap_or_default(),
        "name": format!("{set} {}", span.message.name),
        "kind": KIND_CONSUMER,
        "startTimeUnixNano": start_ns.to_string(),
        "endTimeUnixNano": end_ns,
        "attributes": attributes,
        "events": Vec::from_iter(events),
        "status": span.error.as_ref().map_or(json!({}), |error| json!({ "code": STATUS_ERROR, "message": error })),
    })
}

/// An `ExportTraceServiceRequest`. Each set is a service, and each node an instance of it.
pub(super) fn request(spans: &[Placed], with_fields: bool) -> Value {
    let mut resources = BTreeMap::<_, Vec<Value>>::new();
    for placed in spans {
        let set = placed.span.actor.set.as_deref().unwrap_or_default();
        resources.entry((set, &placed.span.node)).or_default().push(span(placed, with_fields));
    }
    let resources = resources.into_iter().map(|((set, node), spans)| {
        let attributes =
            [text("service.namespace", "ringfleet"), text("service.name", set), text("service.instance.id", node)];
        let scope = json!({ "name": "ringfleet", "version": env!("CARGO_PKG_VERSION") });
        json!({ "resource": { "attributes": attributes }, "scopeSpans": [{ "scope": scope, "spans": spans }] })
    });
    json!({ "resourceSpans": Vec::from_iter(resources) })
}

/// Why a collector has not taken a request.
pub(super) struct Untaken {
    pub reason: String,
    /// Whether the protocol allows another attempt.
    pub is_transient: bool,
    /// How long the collector wants to be left alone.
    pub wait: Duration,
}

/// The `partialSuccess` of a request that a collector has taken. The protocol forbids sending the rejected spans again.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Taken {
    pub rejected: u64,
    /// Why, or else a warning. May be empty.
    pub message: String,
}

impl Taken {
    /// Protobuf's JSON has two spellings of a name, and a 64-bit number is a string or a number.
    fn of(answer: &[u8]) -> Self {
        fn member<'a>(object: &'a Value, [name, other]: [&str; 2]) -> &'a Value {
            object.get(name).unwrap_or(&object[other])
        }
        let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
        let partial = member(&answer, ["partialSuccess", "partial_success"]);
        let rejected = member(partial, ["rejectedSpans", "rejected_spans"]);
        let rejected = rejected.as_f64().or_else(|| rejected.as_str()?.parse().ok()).unwrap_or(0.0) as u64;
        let message = member(partial, ["errorMessage", "error_message"]).as_str().unwrap_or_default();
        Self { rejected, message: message.replace(char::is_control, " ").chars().take(MESSAGE_CHARS_MAX).collect() }
    }
}

async fn read_answer(mut response: Response) -> Result<Vec<u8>, String> {
    let mut answer = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| chain(&error.without_url()))? {
        answer.extend_from_slice(&chunk);
        if answer.len() > ANSWER_BYTES_MAX {
            return Err(format!("it has more than {ANSWER_BYTES_MAX} bytes"));
        }
    }
    Ok(answer)
}

pub(super) struct Collector {
    client: Client,
    /// It may have a secret, so errors leave it out.
    url: Url,
}

/// `NAME=VALUE` separated by commas, with percent-encoded values. `None` if that is not what it is.
fn headers(list: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    for pair in list.split(',').filter(|pair| !pair.trim().is_empty()) {
        let (name, value) = pair.split_once('=')?;
        let mut parts = value.trim().split('%');
        let mut bytes = parts.next()?.as_bytes().to_vec();
        for part in parts {
            let (digits, rest) = part.split_at_checked(2)?;
            bytes.extend(hex::decode(digits).ok()?.into_iter().chain(rest.bytes()));
        }
        let mut value = HeaderValue::from_bytes(&bytes).ok()?;
        value.set_sensitive(true);
        headers.insert(HeaderName::try_from(name.trim()).ok()?, value);
    }
    Some(headers)
}

impl Collector {
    pub(super) fn new(args: &ExportArgs) -> CtlResult<Self> {
        let url = Url::parse(&format!("{}/v1/traces", args.otlp.trim_end_matches('/'))).ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https") && url.path().ends_with("/v1/traces"));
        let url =
            url.ok_or_else(|| CtlError::usage("reading --otlp", "expected http://HOST:PORT or https://HOST:PORT"))?;
        let headers = headers(&std::env::var(HEADERS_VARIABLE).unwrap_or_default()).ok_or_else(|| {
            CtlError::usage(format!("reading {HEADERS_VARIABLE}"), "expected NAME=VALUE, separated by commas")
        })?;
        // Fails only if the program has installed a provider already.
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // A redirect would take the headers elsewhere.
        let builder = Client::builder().redirect(Policy::none()).default_headers(headers).timeout(REQUEST_TIMEOUT);
        let mut builder = builder.user_agent(concat!("ringfleet/", env!("CARGO_PKG_VERSION")));
        if let Some(path) = &args.otlp_ca {
            let attempt = format!("reading {}", path.display());
            let pem = std::fs::read(path).map_err(|error| CtlError::usage(&attempt, error))?;
            let roots = Certificate::from_pem_bundle(&pem).ok().filter(|roots| !roots.is_empty());
            builder =
                builder.tls_certs_only(roots.ok_or_else(|| CtlError::usage(attempt, "it has no PEM certificate"))?);
        }
        let client = builder.build().map_err(|error| CtlError::failed("setting up the exporter", chain(&error)))?;
        Ok(Self { client, url })
    }

    pub(super) async fn post(&self, env: &Env, body: String) -> Result<Taken, Untaken> {
        let untaken = |reason, is_transient| Untaken { reason, is_transient, wait: Duration::ZERO };
        let response = self.client.post(self.url.clone()).body(body).send().await;
        let response = response.map_err(|error| untaken(chain(&error.without_url()), true))?;
        let status = response.status();
        if status.is_success() {
            // It may have rejected any of the spans, and would have the others twice after another attempt.
            let unread = |cause| untaken(format!("cannot read which spans the collector has taken: {cause}"), false);
            return read_answer(response).await.map(|answer| Taken::of(&answer)).map_err(unread);
        }
        let asked = response.headers().get(RETRY_AFTER).and_then(|it| retry_after(it.to_str().ok()?, env.wall_ms()));
        Err(Untaken {
            reason: format!("the collector answered {status}"),
            is_transient: matches!(status.as_u16(), 429 | 502 | 503 | 504),
            wait: RETRY_AFTER_MAX.min(asked.unwrap_or_default()),
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn rejected_spans_are_read_in_each_spelling() {
        for (answer, rejected, message) in [
            (r#"{"partialSuccess": {"rejectedSpans": "3", "errorMessage": "too\nold"}}"#, 3, "too old"),
            (r#"{"partial_success": {"rejected_spans": 2}}"#, 2, ""),
            (r#"{"partialSuccess": {"errorMessage": "deprecated"}}"#, 0, "deprecated"),
            (r#"{"partialSuccess": {}}"#, 0, ""),
            ("", 0, ""),
            ("[1]", 0, ""),
        ] {
            assert_eq!(super::Taken::of(answer.as_bytes()), super::Taken { rejected, message: message.into() });
        }
    }

    #[test]
    fn headers_are_pairs_with_percent_encoded_values() {
        let headers = super::headers("authorization=Basic%20a+b==, x-scope = 7").unwrap();
        assert_eq!((&headers["authorization"], &headers["x-scope"]), (&"Basic a+b==".parse().unwrap(), &7.into()));
        for bad in ["a", "a=%2", "a=%zz", "a=%0a", "a b=c"] {
            assert!(super::headers(bad).is_none(), "{bad}");
        }
    }
}
