//! How much memory this process really has: the machine's, or less if a cgroup limits it.

use std::path::Path;

use ringfleet_env::Env;
use ringfleet_node_core::limits::QUEUE_BYTES_DEFAULT;

/// A quarter of the memory. The rest is for actors, fixed queues and the allocator's slack.
pub(crate) fn default_queue_bytes(env: &Env) -> u64 {
    own_bytes(env).map_or(QUEUE_BYTES_DEFAULT, |bytes| bytes / 4)
}

/// Half of the memory, if that is known.
pub(crate) fn default_actor_bytes(env: &Env) -> Option<u64> {
    own_bytes(env).map(|bytes| bytes / 2)
}

/// A quarter of the memory, if that is known: a switch holds two versions.
pub(crate) fn table_bytes_max(env: &Env) -> Option<u64> {
    own_bytes(env).map(|bytes| bytes / 4)
}

fn own_bytes(env: &Env) -> Option<u64> {
    available_bytes(|path| Some(String::from_utf8_lossy(&env.disk().read(path).ok()?).into_owned()))
}

/// The least of the machine's memory and the limits of this process's cgroup and its ancestors, in both cgroup versions.
fn available_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo")).unwrap_or_default();
    let total =
        meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse().ok());
    let mut limits: Vec<u64> = total.into_iter().map(|kib: u64| kib.saturating_mul(1024)).collect();
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':')) else {
            continue;
        };
        let (root, files) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..])
            }
            _ => continue,
        };
        // A container may see its own group at the root, whatever path it is told.
        for folder in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = |file| read(&Path::new(root).join(folder).join(file))?.trim().parse::<u64>().ok();
            limits.extend(files.iter().filter_map(limit));
        }
    }
    limits.into_iter().filter(|bytes| *bytes > 0).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_limit_counts_and_unreadable_ones_do_not() {
        let with = |cgroup: &str, file: &str, limit: &str| {
            let files = [("/proc/meminfo", "MemTotal:   8 kB\n"), ("/proc/self/cgroup", cgroup), (file, limit)];
            available_bytes(|path| {
                files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
            })
        };
        assert_eq!(with("0::/pod/app\n", "/sys/fs/cgroup/pod/memory.max", "4096\n"), Some(4096));
        assert_eq!(with("0::/\n", "/sys/fs/cgroup/memory.high", "2048\n"), Some(2048));
        assert_eq!(
            with("2:cpu:/\n1:memory:/docker/a:b\n", "/sys/fs/cgroup/memory/memory.limit_in_bytes", "1024"),
            Some(1024)
        );
        for limit in ["max\n", "", "0", "-1", "9223372036854771712"] {
            assert_eq!(with("junk\n0::/\n", "/sys/fs/cgroup/memory.max", limit), Some(8192), "{limit}");
        }
        assert_eq!(available_bytes(|_| None), None);
    }
}
