//! An HTTP endpoint as a destination. A batch counts as stored once it is answered with 2xx, and no answer drops one.

use std::cell::Cell;
use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Client, StatusCode, Url};
use ringfleet_config::error::chain;
use ringfleet_env::Env;

use super::Destination;
use super::event::{Event, Form};
use super::regrowth::Regrowth;
use crate::failure::{Failure, Outcome};
use crate::manifest::Webhook;
use crate::run::Context;
use crate::{http, retry_after};

const BATCH_DEFAULT: usize = 100;
/// A request ends once its body is this large.
const BODY_BYTES: usize = 512 << 10;
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// A longer `Retry-After` is cut to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// Answers that no message causes.
const ABOUT_THE_RECEIVER: [u16; 7] = [401, 404, 405, 407, 429, 502, 503];
/// Answers after which a smaller batch follows at once.
const ABOUT_THE_BODY: [u16; 3] = [400, 413, 422];

/// How many messages a request may have besides `batch_max`. It outlives the attempts.
#[derive(Clone, Copy, Default)]
pub(super) struct BatchSize {
    limit: Option<usize>,
    regrowth: Regrowth,
}

impl BatchSize {
    fn accepted(mut self) -> Self {
        if self.regrowth.accept() {
            self.limit = self.limit.and_then(|limit| limit.checked_mul(2));
        }
        self
    }

    fn refused(mut self, count: usize) -> Self {
        self.regrowth.refuse();
        Self { limit: Some(count.div_ceil(2)), ..self }
    }
}

pub(super) struct Endpoint<'a> {
    env: Env,
    client: Client,
    /// Its path may be a secret, so errors leave it out.
    url: Url,
    form: Form,
    batch_max: usize,
    size: &'a Cell<BatchSize>,
    stored: u64,
}

impl<'a> Endpoint<'a> {
    pub(super) fn open(context: &Context<'_>, spec: &Webhook, form: &Form, size: &'a Cell<BatchSize>) -> Outcome<Self> {
        let url = http::url("webhook.url", &spec.url)?;
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        for (name, setting) in &spec.headers {
            let invalid =
                || Failure::fatal("webhook.headers", format_args!("{name:?} or its value is not valid in HTTP"));
            let mut value = HeaderValue::try_from(setting.read()?).map_err(|_| invalid())?;
            value.set_sensitive(true);
            headers.insert(HeaderName::try_from(name).map_err(|_| invalid())?, value);
        }
        let builder = http::client(spec.ca.as_deref(), spec.timeout.unwrap_or(TIMEOUT_DEFAULT))?;
        let client = http::build(builder.default_headers(headers))?;
        let batch_max = spec.batch_max.map_or(BATCH_DEFAULT, usize::from);
        Ok(Self { env: context.env.clone(), client, url, form: form.clone(), batch_max, size, stored: 0 })
    }

    /// The body of the next request, and how many events it has.
    fn body(&self, events: &[Event]) -> Outcome<(Vec<u8>, usize)> {
        let most = events.len().min(self.batch_max).min(self.size.get().limit.unwrap_or(usize::MAX));
        let (mut body, mut count) = (Vec::new(), 0);
        while count < most && body.len() < BODY_BYTES {
            body.push(if count == 0 { b'[' } else { b',' });
            self.form.write_json(&events[count], &mut body)?;
            count += 1;
        }
        body.push(b']');
        Ok((body, count))
    }

    /// Halves the batches after a failure that one of these messages may have caused. In the end that message fails alone.
    fn narrow(&self, failure: Failure, events: &[Event]) -> Failure {
        self.size.update(|size| size.refused(events.len()));
        match events {
            [only] => failure.advising(only.how_to_skip()),
            _ => failure.advising(format_args!("the request had {} messages, so smaller ones follow", events.len())),
        }
    }
}

impl Destination for Endpoint<'_> {
    const NAME: &'static str = "the webhook";

    fn stored(&self) -> u64 {
        self.stored
    }

    async fn write(&mut self, events: &[Event]) -> Outcome<usize> {
        let attempt = format!("posting {} to the webhook", events[0]);
        loop {
            let (body, count) = self.body(events)?;
            let response = match self.client.post(self.url.clone()).body(body).send().await {
                Ok(response) => response,
                Err(error) => {
                    let may_be_content = !error.is_connect();
                    let failure = Failure::transient(attempt, chain(&error.without_url()));
                    return Err(if may_be_content { self.narrow(failure, &events[..count]) } else { failure });
                }
            };
            let status = response.status();
            if status.is_success() {
                self.size.update(BatchSize::accepted);
                self.stored = events[count - 1].position.map_or(self.stored, |position| position.offset + 1);
                return Ok(count);
            }
            let asked = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok());
            let wait = asked.and_then(|asked| retry_after(asked, self.env.wall_ms()));
            self.env.sleep(RETRY_AFTER_MAX.min(wait.unwrap_or_default())).await;
            let is_large = status == StatusCode::PAYLOAD_TOO_LARGE && count == 1;
            let remedy = if is_large { " to this one message; raise the receiver's limit on bodies" } else { "" };
            let failure = Failure::transient(&attempt, format_args!("it answered {status}{remedy}"));
            if status.is_redirection() || ABOUT_THE_RECEIVER.contains(&status.as_u16()) {
                return Err(failure);
            }
            let failure = self.narrow(failure, &events[..count]);
            if count == 1 || !ABOUT_THE_BODY.contains(&status.as_u16()) {
                return Err(failure);
            }
        }
    }
}
