//! An HTTP endpoint as a destination. A batch counts as stored once it is answered with 2xx, and no answer drops one.

use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Client, StatusCode, Url};
use ringfleet_config::error::chain;
use ringfleet_env::Env;

use super::Destination;
use super::event::{Event, Form};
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

pub(super) struct Endpoint {
    env: Env,
    client: Client,
    /// Its path may be a secret, so errors leave it out.
    url: Url,
    form: Form,
    /// It shrinks when a request is refused for its size.
    batch_max: usize,
    stored: u64,
}

impl Endpoint {
    pub(super) fn open(context: &Context<'_>, spec: &Webhook, form: &Form) -> Outcome<Self> {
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
        Ok(Self { env: context.env.clone(), client, url, form: form.clone(), batch_max, stored: 0 })
    }
}

impl Destination for Endpoint {
    const NAME: &'static str = "the webhook";

    fn stored(&self) -> u64 {
        self.stored
    }

    async fn write(&mut self, events: &[Event]) -> Outcome<usize> {
        let attempt = format!("posting {} to the webhook", events[0]);
        let (count, response) = loop {
            let (mut body, mut count) = (Vec::new(), 0);
            while count < events.len().min(self.batch_max) && body.len() < BODY_BYTES {
                body.push(if count == 0 { b'[' } else { b',' });
                self.form.write_json(&events[count], &mut body)?;
                count += 1;
            }
            body.push(b']');
            let response = self.client.post(self.url.clone()).body(body).send().await;
            let response = response.map_err(|error| Failure::transient(&attempt, chain(&error.without_url())))?;
            if response.status() != StatusCode::PAYLOAD_TOO_LARGE || count == 1 {
                break (count, response);
            }
            self.batch_max = count / 2;
        };
        if !response.status().is_success() {
            let asked = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok());
            let wait = asked.and_then(|asked| retry_after(asked, self.env.wall_ms()));
            self.env.sleep(RETRY_AFTER_MAX.min(wait.unwrap_or_default())).await;
            let is_large = response.status() == StatusCode::PAYLOAD_TOO_LARGE;
            let remedy = if is_large { " to this one message; raise the receiver's limit on bodies" } else { "" };
            return Err(Failure::transient(attempt, format_args!("it answered {}{remedy}", response.status())));
        }
        self.stored = events[count - 1].position.map_or(self.stored, |position| position.offset + 1);
        Ok(count)
    }
}
