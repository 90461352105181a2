//! What a node remembers of a device, so that it can join without it and still have room for it (C10).
//!
//! A node tells the coordinators what its devices are when it joins, and its protocol has a place for each. One that is suspect then is not
//! started, so it cannot be asked: what it was when it ran last stands in the node's state folder, beside its mark. Should it be another one
//! when it comes back, the restarter notices, as with every lost device.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ringfleet_env::Env;
use ringfleet_node_core::DeviceConfig as ProtoDevice;
use ringfleet_proto::control::DeviceReport;
use serde::{Deserialize, Serialize};

/// What the name of its file begins with.
const KNOWN: &str = "device-";

/// A device that has run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// What the coordinators were told of it.
    pub(crate) report: DeviceReport,
    /// What there is room for on the way to each of its workers, in messages.
    pub(crate) ingress_capacity: u32,
    /// Names of the types that it cannot run.
    pub(crate) cannot: BTreeSet<String>,
    /// The GPUs that each of its GPUs reaches, by UUID, with the NVLinks to them.
    pub(crate) reaches: Vec<BTreeMap<String, Option<u16>>>,
}

impl Known {
    /// What the protocol is told of it.
    pub(crate) const fn proto(&self) -> ProtoDevice {
        ProtoDevice {
            workers: self.report.workers,
            members: 1,
            ingress_capacity: self.ingress_capacity,
            sets_max: self.report.kind.sets_max(),
        }
    }

    /// What stands in the state folder; nothing if it does not say.
    pub(crate) fn load(env: &Env, folder: &Path, device: &str) -> Option<Self> {
        let path = path_of(folder, device);
        let disk = env.disk();
        let bytes = disk.exists(&path).and_then(|there| if there { disk.read(&path).map(Some) } else { Ok(None) });
        match bytes.map(|bytes| bytes.map(|bytes| serde_json::from_slice(&bytes))) {
            Ok(None) => None,
            Ok(Some(Ok(known))) => Some(known),
            Ok(Some(Err(error))) => unreadable(&path, &error),
            Err(error) => unreadable(&path, &error),
        }
    }

    /// Writes it into the state folder. Only the next join without the device needs it, so an error is told and no more.
    pub(crate) fn save(&self, env: &Env, folder: &Path, device: &str) {
        let disk = env.disk();
        let wrote = serde_json::to_vec_pretty(self).map_err(std::io::Error::from).and_then(|text| {
            disk.create_dir_all(folder).and_then(|()| disk.write_atomic(&path_of(folder, device), &text))
        });
        if let Err(error) = wrote {
            tracing::warn!(%device, folder = %folder.display(), %error, "cannot save the device description");
        }
    }
}

pub(crate) fn path_of(folder: &Path, device: &str) -> PathBuf {
    folder.join(format!("{KNOWN}{device}.json"))
}

fn unreadable(path: &Path, error: &dyn std::fmt::Display) -> Option<Known> {
    tracing::warn!(path = %path.display(), %error, "cannot read the saved device description");
    None
}

#[cfg(test)]
mod tests {
    use ringfleet_proto::control::DeviceKind;

    use super::*;

    #[test]
    fn a_file_of_release_d847c48_loads() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/d847c48/node");
        let known = Known::load(&Env::tokio(), &folder, "cpu-0").expect("readable");
        assert_eq!((known.report.kind, known.report.workers), (DeviceKind::Cpu, 1));
    }

    #[test]
    fn what_was_written_comes_back_and_what_is_damaged_is_not_believed() {
        let (env, folder) = (Env::tokio(), tempfile::tempdir().expect("a folder"));
        let folder = folder.path().join("state");
        let report =
            DeviceReport { index: 1, kind: DeviceKind::Gpu, workers: 131, memory_bytes: 1 << 36, gpus: Vec::new() };
        let reaches = vec![BTreeMap::from([("GPU-1".to_owned(), Some(18)), ("GPU-2".to_owned(), None)])];
        let known = Known { report, ingress_capacity: 4096, cannot: BTreeSet::from(["echo".to_owned()]), reaches };
        assert_eq!(Known::load(&env, &folder, "gpu-0"), None);
        known.save(&env, &folder, "gpu-0");
        assert_eq!(Known::load(&env, &folder, "gpu-0"), Some(known));
        assert_eq!(Known::load(&env, &folder, "gpu-1"), None);
        std::fs::write(path_of(&folder, "gpu-0"), "{\"report\":").expect("written");
        assert_eq!(Known::load(&env, &folder, "gpu-0"), None);
    }
}
