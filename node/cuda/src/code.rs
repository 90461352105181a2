//! Which actor types the running kernel has code for.
//!
//! Types share the registers and the instruction cache of one kernel: with six types it handled little more than half of the messages of
//! one with the only type in use. So the final kernel has the types of the deployed sets and no others. It is optimised on a thread while
//! a slower kernel runs, and the two change places between two batches ([`super::engine::CudaEngine::poll_code`]).
//!
//! The slower kernel is what the shards of a new type wait for. It is [linked](crate::linking), so only the handlers of that type are compiled.
//! With a wide type, or if linking is off or has failed, it is a fast-compile build of the whole kernel.
//!
//! Types that come together are built together. If that fails, each is built alone with those that run, so that one whose code cannot be made
//! takes no other with it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use ringfleet_kernels::{DeviceType, Geometry};

use super::compile::{Cancel, Compiling, outcome};
use super::driver::Gpu;
use super::error::CudaError;
use super::linking::Runtime;

mod build;

use build::{Build, Goal};
pub(crate) use build::{Made, Tier};

/// How long further types may join a build that shards wait for.
const COLLECT_NS: u64 = 50_000_000;
/// How long the types that run must stay the same before they are optimised: edits, and the sets of one manifest, come one after another.
const QUIET_NS: u64 = 2_000_000_000;

/// Whether a device links its kernels.
#[derive(Debug)]
pub(crate) enum Linking {
    On(Runtime),
    Off,
    /// It was to, and builds them whole instead.
    Failed,
}

impl Linking {
    /// Gives it up, with a warning.
    pub(crate) fn failed(why: &dyn std::fmt::Display, warn: fn(String)) -> Self {
        warn(format!("linking has failed, so this GPU builds whole kernels from now on: {why}"));
        Self::Failed
    }
}

/// How a device builds its kernels.
#[derive(Debug)]
pub(crate) struct Policy {
    pub(crate) linking: Linking,
    /// Not in safe mode.
    pub(crate) optimises: bool,
    pub(crate) cache: PathBuf,
    pub(crate) warn: fn(String),
}

/// Code that is being made.
#[derive(Debug)]
struct Making {
    types: Vec<u16>,
    /// It replaces slower code of these types: nobody waits for it.
    improves: bool,
    cancel: Cancel,
    thread: JoinHandle<Result<Made, CudaError>>,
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
    pub(crate) now_ns: u64,
}

/// The types of a device, and which of them its kernel has.
#[derive(Debug)]
pub(crate) struct Code {
    types: Vec<DeviceType>,
    loaded: Vec<u16>,
    policy: Policy,
    broken: BTreeSet<u16>,
    /// Those that are made alone, because making them with others has failed.
    alone: BTreeSet<u16>,
    making: Option<Making>,
    /// What is loaded is to be optimised.
    hurried: bool,
    /// The types whose optimised build has failed. It is not tried again.
    unimproved: Option<Vec<u16>>,
    /// Since when shards wait for a build that has not begun.
    called_ns: Option<u64>,
    /// The types that are to be optimised, and since when they have been these.
    quiet: Option<(Vec<u16>, u64)>,
    /// Cancelled builds. One without a child process cannot be ended, and the next improvement waits for it.
    cancelled: Vec<JoinHandle<Result<Made, CudaError>>>,
}

impl Code {
    /// An optimised kernel with the first `loaded` of these types.
    pub(crate) fn new(types: &[DeviceType], loaded: usize, policy: Policy) -> Self {
        Self {
            types: types.to_vec(),
            loaded: (0..loaded as u16).collect(),
            policy,
            broken: BTreeSet::new(),
            alone: BTreeSet::new(),
            making: None,
            hurried: false,
            unimproved: None,
            called_ns: None,
            quiet: None,
            cancelled: Vec::new(),
        }
    }

    /// Gives an uploaded type the next number.
    pub(crate) fn add_type(&mut self, ty: DeviceType) {
        self.types.push(ty);
    }

    /// Frees the text of a type that no later build will have, and ends a build that has it.
    pub(crate) fn forget(&mut self, ty: u16) {
        self.types[usize::from(ty)].text = String::new();
        self.cancel_if(|making| making.types.contains(&ty));
    }

    /// Whether the device was to link its kernels, and builds them whole instead.
    pub(crate) fn has_linking_failed(&self) -> bool {
        matches!(self.policy.linking, Linking::Failed)
    }

    /// Whether the loaded code is to be optimised.
    pub(crate) fn is_hurried(&self) -> bool {
        self.hurried
    }

    /// The types that the kernel has, in its order.
    pub(crate) fn loaded(&self) -> &[u16] {
        &self.loaded
    }

    /// Whether a type is there or could be. If it is not there, code is made with it, those that run, and others that are in use. The caller
    /// asks again until it is there. `false`: its code could not be made.
    pub(crate) fn want(&mut self, ty: u16, in_use: &BTreeSet<u16>, running: &BTreeSet<u16>, place: &Place<'_>) -> bool {
        if self.broken.contains(&ty) || usize::from(ty) >= self.types.len() {
            return false;
        }
        if self.loaded.contains(&ty) || self.is_awaited() {
            return true;
        }
        if self.is_due(place.now_ns) {
            // Whatever is being optimised lacks this type.
            self.cancel_if(|_| true);
            self.make(self.together(ty, in_use, running), false, place);
        }
        true
    }

