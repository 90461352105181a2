//! Keeps suspect markers and saved descriptions with their GPU when ordinals change, as with `CUDA_VISIBLE_DEVICES`.
//!
//! The state folder names these files by device, such as `gpu-0`, and records the UUID behind each name in `uuid-NAME`. The files of a GPU
//! that is not visible are named by its UUID.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ringfleet_env::Env;

use crate::devices::{mark_path, suspects};
use crate::known::{self, Known};

fn uuid_path(folder: &Path, device: &str) -> PathBuf {
    folder.join(format!("uuid-{device}"))
}

/// Records which GPU a device is.
pub(crate) fn record(env: &Env, folder: &Path, device: &str, uuid: &str) -> io::Result<()> {
    env.disk().create_dir_all(folder)?;
    env.disk().write_atomic(&uuid_path(folder, device), uuid.as_bytes())
}

/// Folders without `uuid-NAME` have the UUID in the saved description. A corrupt record counts as none: the marker then keeps its name.
fn recorded(env: &Env, folder: &Path, device: &str) -> Option<String> {
    let text = env.disk().read(&uuid_path(folder, device)).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let uuid = text.or_else(|| Some(Known::load(env, folder, device)?.report.gpus.pop()?.uuid))?;
    let digits = uuid.trim().strip_prefix("GPU-")?;
    (digits.len() == 36 && digits.chars().all(|c| c.is_ascii_hexdigit() || c == '-')).then(|| uuid.trim().to_owned())
}

/// Renames the files of suspect GPUs to their current device names. `visible` returns the UUID of each name, and is called only if a GPU is
/// suspect. An interrupted call is completed by the next.
///
/// # Errors
/// If the folder cannot be read or changed.
pub fn follow(env: &Env, folder: &Path, visible: impl FnOnce() -> Option<BTreeMap<String, String>>) -> io::Result<()> {
    let mut marked = suspects(env, folder)?;
    marked.retain(|name, _| name.to_ascii_lowercase().starts_with("gpu-"));
    let Some(visible) = (!marked.is_empty()).then(visible).flatten() else { return Ok(()) };
    for name in marked.keys().filter(|name| name.starts_with("gpu-")) {
        if let Some(uuid) = recorded(env, folder, name).filter(|uuid| visible.get(name) != Some(uuid)) {
            record(env, folder, name, &uuid)?;
            rename(env, folder, name, &uuid)?;
        }
    }
    for (name, uuid) in &visible {
        if env.disk().exists(&mark_path(folder, uuid))? {
            record(env, folder, name, uuid)?;
            rename(env, folder, uuid, name)?;
        }
    }
    Ok(())
}

/// The marker moves last: while it has its old name, the move is repeated.
fn rename(env: &Env, folder: &Path, from: &str, to: &str) -> io::Result<()> {
    let disk = env.disk();
    for path_of in [known::path_of, mark_path] {
        if disk.exists(&path_of(folder, from))? {
            disk.rename(&path_of(folder, from), &path_of(folder, to))?;
        }
    }
    disk.sync_dir(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKEN: &str = "GPU-00000000-0000-0000-0000-00000000000a";
    const HEALTHY: &str = "GPU-00000000-0000-0000-0000-00000000000b";

    #[test]
    fn a_marker_follows_its_gpu_and_bars_no_other() {
        let (env, folder) = (Env::tokio(), tempfile::tempdir().expect("a folder"));
        let folder = folder.path();
        let suspects_with = |uuids: &[&str]| {
            let visible = uuids.iter().enumerate().map(|(at, uuid)| (format!("gpu-{at}"), (*uuid).to_owned()));
            follow(&env, folder, || Some(visible.collect())).expect("the folder is writable");
            suspects(&env, folder).expect("readable").into_keys().collect::<Vec<_>>()
        };
        follow(&env, folder, || panic!("nothing is suspect")).expect("nothing to do");
        std::fs::write(mark_path(folder, "gpu-0"), "signal: 9\n").expect("written");
        assert_eq!(suspects_with(&[HEALTHY]), ["gpu-0"], "its GPU is unknown");
        for corrupt in ["", &BROKEN[..20], "GPU-../../../../../../../../../../../../"] {
            record(&env, folder, "gpu-0", corrupt).expect("written");
            assert_eq!(suspects_with(&[HEALTHY]), ["gpu-0"], "{corrupt}");
        }
        record(&env, folder, "gpu-0", BROKEN).expect("written");
        std::fs::write(known::path_of(folder, "gpu-0"), "description").expect("written");
        assert_eq!(suspects_with(&[BROKEN, HEALTHY]), ["gpu-0"]);
        assert_eq!(suspects_with(&[HEALTHY]), [BROKEN]);
        assert_eq!(suspects_with(&[HEALTHY, BROKEN]), ["gpu-1"]);
        assert_eq!(std::fs::read_to_string(known::path_of(folder, "gpu-1")).expect("moved"), "description");
        assert_eq!(suspects_with(&[BROKEN, HEALTHY]), ["gpu-0"]);
    }
}
