//! What the CLI says about wrong S3 settings, on a machine without CA roots.

use std::process::Stdio;

use anyhow::{Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::support::{BINARY, run};

/// Answers as a service without buckets does.
async fn serve(listener: TcpListener) -> Result<()> {
    let body = "<Error><Code>NoSuchBucket</Code></Error>";
    let response =
        format!("HTTP/1.1 404 Not Found\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    loop {
        let mut lines = BufReader::new(listener.accept().await?.0).lines();
        while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
        lines.get_mut().write_all(response.as_bytes()).await?;
    }
}

#[test]
fn a_wrong_s3_setting_is_one_error_that_names_it_and_plain_http_needs_no_ca_roots() {
    run(async |env| {
        let (listener, home) = (TcpListener::bind("127.0.0.1:0").await?, tempfile::tempdir()?);
        let address = listener.local_addr()?;
        let _server = env.spawn("s3", async move { _ = serve(listener).await }).abort_on_drop();
        for (scheme, named) in [
            ("", "AWS_ENDPOINT must be a URL"),
            ("https://", "set SSL_CERT_FILE"),
            ("http://", "the bucket state does not exist"),
        ] {
            let output = Command::new(BINARY)
                .args(["checkpoint", "list", "--store", "s3://state/test"])
                .env_clear()
                .env("HOME", home.path())
                .env("AWS_ENDPOINT", format!("{scheme}{address}"))
                .envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key"), ("AWS_ALLOW_HTTP", "true")])
                .env("SSL_CERT_FILE", "/dev/null")
                .stdin(Stdio::null())
                .output()
                .await?;
            let text = String::from_utf8(output.stderr)?;
            ensure!(output.status.code() == Some(1) && text.lines().count() == 1 && text.contains(named), "{text}");
        }
        Ok(())
    });
}
