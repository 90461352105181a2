//! MinIO on the loopback interface, behind a proxy that behaves like S3: it adds latency, limits each request's rate, and fails some.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const BUCKET: &str = "state";
const USER: &str = "ringfleet-test";
const PASSWORD: &str = "not-a-secret";
const LATENCY: Duration = Duration::from_millis(20);
const FAIL_ONE_IN: u64 = 1_000;
/// A request that is picked fails this often, which is once more than `object_store` repeats it.
const FAILURES: u32 = 3;
const SLOW_DOWN: &[u8] = b"HTTP/1.1 503 Slow Down\r\ncontent-length: 0\r\n\r\n";

struct Minio {
    server: Child,
    address: SocketAddr,
    _data: tempfile::TempDir,
}

impl Minio {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(data.path().join("drive").join(BUCKET)).unwrap();
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let server = Command::new("minio")
            .args(["server", "--quiet", "--address", &address.to_string()])
            .arg(data.path().join("drive"))
            .envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", PASSWORD)])
            .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CALLHOME_ENABLE", "off")])
            .env("HOME", data.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        Self { server: server.expect("`minio` must be on the PATH"), address, _data: data }
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        // It has ended by itself otherwise.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

async fn open(env: &Env, address: SocketAddr, [bucket, user, password]: [&str; 3]) -> Result<Store, StoreError> {
    let endpoint = format!("http://{address}");
    let variables = [
        ("AWS_ENDPOINT", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", user),
        ("AWS_SECRET_ACCESS_KEY", password),
    ];
    let backend = backend::s3::connect(variables.map(|(name, value)| (name.into(), value.into())), bucket, "a/b");
    Store::open(env, backend.unwrap()).await
}

#[derive(Default)]
struct Traffic {
    /// Of one request's body.
    bytes_per_s: f64,
    requests: u64,
    listings: u64,
    /// By request line, the failures that are still to come.
    failing: BTreeMap<String, u32>,
    uploads: u32,
    uploads_max: u32,
}

impl Traffic {
    /// Counts a request, and returns whether it fails.
    fn fails(&mut self, line: &str) -> bool {
        self.requests += 1;
        self.listings += u64::from(line.contains("list-type"));
        // The 50th is a pack.
        if self.requests % FAIL_ONE_IN == 50 {
            self.failing.insert(line.to_owned(), FAILURES);
        }
        self.failing.get_mut(line).filter(|left| **left > 0).map(|left| *left -= 1).is_some()
    }
}

/// The head of the next request or response, and the length of its body. `None` if the body comes in chunks.
async fn head(from: &mut BufReader<TcpStream>) -> io::Result<(String, Option<usize>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if from.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let lower = head.to_ascii_lowercase();
    let length = lower.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    Ok((head, length.or((!lower.contains("transfer-encoding: chunked")).then_some(0))))
}

/// Copies a body at a limited rate. Time that the other end loses is not made up for.
async fn copy(
    env: &Env,
    (from, to): (&mut (impl AsyncRead + Unpin), &mut (impl AsyncWrite + Unpin)),
    (mut left, bytes_per_s): (usize, f64),
) -> io::Result<()> {
    let mut buffer = vec![0; left.min(1 << 20)];
    while left > 0 {
        let piece = &mut buffer[..left.min(1 << 20)];
        let due = env.now() + Duration::from_secs_f64(piece.len() as f64 / bytes_per_s);
        from.read_exact(piece).await?;
        env.sleep_until(due).await;
        to.write_all(piece).await?;
        left -= piece.len();
    }
    Ok(())
}

async fn relay(env: &Env, client: TcpStream, server: SocketAddr, traffic: &Mutex<Traffic>) -> io::Result<()> {
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let (mut client, mut server) = (BufReader::new(client), BufReader::new(server));
    loop {
        let (request, length) = head(&mut client).await?;
        let (line, length) = (request.lines().next().unwrap(), length.unwrap());
        let (fails, rate) = {
            let mut traffic = traffic.lock().unwrap();
            (traffic.fails(line), traffic.bytes_per_s)
        };
        env.sleep(LATENCY).await;
        if fails {
            copy(env, (&mut client, &mut tokio::io::sink()), (length, rate)).await?;
            client.write_all(SLOW_DOWN).await?;
            continue;
        }
        server.write_all(request.as_bytes()).await?;
        traffic.lock().unwrap().uploads += 1;
        let copied = copy(env, (&mut client, &mut server), (length, rate)).await;
        {
            let mut traffic = traffic.lock().unwrap();
            traffic.uploads_max = traffic.uploads_max.max(traffic.uploads);
            traffic.uploads -= 1;
        }
        copied?;
        let (response, length) = head(&mut server).await?;
        client.write_all(response.as_bytes()).await?;
        match length {
            _ if line.starts_with("HEAD") => {}
            Some(length) => copy(env, (&mut server, &mut client), (length, rate)).await?,
            None => _ = tokio::io::copy_bidirectional(&mut client, &mut server).await?,
        }
    }
}

async fn proxy(env: Env, listener: TcpListener, server: SocketAddr, traffic: Arc<Mutex<Traffic>>) {
    while let Ok((client, _)) = listener.accept().await {
        let (inner, traffic) = (env.clone(), traffic.clone());
        env.spawn("relay", async move { _ = relay(&inner, client, server, &traffic).await }).detach();
    }
}

/// Stores a stream quickly: a journal's writer would send one segment at a time.
async fn fill(env: &Env, store: &Store, stream: &StreamRef, segments: u64) {
    let memory = MemoryBackend::default();
    let mut journal = Store::open(env, Arc::new(memory.clone())).await.unwrap().journal(stream);
    for seq in 0..segments {
        journal.append(&records(seq)).await.unwrap();
    }
    let objects = memory.objects().clone().into_iter().filter(|(key, _)| key != keys::IDENTITY);
    let puts = futures_util::stream::iter(objects).map(|(key, bytes)| async move { store.put(&key, bytes).await });
    puts.buffer_unordered(32).try_collect::<()>().await.unwrap();
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_bucket_that_limits_and_fails_requests_keeps_checkpoints_and_journal() {
    let minio = Minio::start();
    let test = async |env: Env| {
        let deadline = env.now() + Duration::from_secs(60);
        while let Err(error) = open(&env, minio.address, [BUCKET, USER, PASSWORD]).await {
            assert!(env.now() < deadline, "MinIO is not ready: {error}");
            env.sleep(Duration::from_millis(200)).await;
        }
        for (settings, named) in [
            (["absent", USER, PASSWORD], "the bucket absent does not exist"),
            ([BUCKET, "nobody", PASSWORD], "does not know AWS_ACCESS_KEY_ID"),
            ([BUCKET, USER, "wrong"], "AWS_SECRET_ACCESS_KEY is not"),
        ] {
            let error = open(&env, minio.address, settings).await.unwrap_err();
            assert!(matches!(&error, StoreError::Unusable(text) if text.contains(named)), "{error:?}");
        }

        let traffic = Arc::new(Mutex::new(Traffic { bytes_per_s: 45e6, ..Traffic::default() }));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        env.spawn("proxy", proxy(env.clone(), listener, minio.address, traffic.clone())).detach();
        let retries = Arc::new(Mutex::new(0));
        let counted = retries.clone();
        let store = open(&env, address, [BUCKET, USER, PASSWORD]).await.unwrap();
        let store = store.with_retries(Duration::from_secs(10), move |_, _| *counted.lock().unwrap() += 1);

        // 512 MiB, in 64 packs.
        let (image, mut large) = (Arc::new(noise(1, 16 << 20)), part(&vec![vec![]; 32]));
        large.shards.iter_mut().for_each(|cut| cut.image = image.clone());
        let mut group = Group { streams: vec![stream(2, 2_100)], ..Group::default() };
        // The second limit is one that a small machine can exceed tenfold.
        for (id, limit) in [(10, 45e6), (20, 4.5e6)] {
            traffic.lock().unwrap().bytes_per_s = limit;
            // Without a parent, so that it is written whole.
            group.committed.clear();
            let began = env.now();
            let rate =
                group.checkpoint(&store, id, &large).await.written_bytes as f64 / (env.now() - began).as_secs_f64();
            println!("{} MB/s per request: {:.0} MB/s, {:.1} times that", limit / 1e6, rate / 1e6, rate / limit);
        }
        assert!((10..=16).contains(&traffic.lock().unwrap().uploads_max));
        traffic.lock().unwrap().bytes_per_s = 1e9;

        fill(&env, &store, &stream(2, 0), 2_200).await;
        let listings = traffic.lock().unwrap().listings;
        assert_eq!(store.seal(&stream(2, 2_100)).await, Ok(2_200));
        assert_eq!(traffic.lock().unwrap().listings, listings + 1);
        assert_eq!(store.seal(&stream(2, 0)).await, Ok(2_200));

        store.delete(&[keys::pack(PREFIX, 20, 7, 40)]).await.unwrap();
        large.shards.drain(..19);
        large.shards.truncate(3);
        group.checkpoint(&store, 30, &large).await;
        assert_eq!(group.writer.lost_pack(), Some(keys::pack(PREFIX, 20, 7, 40).as_str()));
        assert!(store.collect(&group.committed[1..]).await.unwrap() > 2_100 + 2 * 64);
        assert_eq!(store.page(keys::JOURNAL, "").await.unwrap().keys.len(), 101);
        assert!(read(&store, &group.committed[1]).await == Ok(large));
        let verified = store.verify(&group.committed[1]).await;
        assert_eq!((verified.journal_messages, verified.problems), (200, vec![]));
        assert!(*retries.lock().unwrap() >= 3, "the proxy's failures did not reach the store");
    };
    Env::run_tokio(2, test).unwrap();
}
