//! Keeps web pages from using the gateway through a visitor's browser, unless their origin is allowed.

use std::net::IpAddr;

use axum::extract::{Request, State};
use axum::http::header::{self, HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::Options;
use crate::error::{ApiResult, Code};
use crate::routes::Shared;

pub async fn guard(State(shared): State<Shared>, request: Request, next: Next) -> Response {
    match allowed_origin(&shared.options, request.headers()) {
        Err(error) => error.into_response(),
        Ok(None) => next.run(request).await,
        Ok(Some(origin)) => {
            let is_preflight = request.method() == Method::OPTIONS;
            let mut response = if is_preflight { preflight() } else { next.run(request).await };
            let headers = response.headers_mut();
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("retry-after"));
            // A browser uses its certificate across origins only with this. The gateway reads no cookie.
            if shared.options.client_ca.is_some() {
                headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            }
            response
        }
    }
}

/// Keeps a response out of caches, and from being taken for a page.
pub async fn mark_as_data(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn preflight() -> Response {
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, last-event-id, traceparent, tracestate"),
        (header::ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}

/// The origin to answer with CORS headers, or `None` if no web page made the request.
fn allowed_origin(options: &Options, headers: &HeaderMap) -> ApiResult<Option<HeaderValue>> {
    // After DNS rebinding a page counts as same-origin, but still sends its own host name.
    if !options.needs_credentials() && !headers.get(HOST).is_some_and(is_loopback) {
        return Err(
            Code::Forbidden.because("without credentials, the Host header must be localhost or a loopback address")
        );
    }
    let refused = || Code::Forbidden.because("requests from this web page need `ringfleet gateway --allow-origin`");
    match headers.get(ORIGIN) {
        Some(origin) if options.allowed_origins.iter().any(|allowed| allowed == origin) => Ok(Some(origin.clone())),
        Some(origin) if options.console.is_some() && is_own(options, origin, headers) => Ok(None),
        Some(_) => Err(refused()),
        // Images, frames and links send no Origin, and could hold a subscription open.
        None if headers.get("sec-fetch-site").is_some_and(|site| site != "none" && site != "same-origin") => {
            Err(refused())
        }
        None => Ok(None),
    }
}

/// Whether the page came from this gateway. Browsers name the origin of every POST, also to the page's own server.
fn is_own(options: &Options, origin: &HeaderValue, headers: &HeaderMap) -> bool {
    let scheme: &[u8] = if options.tls.is_some() { b"https://" } else { b"http://" };
    headers.get(HOST).is_some_and(|host| origin.as_bytes().strip_prefix(scheme) == Some(host.as_bytes()))
}

fn is_loopback(host: &HeaderValue) -> bool {
    Authority::try_from(host.as_bytes()).is_ok_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    })
}

/// Whether `text` is written as browsers send an origin. Any other spelling would never match.
pub fn is_origin(text: &str) -> bool {
    let host = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    host.is_some_and(|host| {
        host.parse::<Authority>().is_ok() && !host.contains(['*', '@']) && host == host.to_lowercase()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_names_count_as_loopback() {
        for host in ["localhost", "LOCALHOST:7480", "127.0.0.1:1", "[::1]:7480"] {
            assert!(is_loopback(&HeaderValue::from_static(host)), "{host}");
        }
        for host in ["", "example.com", "localhost.example.com", "127.0.0.1.example.com:80", "192.0.2.1", "0.0.0.0"] {
            assert!(!is_loopback(&HeaderValue::from_static(host)), "{host}");
        }
    }

    #[test]
    fn an_origin_has_a_scheme_and_no_path_or_wildcard() {
        assert!(is_origin("https://app.example.com") && is_origin("http://localhost:3000"));
        for text in
            ["*", "null", "app.example.com", "https://*.example.com", "https://example.com/", "https://Example.com"]
        {
            assert!(!is_origin(text), "{text}");
        }
    }
}
