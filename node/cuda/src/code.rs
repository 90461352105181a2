//! Which actor types the running kernel has code for.
//!
//! Types share the registers and the instruction cache of one kernel, so each type that is there costs the others: a kernel with six
//! types handled little more than half of the messages of one with the only type that was in use. So a kernel has the types of the sets that
//! are deployed, and no others. When a set of another type comes, the code of all types that are in use then is compiled on a thread
//! while the old kernel runs, and the kernels change places between two batches ([`super::engine::CudaEngine::poll_code`]). Until
//! then its shards are not assigned. Sets that come together are made together; if that fails, each is made with what runs alone, so
//! that one whose code cannot be made takes no other with it.
//!
//! NVRTC takes 4 to 6 s for the types of an application. Nobody waits for that: code that nobody has compiled before is compiled in a hurry
//! first, which takes a third of the time, and then again while it runs ([`Code::improve`]).

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use ringfleet_kernels::{DeviceType, Geometry, Variant};

use super::compile::{Compiling, compile_cached, compiled_before};
use super::driver::Gpu;
use super::error::CudaError;
use super::kernel::unit_of;

/// A cubin, and whether it was compiled in a hurry.
type Compiled = (Vec<u8>, bool);

/// Code that is being made.
#[derive(Debug)]
struct Making {
    types: Vec<u16>,
    /// It replaces code with the same types: nobody waits for it.
    improves: bool,
    thread: JoinHandle<Result<Compiled, CudaError>>,
}

/// Code that is ready.
pub(crate) struct Made {
    /// Its types, in its order.
    pub(crate) types: Vec<u16>,
    /// For the driver.
    pub(crate) cubin: Vec<u8>,
    /// Whether it was compiled in a hurry.
    pub(crate) hurried: bool,
}

/// Why there is no code.
pub(crate) struct NotMade {
    /// What is to be said; nothing if each type is still to be made alone.
    pub(crate) error: Option<CudaError>,
    /// The types of which there will be none. None of them if there is slower code of all.
    pub(crate) given_up: Vec<u16>,
}

/// What code is made for.
pub(crate) struct Place<'a> {
    pub(crate) gpu: &'a Arc<Gpu>,
    pub(crate) geometry: &'a Geometry,
}

/// The types of a device, and which of them its kernel has.
#[derive(Debug)]
pub(crate) struct Code {
    types: Vec<DeviceType>,
    loaded: Vec<u16>,
    broken: BTreeSet<u16>,
    /// Those that are made alone, because making them with others has failed.
    alone: BTreeSet<u16>,
    making: Option<Making>,
    /// What is loaded was compiled in a hurry, and nothing better has been tried yet.
    improvable: bool,
    /// An improvement that was not waited for. What it makes is found in the cache; the next one begins when it has ended.
    left: Option<JoinHandle<Result<Compiled, CudaError>>>,
    cache: PathBuf,
}

impl Code {
    /// A kernel with the first `loaded` of these types.
    pub(crate) fn new(types: &[DeviceType], loaded: usize, cache: PathBuf) -> Self {
        Self {
            types: types.to_vec(),
            loaded: (0..loaded as u16).collect(),
            broken: BTreeSet::new(),
            alone: BTreeSet::new(),
            making: None,
            improvable: false,
            left: None,
            cache,
        }
    }

    /// The types that the kernel has, in its order.
    pub(crate) fn loaded(&self) -> &[u16] {
        &self.loaded
    }

    /// Whether a type is there or could be; if it is not there, it is begun to be made, beside those that run and others that are in use,
    /// or will be next. `false`: its code could not be made.
    pub(crate) fn want(&mut self, ty: u16, in_use: &BTreeSet<u16>, running: &BTreeSet<u16>, place: &Place<'_>) -> bool {
        if self.broken.contains(&ty) || usize::from(ty) >= self.types.len() {
            return false;
        }
        if !self.loaded.contains(&ty) && !self.is_awaited() {
            self.leave_improvement();
            let types = self.together(ty, in_use, running);
            self.make(types, false, place);
        }
        true
    }

    /// Compiles the loaded code again if that was done in a hurry, once.
    pub(crate) fn improve(&mut self, place: &Place<'_>) {
        if self.may_improve() {
            self.improvable = false;
            self.make(self.loaded.clone(), true, place);
        }
    }

