//! How much memory this process really has: the machine's, or less if a cgroup limits it.

mod actors;
pub(crate) mod fitting;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_env::Env;
use ringfleet_node_core::limits::QUEUE_BYTES_DEFAULT;

pub use self::actors::ActorBudget;
use crate::shared::Shared;

/// Between two looks at the memory that the process holds.
const WATCH_EVERY: Duration = Duration::from_millis(100);
/// Between two trims of the heap of a process that is large, but does not grow.
const TRIM_EVERY: Duration = Duration::from_secs(2);

/// A quarter of the memory. The rest is for actors, fixed queues and the allocator's slack.
pub(crate) fn default_queue_bytes(env: &Env) -> u64 {
    own_bytes(env).map_or(QUEUE_BYTES_DEFAULT, |bytes| bytes / 4)
}

/// A quarter of the memory, if that is known: a switch holds two versions.
pub(crate) fn table_bytes_max(env: &Env) -> Option<u64> {
    own_bytes(env).map(|bytes| bytes / 4)
}

/// Keeps the budget informed of the memory that the process holds. Near the limit, it takes back what the allocator keeps for later.
pub(crate) async fn watch(env: Env, shared: Arc<Shared>, own_bytes: u64) {
    let (mut trimmed_bytes, mut trim_at) = (0, env.now());
    loop {
        let resident = measure(&env, &shared);
        if resident > own_bytes / 8 * 5 && (resident > trimmed_bytes + own_bytes / 32 || env.now() >= trim_at) {
            (trimmed_bytes, trim_at) = (trim(&env, &shared).await, env.now() + TRIM_EVERY);
        }
        env.sleep(WATCH_EVERY).await;
    }
}

/// Returns the allocator's free memory to the operating system, and says how much the process still holds.
///
/// A process that is short of memory once is likely to stay so. Its allocator therefore keeps little from then on.
pub(crate) async fn trim(env: &Env, shared: &Shared) -> u64 {
    ringfleet_gpu::limit_heap_slack();
    env.run_blocking(ringfleet_gpu::trim_heap).await;
    measure(env, shared)
}

/// The pages of files do not count, because the kernel reclaims them before it kills.
fn measure(env: &Env, shared: &Shared) -> u64 {
    let status = env.disk().read(Path::new("/proc/self/status")).unwrap_or_default();
    let bytes = bytes_of(&String::from_utf8_lossy(&status), "RssAnon:").unwrap_or(0);
    shared.update(|snapshot| snapshot.actor_budget.resident_bytes = bytes);
    bytes
}

/// The value of a line such as `MemTotal:   8 kB`.
fn bytes_of(text: &str, field: &str) -> Option<u64> {
    let kib: u64 = text.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse().ok())?;
    Some(kib.saturating_mul(1024))
}

pub(crate) fn own_bytes(env: &Env) -> Option<u64> {
    available_bytes(|path| Some(String::from_utf8_lossy(&env.disk().read(path).ok()?).into_owned()))
}

/// The least of the machine's memory and the limits of this process's cgroup and its ancestors, in both cgroup versions.
fn available_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo")).unwrap_or_default();
    let mut limits = Vec::from_iter(bytes_of(&meminfo, "MemTotal:"));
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
