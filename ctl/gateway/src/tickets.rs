//! Tickets: credentials for a browser's `EventSource`, which cannot send a header.
//!
//! URLs end up in logs, so a ticket opens one topic, for a minute, and does nothing else. It is signed with the bearer token that asked
//! for it. So every gateway with that token accepts it without shared state, and removing the token revokes it.

use ring::hmac;
use ringfleet_config::by_name::check_topic;
use serde_json::json;

use crate::access::Action;
use crate::error::{ApiResult, Code, json_response};
use crate::request::HttpCall;

const LIFETIME_MS: u64 = 60_000;
const TAG_BYTES: usize = 32;

/// Names a token without revealing it: the start of its SHA-256.
pub type TokenId = [u8; 8];

pub struct Ticket {
    pub token: TokenId,
    expires_unix_ms: u64,
    tag: [u8; TAG_BYTES],
}

fn signed_bytes(topic: &str, expires_unix_ms: u64) -> Vec<u8> {
    [&b"ringfleet topic ticket 1"[..], &expires_unix_ms.to_be_bytes(), topic.as_bytes()].concat()
}

fn encode(token: TokenId, key: &hmac::Key, topic: &str, expires_unix_ms: u64) -> String {
    let tag = hmac::sign(key, &signed_bytes(topic, expires_unix_ms));
    hex::encode([&token[..], &expires_unix_ms.to_be_bytes(), tag.as_ref()].concat())
}

impl Ticket {
    pub fn decode(text: &str) -> Option<Self> {
        let bytes = hex::decode(text).ok()?;
        let (token, rest) = bytes.split_first_chunk()?;
        let (expiry, tag) = rest.split_first_chunk()?;
        Some(Self { token: *token, expires_unix_ms: u64::from_be_bytes(*expiry), tag: tag.try_into().ok()? })
    }

    pub fn verify(&self, key: &hmac::Key, topic: &str, now_unix_ms: u64) -> ApiResult<()> {
        hmac::verify(key, &signed_bytes(topic, self.expires_unix_ms), &self.tag).map_err(|_| invalid())?;
        if now_unix_ms >= self.expires_unix_ms {
            return Err(Code::Unauthenticated.because("the ticket has expired; request another"));
        }
        Ok(())
    }
}

pub fn invalid() -> crate::error::ApiError {
    Code::Unauthenticated.because("the ticket is not valid for this topic, or its token was removed")
}

/// Answers with the URL to give to `EventSource`. It has no ticket if the gateway needs no credentials.
pub async fn issue(HttpCall { call, path, .. }: HttpCall) -> ApiResult {
    let (shared, topic) = (&call.shared, path.named("topic").to_owned());
    call.authorize(Action::Subscribe, &topic)?;
    let mut signer = None;
    if shared.options.needs_credentials() {
        let missing = || {
            Code::Forbidden
                .because("a ticket is issued for a bearer token of --tokens, not for a certificate or by OIDC")
        };
        signer = Some(shared.credentials.borrow().signer(&call.parts.headers).ok_or_else(missing)?);
    }
    // `EventSource` would hide this error from its page.
    let timeout = call.time_left() / 2;
    check_topic(&call.tenant.client, &topic, timeout).await?;
    let expires_unix_ms = shared.env.wall_ms() + LIFETIME_MS;
    let path = call.parts.uri.path();
    let mut url = format!("{}?on_error=event", path.strip_suffix("/tickets").unwrap_or(path));
    if let Some((token, key)) = signer {
        url += &format!("&ticket={}", encode(token, &key, &topic, expires_unix_ms));
    }
    Ok(json_response(&json!({ "url": url, "expires_unix_ms": expires_unix_ms })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_opens_only_its_topic_with_its_token_until_it_expires() {
        let [key, other] = [b"one", b"two"].map(|token| hmac::Key::new(hmac::HMAC_SHA256, token));
        let text = encode([7; 8], &key, "alerts", 1000);
        let opens = |text: &str, key: &hmac::Key, topic: &str, now: u64| {
            Ticket::decode(text).is_some_and(|ticket| ticket.token == [7; 8] && ticket.verify(key, topic, now).is_ok())
        };
        assert!(opens(&text, &key, "alerts", 999));
        assert!(!opens(&text, &key, "alerts", 1000));
        assert!(!opens(&text, &key, "alert", 0) && !opens(&text, &other, "alerts", 0));
        assert!(!opens(&format!("{text}00"), &key, "alerts", 0));
        for at in 0..text.len() {
            let (before, after) = (&text[..at], &text[at + 1..]);
            let digit = if text.as_bytes()[at] == b'f' { 'e' } else { 'f' };
            for changed in [before.to_owned(), format!("{before}{digit}{after}"), format!("{before}é{after}")] {
                assert!(!opens(&changed, &key, "alerts", 0), "{changed}");
            }
        }
    }
}
