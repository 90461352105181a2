//! One HTTP GET, for the `/metrics` and `/readyz` pages of our own processes. No redirects, no TLS, no keep-alive.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, join, select};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::header::{CONNECTION, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use ringfleet_env::Env;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::{CtlError, CtlResult, chain};

/// Bytes of a page. A longer one is an error.
const PAGE_BYTES_MAX: usize = 16 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body of `http://<addr><path>`, if the status is 200.
pub async fn get(env: &Env, addr: &str, path: &str, timeout: Duration) -> CtlResult<String> {
    let attempt = format!("reading http://{addr}{path}");
    let fetch = async {
        let stream = TcpStream::connect(addr).await.map_err(|error| CtlError::unreachable(&attempt, error))?;
        exchange(stream, addr, path).await.map_err(|error| match error.source() {
            Some(cause) if cause.is::<std::io::Error>() => CtlError::unreachable(&attempt, chain(&*error)),
            _ => CtlError::failed(&attempt, chain(&*error)),
        })
    };
    env.timeout(timeout, fetch).await.map_err(|elapsed| CtlError::unreachable(&attempt, elapsed))?
}

async fn exchange(stream: impl AsyncRead + AsyncWrite + Unpin, host: &str, path: &str) -> Result<String, BoxError> {
    let request = Request::get(path).header(HOST, host).header(CONNECTION, "close").body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let page = pin!(async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let bytes = Limited::new(body, PAGE_BYTES_MAX).collect().await?.to_bytes();
        let text = String::from_utf8_lossy(&bytes);
        match head.status {
            StatusCode::OK => Ok(text.into_owned()),
            status => Err(format!("status {}: {}", status.as_u16(), text.lines().next().unwrap_or("")).into()),
        }
    });
    // The connection is polled here, not spawned, so that a timeout closes the socket. Its errors reach `page`.
    match select(page, connection).await {
        Either::Left((page, _)) => page,
        Either::Right((_, page)) => page.await,
    }
}

/// The body of a complete HTTP response, decoded as [`get`] does.
///
/// # Errors
/// What is wrong with the response, or its status if that is not 200.
pub fn body(reply: &[u8]) -> Result<String, String> {
    let (client, mut server) = tokio::io::duplex(usize::MAX);
    let serve = async move {
        // hyper rejects a response that arrives before its request.
        server.read_u8().await?;
        server.write_all(reply).await
    };
    // Both ends are in memory, so polling alone makes progress.
    let mut both = pin!(tokio::task::unconstrained(join(exchange(client, "localhost", "/"), serve)));
    loop {
        if let Some((page, _)) = both.as_mut().now_or_never() {
            return page.map_err(|error| chain(&*error));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_found_plain_and_in_chunks() {
        assert_eq!(body(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi").as_deref(), Ok("hi"));
        let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n3\r\n ho\r\n0\r\n\r\n";
        assert_eq!(body(chunked).as_deref(), Ok("hi ho"));
        assert_eq!(body(b"HTTP/1.1 503 No\r\n\r\nnot joined").unwrap_err(), "status 503: not joined");
        assert!(body(b"HTTP/1.1 200").is_err());
        let short = body(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nhi").unwrap_err();
        assert_eq!(short, "error reading a body from connection: end of file before message length reached");
    }

    #[test]
    fn an_oversized_page_is_an_error_and_not_truncated() {
        let mut reply = b"HTTP/1.1 200 OK\r\n\r\n".to_vec();
        reply.extend_from_slice(&vec![b'x'; PAGE_BYTES_MAX + 1]);
        assert_eq!(body(&reply).map(|page| page.len()), Err("length limit exceeded".to_owned()));
    }
}
