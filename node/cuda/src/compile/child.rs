//! Runs NVRTC or the linker in a child process with a deadline, so that a compiler that crashes or hangs costs one build and not the device (C9).
//!
//! The child is this executable again. A constructor takes it over before `main`, so this works whatever `main` is: a user's or a test
//! harness. Its standard input is a file in memory, which holds the job and afterwards the cubin or the error. So no pipe can fill.
#![allow(unsafe_code)]

use std::ffi::c_void;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use ringfleet_env::{Clock, SystemClock};
use ringfleet_kernels::Unit;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Signal, getppid, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};

use super::{Cancel, linker};
use crate::error::CudaError;

const LIMIT_VARIABLE: &str = "RINGFLEET_GPU_COMPILE_SECONDS";
/// How long one build may take. Then the compiler is killed and the build has failed.
const LIMIT_DEFAULT: Duration = Duration::from_secs(600);
/// Makes a process the compiler. Its value is the parent's process id.
const PARENT_VARIABLE: &str = "RINGFLEET_COMPILER_OF";
/// The exit code of a child that has written an error instead of a cubin.
const REFUSED: i32 = 3;
const LOOK: Duration = Duration::from_millis(10);
/// The most that one look counts: while this process was stopped, the child probably was too.
const LOOK_MAX: Duration = Duration::from_secs(1);

/// What the child is to do: one line of JSON. The objects of a link follow that line.
#[derive(Serialize, Deserialize)]
enum Job {
    Compile { main: String, headers: Vec<(String, String)>, options: Vec<String> },
    Link { lengths: Vec<usize>, options: Vec<String> },
}

impl Job {
    fn execute(self, mut objects: &[u8]) -> Result<Vec<u8>, CudaError> {
        match self {
            Self::Compile { main, headers, options } => super::compile(&Unit { main, headers, options }),
            Self::Link { lengths, options } => {
                let objects: Vec<_> = lengths.iter().filter_map(|length| objects.split_off(..*length)).collect();
                linker::link(&objects, &options).map(|(cubin, _)| cubin)
            }
        }
    }
}

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = serve_if_asked;

extern "C" fn serve_if_asked() {
    let Some(parent) = std::env::var_os(PARENT_VARIABLE) else { return };
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    // The parent may have died before that call.
    let has_parent = getppid().is_some_and(|pid| parent == *pid.as_raw_nonzero().to_string());
    let code = if has_parent { serve().unwrap_or(1) } else { 1 };
    // SAFETY: ends the process before `main` and without exit handlers.
    unsafe { libc::_exit(code) }
}

fn serve() -> io::Result<i32> {
    let _ = std::fs::write("/proc/self/comm", "ringfleet-nvrtc");
    // If memory runs out, the kernel should pick this process and not the device's.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let mut file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let input = read_all(&mut file)?;
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let job: Job = serde_json::from_slice(parts.next().unwrap_or_default())?;
    let (code, answer) = match job.execute(parts.next().unwrap_or_default()) {
        Ok(cubin) => (0, cubin),
        Err(CudaError::Compile { log }) => (REFUSED, log.into_bytes()),
        Err(error) => (REFUSED, error.to_string().into_bytes()),
    };
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(&answer)?;
    Ok(code)
}

