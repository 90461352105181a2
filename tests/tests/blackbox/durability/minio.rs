//! A MinIO server on the loopback interface.

use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Host, LocalConfig};
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;
use rustix::process::{Pid, Signal, kill_process};

const BUCKET: &str = "state";
const USER: &str = "ringfleet-test";
const PASSWORD: &str = "not-a-secret";

pub struct Minio {
    server: Child,
    address: String,
    _data: tempfile::TempDir,
}

impl Minio {
    pub async fn start(env: &Env) -> Result<Self> {
        let data = tempfile::tempdir()?;
        std::fs::create_dir_all(data.path().join("drive").join(BUCKET))?;
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
        let server = Command::new("minio")
            .args(["server", "--quiet", "--address", &address])
            .arg(data.path().join("drive"))
            .envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", PASSWORD)])
            .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CALLHOME_ENABLE", "off")])
            .env("HOME", data.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .context("starting `minio`, which must be on the PATH")?;
        let (minio, deadline) = (Self { server, address, _data: data }, env.now() + PATIENCE);
        while let Err(error) = ringfleet::http::get(env, &minio.address, "/minio/health/cluster", PATIENCE).await {
            ensure!(env.now() < deadline, "MinIO is not ready: {error}");
            env.sleep(Duration::from_millis(100)).await;
        }
        Ok(minio)
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.server), signal)?)
    }

    /// What a client needs to reach it, and nothing else.
    pub fn variables(&self) -> [(&'static str, String); 5] {
        [
            ("AWS_ENDPOINT", format!("http://{}", self.address)),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ACCESS_KEY_ID", USER.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", PASSWORD.to_owned()),
        ]
    }

    /// Makes it the store of a cluster. The processes get this endpoint and these keys, and no other environment and no CA roots.
    pub fn serve(&self, config: &mut LocalConfig) {
        let variables = self.variables().map(|(name, value)| format!("{name}={value}"));
        let wrap = ["env", "-i", "SSL_CERT_FILE=/dev/null"].map(str::to_owned).into_iter().chain(variables).collect();
        let host = Host { ip: Ipv4Addr::LOCALHOST.into(), proxy_ip: Ipv4Addr::LOCALHOST.into(), wrap };
        config.hosts = vec![host; usize::from(config.coordinators + config.nodes)];
        config.node_args = vec!["--store".to_owned(), format!("s3://{BUCKET}/test")];
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        // It has ended by itself otherwise.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
