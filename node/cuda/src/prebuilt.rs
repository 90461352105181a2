//! [Runtimes](crate::linking) that `ringfleet compile` built ahead of time: one for each architecture and major version of CUDA.
//!
//! A file is a relocatable object, the key of its unit and a checksum. The key covers the sources and options, but no actor type: every program
//! of one version of Ringfleet can use the same files. Nodes only read them.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ringfleet_kernels::{Arch, Geometry, Unit, linked};

use crate::compile::{compile, nvrtc_version, unsealed, write_sealed};
use crate::doctor::{Finding, Report, State};
use crate::error::CudaError;
use crate::linking::Runtime;
use crate::look::fitness_of;

/// The variable that names the folder.
pub const FOLDER_VARIABLE: &str = "RINGFLEET_KERNELS";
/// Where the wheel installs the files, from the folder above the program's.
const SHARED_FOLDER: &str = "share/ringfleet/kernels";
const HINT: &str = "`ringfleet compile` builds it; without it a GPU compiles it at its first start";

/// The folder of this program's runtimes: what [`FOLDER_VARIABLE`] names, or `PROGRAM.kernels` beside the executable, or else the wheel's.
#[must_use]
pub fn folder() -> PathBuf {
    let named = std::env::var_os(FOLDER_VARIABLE).filter(|folder| !folder.is_empty());
    named.map_or_else(|| folder_of(&std::env::current_exe().unwrap_or_default()), PathBuf::from)
}

fn folder_of(program: &Path) -> PathBuf {
    let beside = program.with_added_extension("kernels");
    let shared = program.ancestors().nth(2).map(|prefix| prefix.join(SHARED_FOLDER));
    shared.filter(|shared| !beside.exists() && shared.exists()).unwrap_or(beside)
}

/// The file of the runtime for a compute capability and a major version of CUDA.
#[must_use]
pub fn file_of(folder: &Path, (major, minor): (u32, u32), cuda: u32) -> PathBuf {
    folder.join(format!("sm_{major}{minor}-cuda{cuda}.runtime"))
}

/// Why a runtime was not written.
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

/// Compiles the runtime into `folder`, which exists. Returns `false` if the file was up to date.
///
/// # Errors
/// [`BuildError`]; an earlier file is then unchanged.
pub fn build(folder: &Path, (major, minor): (u32, u32)) -> Result<bool, BuildError> {
    let (file, arch) = (file_of(folder, (major, minor), nvrtc_version()?.0), Arch { major, minor });
    if matches!(read(&file, arch), Some(Ok(_))) {
        return Ok(false);
    }
    let unit = linked::runtime(arch);
    write(&file, &compile(&unit)?, &unit).map_err(|cause| BuildError::Write { file, cause })?;
    Ok(true)
}

fn write(file: &Path, object: &[u8], unit: &Unit) -> io::Result<()> {
    write_sealed(file, &[object, &unit.cache_key().to_le_bytes()].concat())
}

/// The runtime in a file, or why it cannot be used. `None` if there is no such file.
fn read(file: &Path, arch: Arch) -> Option<Result<Runtime, String>> {
    let bytes = match std::fs::read(file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => return Some(Err(error.to_string())),
    };
    let Some(mut object) = unsealed(bytes) else { return Some(Err("it is damaged".into())) };
    let key = object.split_off(object.len().saturating_sub(size_of::<u64>()));
    if key != linked::runtime(arch).cache_key().to_le_bytes() {
        return Some(Err("it was built by another version of Ringfleet".into()));
    }
    Some(Ok(Runtime { arch, object: object.into() }))
}

/// The runtime of exactly this architecture, or why `folder` has none.
pub(crate) fn runtime(folder: &Path, arch: Arch) -> Result<Result<Runtime, String>, CudaError> {
    let file = file_of(folder, (arch.major, arch.minor), nvrtc_version()?.0);
    let runtime = read(&file, arch).unwrap_or_else(|| Err("there is no such file".into()));
    Ok(runtime.map_err(|why| format!("{}: {why}", file.display())))
}

/// What a kernel has to run on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) capability: (u32, u32),
    /// That a block may use.
    pub(crate) shared_bytes: u32,
    pub(crate) geometry: Geometry,
}

impl Target {
    /// Fails with the reason if the runtime of that architecture does not fit.
    pub(crate) fn admits(&self, arch: Arch) -> Result<(), String> {
        let bounds = Geometry::portable((arch.major, arch.minor));
        if bounds.shared_bytes() > self.shared_bytes {
            let (needed, there) = (bounds.shared_bytes().div_ceil(1024), self.shared_bytes >> 10);
            Err(format!("it needs {needed} KiB of shared memory, and the GPU has {there}"))
        } else if !bounds.covers(&self.geometry) {
            Err(format!("it does not cover a device with {} workers and these ring sizes", self.geometry.peers()))
        } else {
            Ok(())
        }
    }
}

/// Each file that is meant for the target and this major version of CUDA, the closest architecture first, with its runtime or why that
/// cannot be used. A cubin also runs on later GPUs of its generation.
pub(crate) fn candidates(
    folder: &Path,
    target: Target,
    cuda: u32,
) -> impl Iterator<Item = (PathBuf, Result<Runtime, String>)> {
    let (major, own_minor) = target.capability;
    (0..=own_minor).rev().filter_map(move |minor| {
        let (arch, file) = (Arch { major, minor }, file_of(folder, (major, minor), cuda));
        let runtime = read(&file, arch)?.and_then(|runtime| target.admits(arch).map(|()| runtime));
        Some((file, runtime))
    })
}

