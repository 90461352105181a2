//! Measures an export against asking each key, on the same actors, and checks that both give the same sum.
//!
//! ```text
//! cargo run --release -p ringfleet-client --example export -- ~/.local/share/ringfleet/dev/client SET 1000000 HOST:PORT [HOST:PORT ..]
//! ```
//! `SET` is an unused set of type `counter` with room for that many keys; the addresses are those of coordinators.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use ringfleet_abi::hash::fnv1a16;
use ringfleet_client::{AskError, Client, ClientConfig};
use ringfleet_env::Env;
use ringfleet_link::Identity;

/// Asks in flight.
const ASKERS: u64 = 1024;
const TIMEOUT: Duration = Duration::from_secs(60);

/// A counter's state and its reply both begin with the total.
fn total(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |total| u64::from_le_bytes(*total))
}

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [folder, set, keys, coordinators @ ..] = &args[..] else {
        return Err("usage: export IDENTITY_FOLDER SET KEYS COORDINATOR..".into());
    };
    let keys = keys.parse()?;
    Env::run_tokio(2, |env| measure(env, Path::new(folder), set, keys, coordinators.to_vec()))?
}

async fn measure(
    env: Env,
    folder: &Path,
    set: &str,
    keys: u64,
    coordinators: Vec<String>,
) -> Result<(), Box<dyn Error>> {
    let client = Client::new(&env, ClientConfig::new(coordinators, Identity::load(&*env.disk(), folder)?))?;
    let session = client.session(TIMEOUT).await?;
    let set = session.set(set).await?;
    for key in 0..keys {
        session.tell(set, key, fnv1a16(b"Add"), &key.to_le_bytes()).await?;
    }
    session.flush().await?;

    let (started, mut asked) = (env.now(), 0);
    let (sums, mut summed) = tokio::sync::mpsc::channel(ASKERS as usize);
    for first in 0..ASKERS {
        let (session, sums) = (session.clone(), sums.clone());
        let ask = async move {
            let mut sum = 0;
            for key in (first..keys).step_by(ASKERS as usize) {
                sum += total(session.ask(set, key, fnv1a16(b"Read"), &[], TIMEOUT).await?.payload());
            }
            Ok::<_, AskError>(sum)
        };
        env.spawn("asker", async move { _ = sums.send(ask.await).await }).detach();
    }
    drop(sums);
    while let Some(sum) = summed.recv().await {
        asked += sum?;
    }
    let ask_rate = keys as f64 / (env.now() - started).as_secs_f64();

    let (started, mut rows, mut exported) = (env.now(), 0, 0);
    let mut export = session.export(set, TIMEOUT)?;
    while let Some(batch) = export.next().await? {
        rows += batch.len() as u64;
        exported += batch.iter().map(|row| total(row.state)).sum::<u64>();
    }
    let export_rate = keys as f64 / (env.now() - started).as_secs_f64();

    let expected = (0..keys).sum();
    if (rows, asked, exported) != (keys, expected, expected) {
        return Err(
            format!("{rows} of {keys} rows; sums: asked {asked}, exported {exported}, expected {expected}").into()
        );
    }
    println!(
        "{keys} actors: asks {ask_rate:.0}/s, export {export_rate:.0}/s, {:.1} times as fast",
        export_rate / ask_rate
    );
    client.close(TIMEOUT).await;
    Ok(())
}
