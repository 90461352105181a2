//! `ringfleet move`, `drain`, `cordon`, `uncordon`, `rebalance`, `get migrations` and `describe migration`.

pub mod drain;
pub mod move_shard;
pub mod rebalance;
pub mod show;
pub mod wait;

use ringfleet_proto::control::Destination;

/// Parses `NODE[/DEVICE[/WORKER]]` with a number of indices in `indices`; `form` is shown if it is not that.
pub fn destination(text: &str, indices: std::ops::RangeInclusive<usize>, form: &str) -> Result<Destination, String> {
    let mut parts = text.split('/');
    let node = parts.next().unwrap_or_default().to_owned();
    match parts.map(str::parse).collect::<Result<Vec<u16>, _>>() {
        Ok(found) if !node.is_empty() && indices.contains(&found.len()) => {
            Ok(Destination { node, device: found.first().copied(), worker: found.get(1).copied() })
        }
        _ => Err(format!("expected {form}")),
    }
}
