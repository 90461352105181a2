//! Kernels that `ringfleet compile` built ahead of time: one portable kernel for each architecture, with the types of a program's start kernel.
//!
//! A file is a cubin, the key of its unit and a checksum. The key covers the sources and options, but neither the compiler nor the driver:
//! every CUDA 13 driver loads the cubins of every NVRTC 13. Nodes only read these files.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ringfleet_kernels::{Arch, DeviceType, Geometry, Unit};

use crate::compile::{compile, unsealed, write_sealed};
use crate::doctor::{Finding, Report, State};
use crate::error::CudaError;
use crate::look::fitness_of;
use crate::start::start_types;

/// The variable that names the folder.
pub const FOLDER_VARIABLE: &str = "RINGFLEET_KERNELS";
const HINT: &str = "`ringfleet compile` builds it; without it a GPU compiles when it starts";

/// The folder of this program's kernels: what [`FOLDER_VARIABLE`] names, or `PROGRAM.kernels` beside the executable.
#[must_use]
pub fn folder() -> PathBuf {
    std::env::var_os(FOLDER_VARIABLE).filter(|folder| !folder.is_empty()).map(PathBuf::from).unwrap_or_else(|| {
        let mut folder = std::env::current_exe().unwrap_or_default().into_os_string();
        folder.push(".kernels");
        folder.into()
    })
}

/// The file of the kernel for a compute capability.
#[must_use]
pub fn file_of(folder: &Path, (major, minor): (u32, u32)) -> PathBuf {
    folder.join(format!("sm_{major}{minor}.kernel"))
}

/// Why a kernel was not written.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// It was not compiled.
    #[error(transparent)]
    Compile(#[from] CudaError),
    /// Its file could not be written.
    #[error("writing {}: {cause}", file.display())]
    Write {
        /// The file.
        file: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
}

/// Compiles the portable kernel of the lane types among these into `folder`, which exists. Returns `false` if the file was up to date.
///
/// # Errors
/// [`BuildError`]; an earlier file is then unchanged.
pub fn build(folder: &Path, (major, minor): (u32, u32), types: &[DeviceType]) -> Result<bool, BuildError> {
    let (file, arch) = (file_of(folder, (major, minor)), Arch { major, minor });
    if matches!(read(&file, arch, types), Some(Ok(_))) {
        return Ok(false);
    }
    let unit = Unit::portable(arch, &start_types(types)?).map_err(CudaError::from)?;
    write(&file, &compile(&unit)?, &unit).map_err(|cause| BuildError::Write { file, cause })?;
    Ok(true)
}

fn write(file: &Path, cubin: &[u8], unit: &Unit) -> io::Result<()> {
    write_sealed(file, &[cubin, &unit.cache_key().to_le_bytes()].concat())
}

/// The cubin in a file, or why it cannot be used. `None` if there is no such file.
fn read(file: &Path, arch: Arch, types: &[DeviceType]) -> Option<Result<Vec<u8>, String>> {
    let bytes = match std::fs::read(file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => return Some(Err(error.to_string())),
    };
    let Some(mut cubin) = unsealed(bytes) else { return Some(Err("it is damaged".into())) };
    let key = cubin.split_off(cubin.len().saturating_sub(size_of::<u64>()));
    let unit = start_types(types).and_then(|types| Ok(Unit::portable(arch, &types)?));
    let is_ours = unit.is_ok_and(|unit| key == unit.cache_key().to_le_bytes());
    Some(if is_ours { Ok(cubin) } else { Err("it was built by another program, or another version of it".into()) })
}

/// What a kernel has to run on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) capability: (u32, u32),
    /// That a block may use.
    pub(crate) shared_bytes: u32,
    pub(crate) geometry: Geometry,
}

/// Each file that is meant for the target, the closest architecture first, with its cubin or why it cannot be used.
/// A cubin also runs on later GPUs of its generation.
pub(crate) fn candidates(
    folder: &Path,
    target: Target,
    types: &[DeviceType],
) -> impl Iterator<Item = (PathBuf, Result<Vec<u8>, String>)> {
    let (major, own_minor) = target.capability;
    (0..=own_minor).rev().filter_map(move |minor| {
        let (arch, bounds) = (Arch { major, minor }, Geometry::portable((major, minor)));
        let file = file_of(folder, (major, minor));
        let cubin = read(&file, arch, types)?.and_then(|cubin| {
            if bounds.shared_bytes() > target.shared_bytes {
                let (needed, there) = (bounds.shared_bytes().div_ceil(1024), target.shared_bytes >> 10);
                Err(format!("it needs {needed} KiB of shared memory, and the GPU has {there}"))
            } else if !bounds.covers(&target.geometry) {
                Err(format!("it does not cover a device with {} workers and these ring sizes", target.geometry.peers()))
            } else {
                Ok(cubin)
            }
        });
        Some((file, cubin))
    })
}