    fn may_improve(&self) -> bool {
        self.improvable && self.left.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Nobody waits for an improvement when there is something to wait for. What is loaded is still to be improved: perhaps it stays.
    fn leave_improvement(&mut self) {
        if let Some(making) = self.making.take() {
            self.left = Some(making.thread);
            self.improvable = true;
        }
    }

    fn make(&mut self, types: Vec<u16>, improves: bool, place: &Place<'_>) {
        let code: Vec<DeviceType> = types.iter().map(|ty| self.types[usize::from(*ty)].clone()).collect();
        let (gpu, geometry, cache) = (place.gpu.clone(), *place.geometry, self.cache.clone());
        let compiling = Compiling::begin();
        let make = move || {
            let _compiling = compiling;
            let unit = unit_of(&gpu, &geometry, Variant::default(), &code)?;
            if improves {
                return Ok((compile_cached(&unit, &cache, gpu.driver_version)?, false));
            }
            match compiled_before(&unit, &cache, gpu.driver_version)? {
                Some(cubin) => Ok((cubin, false)),
                None => Ok((compile_cached(&unit.in_a_hurry(), &cache, gpu.driver_version)?, true)),
            }
        };
        self.making = Some(Making { types, improves, thread: std::thread::spawn(make) });
    }

    /// Waits until nothing is being compiled, and discards the result.
    pub(crate) fn await_threads(&mut self) {
        for thread in self.making.take().map(|making| making.thread).into_iter().chain(self.left.take()) {
            let _ = thread.join();
        }
    }

    /// Whether code is being made that somebody waits for.
    pub(crate) fn is_awaited(&self) -> bool {
        self.making.as_ref().is_some_and(|making| !making.improves)
    }

    /// Whether faster code than what is loaded is being made, or will be.
    pub(crate) fn is_hurried(&self) -> bool {
        self.improvable || self.making.as_ref().is_some_and(|making| making.improves)
    }

    /// What is made with a type.
    fn together(&self, ty: u16, in_use: &BTreeSet<u16>, running: &BTreeSet<u16>) -> Vec<u16> {
        let mut types = running.clone();
        types.insert(ty);
        if !self.alone.contains(&ty) {
            types.extend(in_use.iter().filter(|other| !self.alone.contains(other) && !self.broken.contains(other)));
        }
        types.into_iter().collect()
    }

    /// Code that is ready; `None` while there is none.
    pub(crate) fn take(&mut self) -> Option<Result<Made, NotMade>> {
        if !self.making.as_ref()?.thread.is_finished() {
            return None;
        }
        let Making { types, improves, thread } = self.making.take()?;
        let error = match thread.join() {
            Ok(Ok((cubin, hurried))) => return Some(Ok(Made { types, cubin, hurried })),
            Ok(Err(error)) => error,
            Err(_) => CudaError::Compile { log: "the compiler thread panicked".into() },
        };
        let given_up = self.fail(&types);
        Some(Err(NotMade { error: (improves || !given_up.is_empty()).then_some(error), given_up }))
    }

    /// There is no code of these types together. One that the kernel does not have is given up; several are tried one by one. Gives what is
    /// given up.
    pub(crate) fn fail(&mut self, types: &[u16]) -> Vec<u16> {
        let new: Vec<u16> = types.iter().copied().filter(|ty| !self.loaded.contains(ty)).collect();
        if let [one] = new[..] {
            self.alone.remove(&one);
            self.broken.insert(one);
            return new;
        }
        self.alone.extend(new);
        Vec::new()
    }

    /// The kernel has these types now, compiled in a hurry or not.
    pub(crate) fn set_loaded(&mut self, types: Vec<u16>, hurried: bool) {
        self.alone.retain(|ty| !types.contains(ty));
        self.loaded = types;
        self.improvable = hurried;
    }

    /// Their names.
    pub(crate) fn names(&self) -> Vec<&str> {
        self.loaded.iter().map(|ty| self.types[usize::from(*ty)].name.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_type_whose_code_cannot_be_made_takes_no_other_with_it() {
        let mut code = Code::new(&ringfleet_kernels::shipped(), 1, PathBuf::new());
        let (running, in_use) = (BTreeSet::from([0]), BTreeSet::from([0, 1, 2]));
        assert_eq!(code.together(1, &in_use, &running), [0, 1, 2], "what comes together is made together");
        assert!(code.fail(&[0, 1, 2]).is_empty());
        assert_eq!(code.together(1, &in_use, &running), [0, 1]);
        assert_eq!(code.together(2, &in_use, &running), [0, 2]);
        assert_eq!(code.fail(&[0, 1]), [1]);
        assert!(code.broken.contains(&1) && !code.broken.contains(&2));
        code.set_loaded(vec![0, 2], false);
        assert_eq!(code.together(3, &BTreeSet::from([0, 1, 2, 3]), &BTreeSet::from([0, 2])), [0, 2, 3]);
        assert!(code.alone.is_empty());
    }

    #[test]
    fn an_improvement_that_was_left_is_made_up_for_and_none_runs_beside_it() {
        let mut code = Code::new(&ringfleet_kernels::shipped(), 1, PathBuf::new());
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            let _ = ended.recv();
            Ok((Vec::new(), false))
        });
        code.making = Some(Making { types: vec![0], improves: true, thread });
        assert!(code.is_hurried() && !code.is_awaited() && !code.may_improve());
        code.leave_improvement();
        assert!(code.is_hurried() && code.making.is_none());
        assert!(!code.may_improve(), "the one that was left still runs");
        drop(end);
        while !code.may_improve() {
            std::thread::yield_now();
        }
        code.set_loaded(vec![0, 1], false);
        assert!(!code.is_hurried() && !code.may_improve());
    }
}
