//! Checks addresses that other processes are told to dial.

use std::net::{IpAddr, SocketAddr};

/// Checks that `host_port` could be dialled. Names are not looked up: they may appear in DNS later.
///
/// # Errors
/// One line that quotes the address and says what is wrong with it.
pub fn check_dialable(host_port: &str) -> Result<(), String> {
    fault(host_port).map_or(Ok(()), |fault| Err(format!("`{}` cannot be dialled: {fault}", host_port.escape_debug())))
}

fn fault(host_port: &str) -> Option<&'static str> {
    let Some((host, port)) = host_port.rsplit_once(':').filter(|(host, _)| !host.is_empty()) else {
        return Some("expected HOST:PORT");
    };
    if !port.parse::<u16>().is_ok_and(|port| port != 0) {
        return Some("the port must be 1 to 65535");
    }
    // The system resolver also takes IPv6 addresses without brackets.
    let ip = host_port.parse::<SocketAddr>().map(|addr| addr.ip()).or_else(|_| host.parse::<IpAddr>());
    match ip.map(|ip| ip.to_canonical()) {
        Ok(ip) if ip.is_unspecified() => Some("a wildcard address is only for listening"),
        Ok(ip) if ip.is_multicast() => Some("it is a multicast address"),
        Ok(IpAddr::V4(ip)) if ip.is_broadcast() => Some("it is the broadcast address"),
        Ok(_) => None,
        Err(_) => (!is_host_name(host)).then_some("the host is neither an IP address nor a DNS name"),
    }
}

fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    let is_numeric = host.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    !is_numeric && host.strip_suffix('.').unwrap_or(host).split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_a_single_host_and_port_are_dialable() {
        for good in ["10.0.0.1:7400", "[fd00::1]:1", "fd00::1:7400", "[fe80::1%2]:9", "n1:65535", "N-1.a_b.svc.:7400"] {
            assert_eq!(check_dialable(good), Ok(()));
        }
        for (cause, addresses) in [
            ("wildcard", &["0.0.0.0:7400", "[::]:7400", ":::7400", "[::ffff:0.0.0.0]:7400"][..]),
            ("multicast", &["224.0.0.1:7400", "[ff02::1]:7400"]),
            ("broadcast", &["255.255.255.255:7400"]),
            ("port must", &["n1:0", "n1:", "n1:65536", "[::1]"]),
            ("HOST:PORT", &["", "n1", ":7400"]),
            ("neither", &["0:7400", "10.0.0.256:1", "$(POD_IP):7400", "udp://n1:7400", " n1:7400", "a..b:1", "*:1"]),
        ] {
            for address in addresses {
                assert!(check_dialable(address).is_err_and(|error| error.contains(cause)), "{address}");
            }
        }
    }
}