/// Adds to `doctor`'s report whether each GPU has a prebuilt kernel in `folder`. `types` is called only if that exists.
///
/// # Errors
/// The driver's, if it lists a GPU and then cannot describe it.
pub fn judge(report: &mut Report, folder: &Path, types: impl FnOnce() -> Vec<DeviceType>) -> Result<(), CudaError> {
    let types = if folder.exists() { types() } else { Vec::new() };
    for gpu in &report.gpus {
        let geometry = Geometry::for_group(gpu.multiprocessors, 1);
        let shared_bytes = fitness_of(gpu.ordinal)?.shared_bytes();
        let target = Target { capability: gpu.capability, shared_bytes, geometry };
        report.findings.push(finding(format!("gpu {} prebuilt kernel", gpu.ordinal), folder, target, &types));
    }
    Ok(())
}

fn finding(what: String, folder: &Path, target: Target, types: &[DeviceType]) -> Finding {
    let mut ignored = Vec::new();
    for (file, cubin) in candidates(folder, target, types) {
        match cubin {
            Ok(_) => return Finding { what, state: State::Ok, seen: file.display().to_string(), hint: String::new() },
            Err(why) => ignored.push(format!("{} is ignored: {why}", file.display())),
        }
    }
    let (major, minor) = target.capability;
    let (state, seen) = match ignored.is_empty() {
        true => (State::Absent, format!("none for sm_{major}{minor} in {}", folder.display())),
        false => (State::Warning, ignored.join("; ")),
    };
    Finding { what, state, seen, hint: HINT.into() }
}

#[cfg(test)]
mod tests {
    use ringfleet_kernels::shipped;

    use super::*;

    struct Folder(PathBuf);

    impl Folder {
        /// Each cubin names its architecture.
        fn with(name: &str, archs: &[(u32, u32)]) -> Self {
            let folder = std::env::temp_dir().join(format!("ringfleet-prebuilt-{name}-{}", std::process::id()));
            std::fs::create_dir_all(&folder).expect("a folder");
            for &(major, minor) in archs {
                let arch = Arch { major, minor };
                let unit = Unit::portable(arch, &start_types(&shipped()).expect("device code")).expect("possible");
                write(&file_of(&folder, (major, minor)), format!("\x7fELF{major}{minor}").as_bytes(), &unit)
                    .expect("written");
            }
            Self(folder)
        }

        fn seen(&self, target: Target, types: &[DeviceType]) -> (State, String) {
            let Finding { state, seen, .. } = finding(String::new(), &self.0, target, types);
            (state, seen.replace(&self.0.display().to_string(), "DIR"))
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    fn gpus(capability: (u32, u32), kib: u32, multiprocessors: u32, devices: u32) -> Target {
        let geometry = Geometry::for_group(multiprocessors, devices).for_capability(capability);
        Target { capability, shared_bytes: kib << 10, geometry }
    }

    #[test]
    fn a_kernel_serves_every_size_of_gpu_and_group_and_later_gpus_of_its_generation() {
        let folder = Folder::with("serves", &[(8, 0), (8, 6), (9, 0), (10, 0)]);
        for (target, arch) in [
            (gpus((9, 0), 227, 132, 1), "90"),
            (gpus((9, 0), 227, 16, 1), "90"),
            (gpus((9, 0), 227, 114, 8), "90"),
            (gpus((8, 0), 163, 56, 2), "80"),
            (gpus((8, 9), 99, 142, 4), "86"),
            (gpus((10, 3), 227, 160, 8), "100"),
        ] {
            let (_, cubin) = candidates(&folder.0, target, &shipped()).next().expect("a file");
            assert_eq!(cubin, Ok(format!("\x7fELF{arch}").into_bytes()), "{target:?}");
            assert_eq!(folder.seen(target, &shipped()), (State::Ok, format!("DIR/sm_{arch}.kernel")));
        }
        assert_eq!(
            folder.seen(gpus((12, 0), 99, 188, 1), &shipped()),
            (State::Absent, "none for sm_120 in DIR".into())
        );
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named_with_the_reason() {
        let (folder, h200, types) = (Folder::with("ignored", &[(9, 0)]), gpus((9, 0), 227, 132, 1), shipped());
        let is_ignored = |target, types: &[DeviceType], why: &str| {
            let (state, seen) = folder.seen(target, types);
            assert!(state == State::Warning && seen.starts_with("DIR/sm_90.kernel is ignored: "), "{seen}");
            assert!(seen.contains(why), "{seen}");
        };
        let mut edited = types.clone();
        edited[0].text.push(' ');
        is_ignored(h200, &edited, "another program");
        is_ignored(h200, &types[1..], "another program");
        is_ignored(gpus((9, 0), 99, 132, 1), &types, "shared memory, and the GPU has 99");
        is_ignored(Target { geometry: Geometry { egress_slots: 64, ..h200.geometry }, ..h200 }, &types, "ring sizes");
        let file = folder.0.join("sm_90.kernel");
        let whole = std::fs::read(&file).expect("there");
        let mut flipped = whole.clone();
        flipped[5] ^= 1;
        for damaged in [&whole[..whole.len() - 1], &flipped, &[]] {
            std::fs::write(&file, damaged).expect("written");
            is_ignored(h200, &types, "damaged");
        }
        std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).expect("a folder in its place");
        is_ignored(h200, &types, "directory");
    }
}