fn read_all(file: &mut File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The deadline of a build that the environment asks for.
pub(crate) fn limit() -> Result<Duration, CudaError> {
    parse_limit(&std::env::var_os(LIMIT_VARIABLE).unwrap_or_default().to_string_lossy())
}

fn parse_limit(value: &str) -> Result<Duration, CudaError> {
    match value.parse() {
        Ok(seconds @ 1..=86_400) => Ok(Duration::from_secs(seconds)),
        _ if value.is_empty() => Ok(LIMIT_DEFAULT),
        _ => Err(CudaError::Setting { variable: LIMIT_VARIABLE, value: value.into(), allowed: "1 to 86400" }),
    }
}

/// Whether this code is part of the executable. In a shared library, the child would not have the constructor.
fn is_in_executable() -> bool {
    let object_of = |address: *const c_void| {
        // SAFETY: the struct consists of pointers that may be null, and `dladdr` does not dereference the address.
        unsafe {
            let mut info: libc::Dl_info = std::mem::zeroed();
            (libc::dladdr(address, &raw mut info) != 0).then_some(info.dli_fbase)
        }
    };
    // SAFETY: no preconditions.
    let entry = unsafe { libc::getauxval(libc::AT_ENTRY) };
    let own = object_of((&raw const CONSTRUCTOR).cast());
    own.is_some() && own == object_of(std::ptr::without_provenance(entry as usize))
}

/// As [`super::compile`]. A crash or a missed deadline is a [`CudaError::Compile`].
pub(super) fn compile(unit: &Unit, cancel: &Cancel) -> Result<Vec<u8>, CudaError> {
    super::check_version()?;
    let Unit { main, headers, options } = unit.clone();
    execute(Job::Compile { main, headers, options }, &[], cancel)
}

/// The same for the cubin of relocatable objects.
pub(crate) fn link(objects: &[&[u8]], options: &[String], cancel: &Cancel) -> Result<Vec<u8>, CudaError> {
    let lengths = objects.iter().map(|object| object.len()).collect();
    execute(Job::Link { lengths, options: options.to_vec() }, &objects.concat(), cancel)
}

fn execute(job: Job, objects: &[u8], cancel: &Cancel) -> Result<Vec<u8>, CudaError> {
    let cancelled = || CudaError::Compile { log: "the build was cancelled".into() };
    if cancel.is_cancelled() {
        return Err(cancelled());
    }
    if !is_in_executable() {
        return job.execute(objects);
    }
    let limit = limit()?;
    let _range = crate::nvtx::Range::begin("compile");
    let log = match run(&job, objects, limit, cancel) {
        Ok(Some((status, cubin))) if status.success() => return Ok(cubin),
        Ok(Some((status, log))) if status.code() == Some(REFUSED) => String::from_utf8_lossy(&log).into_owned(),
        Ok(Some((status, _))) => format!("the compiler crashed ({status})"),
        Ok(None) if cancel.is_cancelled() => return Err(cancelled()),
        Ok(None) => format!("the compiler did not finish within {} s ({LIMIT_VARIABLE})", limit.as_secs()),
        // No child can be started or waited for, as at a limit on processes. An unguarded build is better than none.
        Err(_) => return job.execute(objects),
    };
    Err(CudaError::Compile { log })
}

/// How the child ended and what it left in the file; `None` if it was late or cancelled. The child dies with the calling thread.
fn run(job: &Job, objects: &[u8], limit: Duration, cancel: &Cancel) -> io::Result<Option<(ExitStatus, Vec<u8>)>> {
    let mut file = File::from(memfd_create("ringfleet-unit", MemfdFlags::CLOEXEC)?);
    file.write_all(&[&serde_json::to_vec(job)?[..], b"\n", objects].concat())?;
    // This path still works after the file has been replaced.
    let mut child = Command::new("/proc/self/exe")
        .arg0("ringfleet-nvrtc")
        .env(PARENT_VARIABLE, std::process::id().to_string())
        .stdin(file.try_clone()?)
        .stdout(Stdio::null())
        .spawn()?;
    let ended = await_end(&mut child, limit, cancel);
    if matches!(ended, Ok(None)) {
        let _ = child.kill();
        let _ = await_end(&mut child, 2 * LOOK_MAX, &Cancel::default());
    }
    ended?.map(|status| Ok((status, read_all(&mut file)?))).transpose()
}

fn await_end(child: &mut Child, mut left: Duration, cancel: &Cancel) -> io::Result<Option<ExitStatus>> {
    loop {
        let status = child.try_wait()?;
        if status.is_some() || left.is_zero() || cancel.is_cancelled() {
            return Ok(status);
        }
        let began = SystemClock.now();
        std::thread::park_timeout(LOOK);
        left = left.saturating_sub((SystemClock.now() - began).min(LOOK_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_is_a_number_of_seconds_within_a_day() {
        assert_eq!(["", "7"].map(parse_limit), [Ok(LIMIT_DEFAULT), Ok(Duration::from_secs(7))]);
        for value in ["0", "-1", "5s", "86401"] {
            let error = parse_limit(value).expect_err(value).to_string();
            assert_eq!(error, format!("RINGFLEET_GPU_COMPILE_SECONDS is `{value}`; it can be 1 to 86400"));
        }
    }

    /// Without the constructor the child would be a test harness that runs all tests.
    #[test]
    fn the_child_of_a_test_binary_answers_instead_of_running_main() {
        assert!(is_in_executable());
        let job = Job::Compile { main: "not C++".into(), headers: Vec::new(), options: Vec::new() };
        let (status, answer) = run(&job, &[], LIMIT_DEFAULT, &Cancel::default()).expect("it starts").expect("it ends");
        let answer = String::from_utf8_lossy(&answer);
        assert_eq!(status.code(), Some(REFUSED), "{answer}");
        assert!(answer.contains("error") || answer.contains("libnvrtc"), "{answer}");
    }
}
