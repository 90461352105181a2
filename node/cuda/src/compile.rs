//! From a translation unit to a cubin, by NVRTC loaded at run time, with a cache on disk.
#![allow(unsafe_code)]

use std::ffi::CString;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ringfleet_abi::hash::fnv1a64;
use ringfleet_kernels::Unit;
use ringfleet_kernels::source::MAIN_NAME;

use super::error::CudaError;
use super::sys;
use super::toolkit::check_compiles as check_version;

mod child;
mod eviction;
pub(crate) mod linker;
mod resources;

pub(crate) use child::{limit, link};
pub use resources::Resources;

static COMPILING: AtomicUsize = AtomicUsize::new(0);

/// Held by a thread that compiles in the background.
#[derive(Debug)]
pub(crate) struct Compiling(());

impl Compiling {
    pub(crate) fn begin() -> Self {
        COMPILING.fetch_add(1, Ordering::SeqCst);
        Self(())
    }
}

impl Drop for Compiling {
    fn drop(&mut self) {
        COMPILING.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Ends a build whose result nobody needs any more. Its compiler is killed, and it fails.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cancel(Arc<AtomicBool>);

impl Cancel {
    pub(crate) fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The result of a thread that has compiled.
pub(crate) fn outcome<T>(joined: std::thread::Result<Result<T, CudaError>>) -> Result<T, CudaError> {
    joined.unwrap_or_else(|_| Err(CudaError::Compile { log: "the compiler thread panicked".into() }))
}

/// Whether a thread compiles in the background. The process must not run its exit handlers then: they destroy NVRTC's globals under that thread.
#[must_use]
pub fn is_compiling() -> bool {
    COMPILING.load(Ordering::SeqCst) != 0
}

fn check(call: &'static str, result: u32) -> Result<(), CudaError> {
    if result == sys::SUCCESS {
        return Ok(());
    }
    Err(CudaError::Driver { call, code: result, text: "NVRTC error".into() })
}

fn c_strings<'a>(texts: impl Iterator<Item = &'a str>) -> Result<Vec<CString>, CudaError> {
    texts
        .map(|text| {
            CString::new(text).map_err(|_| CudaError::Compile { log: "a zero byte in the text of device code".into() })
        })
        .collect()
}

/// NVRTC's version, such as (13, 0).
///
/// # Errors
/// [`CudaError::Missing`] without NVRTC.
pub fn nvrtc_version() -> Result<(u32, u32), CudaError> {
    Ok(super::toolkit::nvrtc()?.version)
}

/// Compiles the unit.
///
/// # Errors
/// [`CudaError::Missing`] without NVRTC, [`CudaError::Compile`] with the compiler's log.
pub fn compile(unit: &Unit) -> Result<Vec<u8>, CudaError> {
    compile_to(unit, cubin_of)
}

/// Compiles the unit as far as PTX, which is all that there is of a virtual architecture.
///
/// # Errors
/// Those of [`compile`].
pub fn compile_to_ptx(unit: &Unit) -> Result<String, CudaError> {
    let ptx = compile_to(unit, ptx_of)?;
    Ok(String::from_utf8_lossy(&ptx).trim_end_matches('\0').to_owned())
}

/// Compiles the unit, which has one kernel, and says what that needs.
///
/// # Errors
/// Those of [`compile`].
pub fn measure(unit: &Unit) -> Result<Resources, CudaError> {
    let mut unit = unit.clone();
    unit.options.push("--ptxas-options=-v".into());
    compile_to(&unit, resources_of)
}

/// What takes the result out of a program that has been compiled.
type Take<T> = unsafe fn(sys::nvrtcProgram) -> Result<T, CudaError>;

fn compile_to<T>(unit: &Unit, take: Take<T>) -> Result<T, CudaError> {
    check_version()?;
    let _range = super::nvtx::Range::begin("compile");
    let main = c_strings([unit.main.as_str(), MAIN_NAME].into_iter())?;
    let texts = c_strings(unit.headers.iter().map(|(_, text)| text.as_str()))?;
    let names = c_strings(unit.headers.iter().map(|(name, _)| name.as_str()))?;
    // For its own cache NVRTC would call `cuInit`, in every child process. Its results also lack the report of ptxas.
    let options = c_strings(unit.options.iter().map(String::as_str).chain(["--no-cache"]))?;
    let pointers = |strings: &[CString]| strings.iter().map(|text| text.as_ptr()).collect::<Vec<_>>();
    let (texts, names, options) = (pointers(&texts), pointers(&names), pointers(&options));
    // SAFETY: all strings live until the end of the function; the buffers have the sizes that NVRTC asks for; the program is
    // destroyed once.
    unsafe {
        let mut program = ptr::null_mut();
        check(
            "nvrtcCreateProgram",
            sys::nvrtcCreateProgram(
                &raw mut program,
                main[0].as_ptr(),
                main[1].as_ptr(),
                texts.len() as i32,
                texts.as_ptr(),
                names.as_ptr(),
            ),
        )?;
        let compiled = sys::nvrtcCompileProgram(program, options.len() as i32, options.as_ptr());
        let result =
            if compiled == sys::SUCCESS { take(program) } else { Err(CudaError::Compile { log: log_of(program) }) };
        let _ = sys::nvrtcDestroyProgram(&raw mut program);
        result
    }
}

/// # Safety
/// The program has been compiled.
unsafe fn cubin_of(program: sys::nvrtcProgram) -> Result<Vec<u8>, CudaError> {
    let mut bytes = 0;
    // SAFETY: the buffer has the size that NVRTC asks for.
    unsafe {
        check("nvrtcGetCUBINSize", sys::nvrtcGetCUBINSize(program, &raw mut bytes))?;
        let mut cubin = vec![0_u8; bytes];
        check("nvrtcGetCUBIN", sys::nvrtcGetCUBIN(program, cubin.as_mut_ptr().cast()))?;
        Ok(cubin)
    }
}

/// # Safety
/// The program has been compiled.
unsafe fn ptx_of(program: sys::nvrtcProgram) -> Result<Vec<u8>, CudaError> {
    let mut bytes = 0;
    // SAFETY: the buffer has the size that NVRTC asks for.
    unsafe {
        check("nvrtcGetPTXSize", sys::nvrtcGetPTXSize(program, &raw mut bytes))?;
        let mut ptx = vec![0_u8; bytes];
        check("nvrtcGetPTX", sys::nvrtcGetPTX(program, ptx.as_mut_ptr().cast()))?;
        Ok(ptx)
    }
}

/// # Safety
/// The program has been compiled.
unsafe fn resources_of(program: sys::nvrtcProgram) -> Result<Resources, CudaError> {
    // SAFETY: it has been compiled.
    let (log, ptx) = unsafe { (log_of(program), ptx_of(program)?) };
    Resources::read(&log, &String::from_utf8_lossy(&ptx))
        .ok_or_else(|| CudaError::Compile { log: format!("ptxas did not report registers, stack and spills: {log}") })
}

/// # Safety
/// The program is alive.
unsafe fn log_of(program: sys::nvrtcProgram) -> String {
    let mut bytes = 0;
    // SAFETY: the buffer has the size that NVRTC asks for.
    let log = unsafe {
        if sys::nvrtcGetProgramLogSize(program, &raw mut bytes) != sys::SUCCESS {
            return "no log".into();
        }
        let mut log = vec![0_u8; bytes];
        let _ = sys::nvrtcGetProgramLog(program, log.as_mut_ptr().cast());
        log
    };
    String::from_utf8_lossy(&log).trim_matches(['\0', '\n']).to_owned()
}

/// What a kept file ends with: a mark, and the hash of everything before it.
const SEAL_MARK: &[u8; 8] = b"RFCUBIN1";

fn sealed(cubin: &[u8]) -> Vec<u8> {
    [cubin, SEAL_MARK, &fnv1a64(cubin).to_le_bytes()].concat()
}

/// The cubin of a kept file, unless the file is cut short or damaged.
pub(crate) fn unsealed(mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    let length = bytes.len().checked_sub(16)?;
    let seal = bytes.split_off(length);
    let right = &seal[..8] == SEAL_MARK && seal[8..] == fnv1a64(&bytes).to_le_bytes();
    (right && bytes.starts_with(b"\x7fELF")).then_some(bytes)
}

fn kept(file: &Path) -> Option<Vec<u8>> {
    std::fs::read(file).ok().and_then(unsealed).inspect(|_| eviction::touch(file))
}

/// Writes beside the file and renames, so that nobody reads half of it.
pub(crate) fn write_sealed(file: &Path, cubin: &[u8]) -> std::io::Result<()> {
    let part = file.with_extension(format!("{}.part", std::process::id()));
    let written = std::fs::write(&part, sealed(cubin)).and_then(|()| std::fs::rename(&part, file));
    if written.is_err() {
        // A full disk is not filled further.
        let _ = std::fs::remove_file(&part);
    }
    written
}

/// How often, and how many times, a process looks whether another has finished the same build. Then it builds too.
const TURN_LOOK: Duration = Duration::from_millis(20);
const TURN_LOOKS_MAX: u32 = 3000;

/// Held while a file of the cache is built, so that the GPUs of a node build it once.
struct Turn {
    path: PathBuf,
    _lock: File,
}

impl Turn {
    /// Takes the turn, or waits until its holder is done. `None` then, and where there are no locks.
    fn take_or_wait(file: &Path, cancel: &Cancel) -> Option<Self> {
        let path = file.with_extension("lock");
        let lock = File::create(&path).ok()?;
        if !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            return Some(Self { path, _lock: lock });
        }
        for _ in 0..TURN_LOOKS_MAX {
            std::thread::park_timeout(TURN_LOOK);
            if cancel.is_cancelled() || lock.try_lock_shared().is_ok() {
                break;
            }
        }
        None
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// What `file` holds, or what `make` makes, kept there for the next time. A file that is damaged is made anew. A folder that cannot be
/// read or written costs time, nothing else.
fn cached<E>(file: &Path, cancel: &Cancel, make: impl FnOnce() -> Result<Vec<u8>, E>) -> Result<Vec<u8>, E> {
    if let Some(cubin) = kept(file) {
        return Ok(cubin);
    }
    let _ = std::fs::create_dir_all(file.parent().unwrap_or(Path::new(".")));
    let _turn = Turn::take_or_wait(file, cancel);
    if let Some(cubin) = kept(file) {
        return Ok(cubin);
    }
    let cubin = make()?;
    let _ = write_sealed(file, &cubin);
    eviction::evict(file, eviction::CACHE_BYTES_MAX);
    Ok(cubin)
}

/// The cubin of the unit: from `folder` if this NVRTC has compiled it before, else compiled in a child process and kept there.
///
/// # Errors
/// Those of [`compile`], also for a compiler that crashes or misses its deadline.
pub fn compile_cached(unit: &Unit, folder: &Path) -> Result<Vec<u8>, CudaError> {
    compile_cached_until(unit, folder, &Cancel::default())
}

/// The same for a build that may be cancelled.
pub(crate) fn compile_cached_until(unit: &Unit, folder: &Path, cancel: &Cancel) -> Result<Vec<u8>, CudaError> {
    cached(&folder.join(file_name(unit, nvrtc_version()?)), cancel, || child::compile(unit, cancel))
}

/// The cubin of the unit if [`compile_cached`] would not have to compile it.
///
/// # Errors
/// [`CudaError::Missing`] without NVRTC, whose version belongs to the name.
pub fn compiled_before(unit: &Unit, folder: &Path) -> Result<Option<Vec<u8>>, CudaError> {
    Ok(kept(&folder.join(file_name(unit, nvrtc_version()?))))
}

/// Sources and options are in the unit's key. The driver has no part in a build, so the cache outlives its upgrades.
fn file_name(unit: &Unit, (major, minor): (u32, u32)) -> String {
    format!("{:016x}-{major}.{minor}.cubin", unit.cache_key())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use ringfleet_kernels::{Arch, Geometry, Variant};

    use super::*;

    fn cubin(text: &str) -> Vec<u8> {
        [b"\x7fELF".as_slice(), text.as_bytes()].concat()
    }

    fn made(file: &Path, text: &str) -> Vec<u8> {
        cached(file, &Cancel::default(), || Ok::<_, Infallible>(cubin(text))).expect("never fails")
    }

    #[test]
    fn a_kept_cubin_is_used_and_a_damaged_one_is_compiled_again() {
        let folder = std::env::temp_dir().join(format!("ringfleet-cubin-test-{}", std::process::id()));
        let file = folder.join("x.cubin");
        assert_eq!(made(&file, "first"), cubin("first"));
        assert_eq!(made(&file, "second"), cubin("first"), "kept");
        let whole = std::fs::read(&file).expect("kept");
        // Cut short, changed in the middle, empty, something else.
        let mut changed = whole.clone();
        changed[6] ^= 1;
        for (n, damaged) in
            [whole[..whole.len() - 1].to_vec(), changed, Vec::new(), b"no cubin".to_vec()].iter().enumerate()
        {
            std::fs::write(&file, damaged).expect("damaged");
            let text = format!("again {n}");
            assert_eq!(made(&file, &text), cubin(&text));
            assert_eq!(made(&file, "not this"), cubin(&text), "kept again");
        }
        assert_eq!(std::fs::read_dir(&folder).expect("a folder").count(), 1, "no halves are left");
        std::fs::remove_dir_all(&folder).expect("removed");
        let failed: Result<Vec<u8>, &str> = cached(&file, &Cancel::default(), || Err("no compiler"));
        assert_eq!(failed, Err("no compiler"));
        assert!(!file.exists(), "a failure is not kept");
        std::fs::remove_dir(&folder).expect("nothing is left");
    }

    #[test]
    fn a_build_that_another_has_begun_is_waited_for() {
        let folder = std::env::temp_dir().join(format!("ringfleet-cubin-turn-test-{}", std::process::id()));
        let file = folder.join("x.cubin");
        std::thread::scope(|scope| {
            let mut second = None;
            let first = cached(&file, &Cancel::default(), || {
                let waiter = second.insert(scope.spawn(|| made(&file, "second")));
                // Until it has opened the lock too, or has wrongly gone on.
                let is_lock = |entry: &std::fs::DirEntry| {
                    std::fs::read_link(entry.path()).is_ok_and(|to| to.ends_with(Path::new("x.lock")))
                };
                while !waiter.is_finished()
                    && std::fs::read_dir("/proc/self/fd").expect("there").flatten().filter(is_lock).count() < 2
                {
                    std::thread::yield_now();
                }
                Ok::<_, Infallible>(cubin("first"))
            });
            assert_eq!(first, Ok(cubin("first")));
            assert_eq!(second.expect("started").join().expect("it ends"), cubin("first"));
        });
        std::fs::remove_dir_all(&folder).expect("removed");
    }

    #[test]
    fn a_cubin_that_cannot_be_kept_leaves_no_part_of_it() {
        let folder = std::env::temp_dir().join(format!("ringfleet-cubin-part-test-{}", std::process::id()));
        let file = folder.join("x.cubin");
        std::fs::create_dir_all(&file).expect("a folder where the file should be");
        assert_eq!(made(&file, "text"), cubin("text"));
        assert_eq!(std::fs::read_dir(&folder).expect("a folder").count(), 1, "a part is left");
        std::fs::remove_dir_all(&folder).expect("removed");
    }

    #[test]
    fn the_name_changes_with_source_options_and_compiler() {
        let unit = |geometry: &Geometry, major| {
            Unit::new(geometry, Arch { major, minor: 0 }, Variant::default(), &ringfleet_kernels::shipped())
                .expect("possible")
        };
        let geometry = Geometry::for_multiprocessors(132);
        let base = file_name(&unit(&geometry, 9), (13, 0));
        let others = [
            file_name(&unit(&geometry, 10), (13, 0)),
            file_name(&unit(&Geometry { batch: 1024, ..geometry }, 9), (13, 0)),
            file_name(&unit(&geometry, 9), (13, 1)),
        ];
        assert!(!others.contains(&base), "{base} {others:?}");
        assert_eq!(file_name(&unit(&geometry, 9), (13, 0)), base);
    }
}
