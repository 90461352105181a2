//! The baseline of a drain: one bare QUIC stream on loopback, with the link settings that nodes use there.

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use ringfleet_env::Env;
use ringfleet_link::{Alpn, ClusterCa, Endpoint, Expect, LinkConfig, Role, RoleSet, Validity};

const FRAME_BYTES: usize = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends at least `bytes` and returns bytes per second, once the receiver has counted them all.
pub(super) async fn stream_rate(env: &Env, bytes: u64) -> Result<f64, Box<dyn Error>> {
    let validity = Validity::from_now(env.wall_ms(), Duration::from_secs(3600));
    let ca = ClusterCa::create("bench", validity)?;
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let bind = |identity| Endpoint::bind(env, any, identity, LinkConfig::for_addr(any.ip()));
    let (from, to) = (bind(ca.issue(Role::Node, "from", validity)?)?, bind(ca.issue(Role::Node, "to", validity)?)?);
    let mut listener = to.listen(&[(Alpn::Data, RoleSet::ALL)])?;
    let count = async move {
        let connection = listener.accept().await?;
        let (_reply, mut stream) = connection.accept_stream().await.ok()?;
        let mut received = 0;
        while let Some(frame) = stream.recv().await.ok()? {
            received += frame.len() as u64;
        }
        Some(received)
    };
    let (counted, received) = tokio::sync::oneshot::channel();
    let _receiver = env.spawn("receiver", async move { _ = counted.send(count.await) }).abort_on_drop();
    let connection =
        from.connect(to.local_addr()?, Alpn::Data, Expect::named(Role::Node, "to"), CONNECT_TIMEOUT).await?;
    let (mut stream, _reply) = connection.open_stream().await?;
    let (frame, frames, started) = (vec![7; FRAME_BYTES], bytes.div_ceil(FRAME_BYTES as u64), env.now());
    for _ in 0..frames {
        stream.send(&frame).await?;
    }
    stream.finish().await?;
    match received.await? {
        Some(received) if received == frames * FRAME_BYTES as u64 => {
            Ok(received as f64 / (env.now() - started).as_secs_f64())
        }
        other => Err(format!("{other:?} bytes of {frames} frames arrived").into()),
    }
}
