//! Apache Kafka on loopback. Each process is a broker and a KRaft controller.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;

use crate::tls;

/// The folder of the jars that `tests/kafka/pom.xml` lists.
pub const JARS: &str = "RINGFLEET_TEST_KAFKA_JARS";
pub const USER: &str = "ann";
pub const PASSWORD: &str = "right-horse";
/// Below the range that the system hands out, so that a broker gets its ports again after a kill.
const PORTS: std::ops::Range<u64> = 20_000..30_000;

const SETTINGS: &str = "
process.roles=broker,controller
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL
auto.create.topics.enable=false
offsets.topic.num.partitions=2
transaction.state.log.num.partitions=2
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=5000
unclean.leader.election.interval.ms=1000
log.cleaner.backoff.ms=200
log.cleaner.dedupe.buffer.size=4000000
log.index.size.max.bytes=1000000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
ssl.keystore.type=PEM
sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER
listener.name.secure.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.secure.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"broker\";
connections.max.reauth.ms=3600000
";

struct Server {
    /// For clients without and with a login, and of the controller.
    ports: [u16; 3],
    process: Option<Child>,
}

pub struct Apache {
    env: Env,
    jars: PathBuf,
    servers: Vec<Server>,
    folder: tempfile::TempDir,
}

impl Apache {
    /// Returns when all serve. Its folder has the files of [`tls::write`].
    pub async fn start(env: &Env, count: usize) -> Result<Self> {
        let jars =
            std::env::var_os(JARS).with_context(|| format!("{JARS} is not set; `.ci/run --full pipeline` sets it"))?;
        let first = PORTS.start + env.random_below(PORTS.end - PORTS.start);
        let mut free = (first as u16..).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
        let servers =
            (0..count).map(|_| Server { ports: [(); 3].map(|()| free.next().unwrap()), process: None }).collect();
        let mut kafka = Self { env: env.clone(), jars: jars.into(), servers, folder: tempfile::tempdir()? };
        let (_, pem) = tls::write(kafka.folder())?;
        fs::write(kafka.folder().join("keystore.pem"), pem)?;
        let cluster_id = format!("{:021x}A", env.random_u64());
        for id in 0..count {
            fs::write(kafka.folder().join(format!("{id}.properties")), kafka.settings(id))?;
            let login = format!("SCRAM-SHA-512=[name={USER},password={PASSWORD}]");
            let format = ["format", "-t", &cluster_id, "-c", &format!("{id}.properties"), "--add-scram", &login];
            ensure!(kafka.java(id, "kafka.tools.StorageTool")?.args(format).status()?.success(), "{}", kafka.log(id));
        }
        (0..count).try_for_each(|id| kafka.launch(id))?;
        for id in 0..count {
            kafka.serves(id).await?;
        }
        Ok(kafka)
    }

    fn settings(&self, id: usize) -> String {
        let ([plain, secure, controller], count) = (self.servers[id].ports, self.count());
        let voters =
            Vec::from_iter(self.servers.iter().enumerate().map(|(id, it)| format!("{id}@127.0.0.1:{}", it.ports[2])));
        let in_sync = count / 2 + 1;
        format!(
            "{SETTINGS}node.id={id}\nlog.dirs=data-{id}\ncontroller.quorum.voters={}\nssl.keystore.location=keystore.pem\n\
             listeners=PLAINTEXT://127.0.0.1:{plain},SECURE://127.0.0.1:{secure},CONTROLLER://127.0.0.1:{controller}\n\
             offsets.topic.replication.factor={count}\ntransaction.state.log.replication.factor={count}\n\
             transaction.state.log.min.isr={in_sync}\nmin.insync.replicas={in_sync}\n",
            voters.join(",")
        )
    }

    fn java(&self, id: usize, class: &str) -> Result<Command> {
        let (mut java, log) = (Command::new("java"), File::create(self.folder().join(format!("{id}.log")))?);
        // These suit a process that lives for seconds. A benchmark passes others in JAVA_TOOL_OPTIONS.
        if std::env::var_os("JAVA_TOOL_OPTIONS").is_none() {
            java.args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        }
        java.arg("-cp").arg(self.jars.join("*")).arg(class).current_dir(self.folder());
        java.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(java)
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn count(&self) -> usize {
        self.servers.len()
    }

    fn addresses(&self, listener: usize) -> String {
        Vec::from_iter(self.servers.iter().map(|it| format!("127.0.0.1:{}", it.ports[listener]))).join(",")
    }

    /// Whoever connects here may do everything.
    pub fn address(&self) -> String {
        self.addresses(0)
    }

    /// With TLS, SASL and ACLs.
    pub fn secure_address(&self) -> String {
        self.addresses(1)
    }

    fn log(&self, id: usize) -> String {
        fs::read_to_string(self.folder().join(format!("{id}.log"))).unwrap_or_default()
    }

    pub fn launch(&mut self, id: usize) -> Result<()> {
        self.servers[id].process = Some(self.java(id, "kafka.Kafka")?.arg(format!("{id}.properties")).spawn()?);
        Ok(())
    }

    /// Waits until a broker that was launched has joined.
    pub async fn serves(&mut self, id: usize) -> Result<()> {
        let deadline = self.env.now() + 3 * PATIENCE;
        while !self.log(id).contains("Kafka Server started") {
            let has_ended = self.servers[id].process.as_mut().context("a process")?.try_wait()?.is_some();
            let log = self.log(id);
            let last = &log[log.floor_char_boundary(log.len().saturating_sub(4000))..];
            ensure!(!has_ended && self.env.now() < deadline, "broker {id} has not started: {last}");
            self.env.sleep(PATIENCE / 500).await;
        }
        Ok(())
    }

    /// With SIGKILL.
    pub fn kill(&mut self, id: usize) {
        if let Some(mut process) = self.servers[id].process.take() {
            let _ = (process.kill(), process.wait());
        }
    }
}

impl Drop for Apache {
    fn drop(&mut self) {
        (0..self.count()).for_each(|id| self.kill(id));
    }
}