    /// Optimises the types that run, if the loaded code is not optimised. Only while no shard waits for code. Returns whether faster code is
    /// being made, or will be.
    pub(crate) fn improve(&mut self, running: impl FnOnce() -> BTreeSet<u16>, place: &Place<'_>) -> bool {
        self.called_ns = None;
        let improvement = self.improvement(running);
        self.cancel_if(|making| making.improves && Some(&making.types) != improvement.as_ref());
        let Some(types) = improvement else {
            self.quiet = None;
            return false;
        };
        if self.is_quiet(&types, place.now_ns) && self.is_idle() {
            self.make(types, true, place);
        }
        true
    }

    /// The types of the code that should replace the loaded one.
    fn improvement(&self, running: impl FnOnce() -> BTreeSet<u16>) -> Option<Vec<u16>> {
        let types: Vec<u16> = self.hurried.then(running)?.into_iter().collect();
        (!types.is_empty() && self.unimproved.as_ref() != Some(&types)).then_some(types)
    }

    fn is_idle(&self) -> bool {
        self.making.is_none() && self.cancelled.iter().all(JoinHandle::is_finished)
    }

    /// Whether shards have waited for a build for long enough.
    fn is_due(&mut self, now_ns: u64) -> bool {
        now_ns.saturating_sub(*self.called_ns.get_or_insert(now_ns)) >= COLLECT_NS
    }

    /// Whether these have been the types to optimise for long enough.
    fn is_quiet(&mut self, types: &[u16], now_ns: u64) -> bool {
        self.quiet.take_if(|(before, _)| before != types);
        let (_, since_ns) = self.quiet.get_or_insert_with(|| (types.to_vec(), now_ns));
        now_ns.saturating_sub(*since_ns) >= QUIET_NS
    }

    fn cancel_if(&mut self, is_superseded: impl FnOnce(&mut Making) -> bool) {
        if let Some(making) = self.making.take_if(is_superseded) {
            making.cancel.cancel();
            self.cancelled.retain(|thread| !thread.is_finished());
            self.cancelled.push(making.thread);
        }
    }

    fn make(&mut self, types: Vec<u16>, improves: bool, place: &Place<'_>) {
        let Policy { linking, optimises, cache, .. } = &self.policy;
        let takes_optimised = *optimises && self.unimproved.as_ref() != Some(&types);
        let runtime = if let Linking::On(runtime) = linking { Some(runtime.clone()) } else { None };
        let (compiling, cancel) = (Compiling::begin(), Cancel::default());
        let build = Build {
            code: types.iter().map(|ty| self.types[usize::from(*ty)].clone()).collect(),
            types: types.clone(),
            goal: if improves { Goal::Fastest } else { Goal::Soonest { takes_optimised, runtime } },
            gpu: place.gpu.clone(),
            geometry: *place.geometry,
            cache: cache.clone(),
            cancel: cancel.clone(),
        };
        let thread = std::thread::spawn(move || {
            let _compiling = compiling;
            build.run()
        });
        (self.called_ns, self.quiet) = (None, None);
        self.making = Some(Making { types, improves, cancel, thread });
    }

    /// Ends all builds, and waits until nothing is being compiled.
    pub(crate) fn end_builds(&mut self) {
        self.cancel_if(|_| true);
        for thread in self.cancelled.drain(..) {
            let _ = thread.join();
        }
    }

    /// Whether code is being made that somebody waits for.
    pub(crate) fn is_awaited(&self) -> bool {
        self.making.as_ref().is_some_and(|making| !making.improves)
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
        let Making { types, improves, thread, .. } = self.making.take()?;
        let error = match outcome(thread.join()) {
            Ok(made) => {
                if let Some(error) = &made.link_error {
                    self.policy.linking = Linking::failed(error, self.policy.warn);
                }
                return Some(Ok(made));
            }
            Err(error) => error,
        };
        let given_up = self.fail(&types);
        Some(Err(NotMade { error: (improves || !given_up.is_empty()).then_some(error), given_up }))
    }

    /// A kernel did not load, or failed its check. If its types can be built in another way, they will be. Gives what is given up.
    pub(crate) fn refuse(&mut self, types: &[u16], tier: Tier, error: &CudaError) -> Vec<u16> {
        match tier {
            Tier::Optimised => self.unimproved = Some(types.to_vec()),
            Tier::Linked => self.policy.linking = Linking::failed(error, self.policy.warn),
            Tier::Unoptimised => return self.fail(types),
        }
        Vec::new()
    }

