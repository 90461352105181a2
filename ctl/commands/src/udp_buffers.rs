//! Detects kernel limits that shrink the UDP socket buffers, which costs throughput under bursts.

use ringfleet_env::{UDP_BUFFER_BYTES, granted_udp_buffers};
use ringfleet_gpu::cuda::doctor::{Finding, State};

/// A warning if this machine grants smaller buffers than links ask for.
pub(crate) fn check() -> Option<Finding> {
    shortfall(UDP_BUFFER_BYTES)
}

fn shortfall(wanted: usize) -> Option<Finding> {
    let [receive, send] = granted_udp_buffers(wanted).ok()?;
    (receive.min(send) < wanted).then(|| Finding {
        what: "UDP buffers".to_owned(),
        state: State::Warning,
        seen: format!("receive {} KiB, send {} KiB, wanted {} KiB", receive >> 10, send >> 10, wanted >> 10),
        hint: format!("sysctl -w net.core.rmem_max={wanted} net.core.wmem_max={wanted}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_size_that_the_kernel_caps_gives_a_warning() {
        assert_eq!(shortfall(16 << 10), None);
        // No setting grants this much: the kernel stores twice the size in an `int`.
        let finding = shortfall(1 << 30).expect("capped");
        assert!(finding.hint.contains("net.core.rmem_max=1073741824"), "{finding:?}");
    }
}