/// Adds to `doctor`'s report whether each GPU has a prebuilt runtime in `folder`. Without NVRTC none is of use.
///
/// # Errors
/// The driver's, if it lists a GPU and then cannot describe it.
pub fn judge(report: &mut Report, folder: &Path) -> Result<(), CudaError> {
    for gpu in &report.gpus {
        let Ok((cuda, _)) = nvrtc_version() else { break };
        let geometry = Geometry::for_group(gpu.multiprocessors, 1);
        let shared_bytes = fitness_of(gpu.ordinal)?.shared_bytes();
        let target = Target { capability: gpu.capability, shared_bytes, geometry };
        report.findings.push(finding(format!("gpu {} prebuilt kernel", gpu.ordinal), folder, target, cuda));
    }
    Ok(())
}

fn finding(what: String, folder: &Path, target: Target, cuda: u32) -> Finding {
    let mut ignored = Vec::new();
    for (file, runtime) in candidates(folder, target, cuda) {
        match runtime {
            Ok(_) => return Finding { what, state: State::Ok, seen: file.display().to_string(), hint: String::new() },
            Err(why) => ignored.push(format!("{} is ignored: {why}", file.display())),
        }
    }
    let (major, minor) = target.capability;
    let (state, seen) = match ignored.is_empty() {
        true => (State::Absent, format!("none for sm_{major}{minor} and CUDA {cuda} in {}", folder.display())),
        false => (State::Warning, ignored.join("; ")),
    };
    Finding { what, state, seen, hint: HINT.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Folder(PathBuf);

    impl Folder {
        /// Each object is of CUDA 13, and names its architecture.
        fn with(name: &str, archs: &[(u32, u32)]) -> Self {
            let folder = std::env::temp_dir().join(format!("ringfleet-prebuilt-{name}-{}", std::process::id()));
            std::fs::create_dir_all(&folder).expect("a folder");
            for &(major, minor) in archs {
                let (file, unit) = (file_of(&folder, (major, minor), 13), linked::runtime(Arch { major, minor }));
                write(&file, format!("\x7fELF{major}{minor}").as_bytes(), &unit).expect("written");
            }
            Self(folder)
        }

        fn seen(&self, target: Target, cuda: u32) -> (State, String) {
            let Finding { state, seen, .. } = finding(String::new(), &self.0, target, cuda);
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
    fn a_runtime_serves_every_size_of_gpu_and_group_and_later_gpus_of_its_generation() {
        let folder = Folder::with("serves", &[(8, 0), (8, 6), (9, 0), (10, 0)]);
        for (target, arch) in [
            (gpus((9, 0), 227, 132, 1), "90"),
            (gpus((9, 0), 227, 16, 1), "90"),
            (gpus((9, 0), 227, 114, 8), "90"),
            (gpus((8, 0), 163, 56, 2), "80"),
            (gpus((8, 9), 99, 142, 4), "86"),
            (gpus((10, 3), 227, 160, 8), "100"),
        ] {
            let runtime = candidates(&folder.0, target, 13).next().expect("a file").1.expect("usable");
            assert_eq!(*runtime.object, *format!("\x7fELF{arch}").as_bytes(), "{target:?}");
            assert_eq!(runtime.arch.option(), format!("-arch=sm_{arch}"), "its handlers are compiled for the same");
            assert_eq!(folder.seen(target, 13), (State::Ok, format!("DIR/sm_{arch}-cuda13.runtime")));
        }
        let absent = |text: &str| (State::Absent, text.into());
        assert_eq!(folder.seen(gpus((12, 0), 99, 188, 1), 13), absent("none for sm_120 and CUDA 13 in DIR"));
        assert_eq!(folder.seen(gpus((9, 0), 227, 132, 1), 12), absent("none for sm_90 and CUDA 12 in DIR"));
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named_with_the_reason() {
        let (folder, h200) = (Folder::with("ignored", &[(9, 0)]), gpus((9, 0), 227, 132, 1));
        let is_ignored = |target, why: &str| {
            let (state, seen) = folder.seen(target, 13);
            assert!(state == State::Warning && seen.starts_with("DIR/sm_90-cuda13.runtime is ignored: "), "{seen}");
            assert!(seen.contains(why), "{seen}");
        };
        is_ignored(gpus((9, 0), 99, 132, 1), "shared memory, and the GPU has 99");
        is_ignored(Target { geometry: Geometry { egress_slots: 64, ..h200.geometry }, ..h200 }, "ring sizes");
        let file = file_of(&folder.0, (9, 0), 13);
        let whole = std::fs::read(&file).expect("there");
        let mut flipped = whole.clone();
        flipped[5] ^= 1;
        for damaged in [&whole[..whole.len() - 1], &flipped, &[]] {
            std::fs::write(&file, damaged).expect("written");
            is_ignored(h200, "damaged");
        }
        let mut other = linked::runtime(Arch { major: 9, minor: 0 });
        other.headers[0].1.push(' ');
        write(&file, b"\x7fELF", &other).expect("written");
        is_ignored(h200, "another version");
        std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).expect("a folder in its place");
        is_ignored(h200, "directory");
    }

    #[test]
    fn the_wheels_folder_is_used_unless_there_is_one_beside_the_program() {
        let prefix = Folder::with("prefix", &[]);
        let [program, beside, shared] = ["bin/a.out", "bin/a.out.kernels", SHARED_FOLDER].map(|it| prefix.0.join(it));
        assert_eq!(folder_of(&program), beside, "where `compile` writes");
        std::fs::create_dir_all(&shared).expect("a folder");
        assert_eq!(folder_of(&program), shared);
        std::fs::create_dir_all(&beside).expect("a folder");
        assert_eq!(folder_of(&program), beside);
    }
}