    /// There is no code of these types together. One that the kernel does not have is given up; several are tried one by one. Gives what is
    /// given up.
    fn fail(&mut self, types: &[u16]) -> Vec<u16> {
        let new: Vec<u16> = types.iter().copied().filter(|ty| !self.loaded.contains(ty)).collect();
        if new.is_empty() {
            self.unimproved = Some(types.to_vec());
        }
        if let [one] = new[..] {
            self.alone.remove(&one);
            self.broken.insert(one);
            return new;
        }
        self.alone.extend(new);
        Vec::new()
    }

    /// The kernel has these types now.
    pub(crate) fn set_loaded(&mut self, types: Vec<u16>, tier: Tier) {
        self.alone.retain(|ty| !types.contains(ty));
        self.loaded = types;
        self.hurried = tier != Tier::Optimised && self.policy.optimises;
    }

    /// Their names.
    pub(crate) fn names(&self) -> Vec<&str> {
        self.loaded.iter().map(|ty| self.types[usize::from(*ty)].name.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_kernels::Arch;

    use super::*;

    fn code(loaded: usize) -> Code {
        let runtime = Runtime { arch: Arch { major: 9, minor: 0 }, object: Arc::from([]) };
        let policy = Policy { linking: Linking::On(runtime), optimises: true, cache: PathBuf::new(), warn: drop };
        Code::new(&ringfleet_kernels::shipped(), loaded, policy)
    }

    #[test]
    fn one_type_whose_code_cannot_be_made_takes_no_other_with_it() {
        let mut code = code(1);
        let (running, in_use) = (BTreeSet::from([0]), BTreeSet::from([0, 1, 2]));
        assert_eq!(code.together(1, &in_use, &running), [0, 1, 2], "what comes together is made together");
        assert!(code.fail(&[0, 1, 2]).is_empty());
        assert_eq!(code.together(1, &in_use, &running), [0, 1]);
        assert_eq!(code.together(2, &in_use, &running), [0, 2]);
        assert_eq!(code.fail(&[0, 1]), [1]);
        assert!(code.broken.contains(&1) && !code.broken.contains(&2));
        code.set_loaded(vec![0, 2], Tier::Optimised);
        assert_eq!(code.together(3, &BTreeSet::from([0, 1, 2, 3]), &BTreeSet::from([0, 2])), [0, 2, 3]);
        assert!(code.alone.is_empty());
    }

    fn improvement(code: &Code, running: &[u16]) -> Option<Vec<u16>> {
        code.improvement(|| running.iter().copied().collect())
    }

    #[test]
    fn only_the_types_that_run_are_optimised_and_a_failure_is_not_repeated() {
        let mut code = code(0);
        code.set_loaded(vec![0, 1, 2], Tier::Linked);
        assert_eq!((improvement(&code, &[]), improvement(&code, &[2, 1])), (None, Some(vec![1, 2])));
        assert!(code.fail(&[1, 2]).is_empty(), "their slower code runs on");
        assert_eq!((improvement(&code, &[1, 2]), improvement(&code, &[1])), (None, Some(vec![1])));
        code.set_loaded(vec![1], Tier::Optimised);
        assert_eq!(improvement(&code, &[1]), None);
    }

    #[test]
    fn safe_mode_optimises_nothing() {
        let mut code = code(0);
        code.policy.optimises = false;
        code.set_loaded(vec![1], Tier::Unoptimised);
        assert_eq!((improvement(&code, &[1]), code.is_hurried()), (None, false));
    }

    #[test]
    fn a_type_is_given_up_only_when_its_last_kind_of_kernel_is_refused() {
        let (mut code, error) = (code(0), CudaError::Check(String::new()));
        assert!(code.refuse(&[1], Tier::Optimised, &error).is_empty() && !code.has_linking_failed());
        assert!(code.refuse(&[1], Tier::Linked, &error).is_empty() && code.has_linking_failed());
        assert_eq!(code.refuse(&[1], Tier::Unoptimised, &error), [1]);
    }

    #[test]
    fn a_build_with_a_forgotten_type_is_cancelled_and_no_improvement_runs_beside_it() {
        let (mut code, cancel) = (code(0), Cancel::default());
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            let _ = ended.recv();
            Err(CudaError::Compile { log: String::new() })
        });
        code.making = Some(Making { types: vec![1], improves: false, cancel: cancel.clone(), thread });
        code.forget(2);
        assert!(code.is_awaited() && !cancel.is_cancelled());
        code.forget(1);
        assert!(!code.is_awaited() && cancel.is_cancelled() && !code.is_idle());
        drop(end);
        while !code.is_idle() {
            std::thread::yield_now();
        }
    }

    #[test]
    fn shards_wait_from_the_first_call_and_an_improvement_from_the_last_change() {
        let mut code = code(0);
        assert_eq!([0, COLLECT_NS - 1, COLLECT_NS].map(|ns| code.is_due(100 + ns)), [false, false, true]);
        let calls = [(1, 0), (2, QUIET_NS - 1), (2, 2 * QUIET_NS - 2), (2, 2 * QUIET_NS - 1)];
        assert_eq!(calls.map(|(ty, now_ns)| code.is_quiet(&[ty], now_ns)), [false, false, false, true]);
    }
}
