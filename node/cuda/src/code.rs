//! Which actor types the running kernel has code for.
//!
//! Types share the registers and the instruction cache of one kernel: with six types it handled little more than half of the messages of
//! one with the only type in use. So the final kernel has the types of the deployed sets and no others. It is optimised on a thread while
//! a slower kernel runs, and the two change places between two batches ([`super::engine::CudaEngine::poll_code`]).
//!
//! The slower kernel is the one that the device [started](crate::start) with, which has most lane types. A set of a type that the final
//! kernel lacks brings it back, so nothing waits for the compiler.
//!
//! Without such a kernel, or if a type that it lacks is in use, the shards of a new type wait for a fast-compile build. Types that come together
//! are built together. If that fails, each is built alone with those that run, so that one whose code cannot be made takes no other with it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use ringfleet_kernels::{DeviceType, Geometry, Variant};

use super::compile::{Compiling, compile_cached, compiled_before};
use super::driver::Gpu;
use super::error::CudaError;
use super::kernel::unit_of;
use super::start;

/// How long further types may join a build that shards wait for.
const COLLECT_NS: u64 = 50_000_000;
/// The same for an optimised build, which nobody waits for: the sets of one manifest come one after another.
const SETTLE_NS: u64 = 300_000_000;

/// Code that is being made.
#[derive(Debug)]
struct Making {
    types: Vec<u16>,
    /// It replaces slower code of these types: nobody waits for it.
    improves: bool,
    thread: JoinHandle<Result<Made, CudaError>>,
}

/// Code that is ready.
#[derive(Debug)]
pub(crate) struct Made {
    /// Its types, in its order.
    pub(crate) types: Vec<u16>,
    /// For the driver.
    pub(crate) cubin: Arc<[u8]>,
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
    pub(crate) now_ns: u64,
}

/// The types of a device, and which of them its kernel has.
#[derive(Debug)]
pub(crate) struct Code {
    types: Vec<DeviceType>,
    /// How many of them are linked. The others are uploaded.
    linked: u16,
    loaded: Vec<u16>,
    /// The cubin that the device started with.
    of_lane_types: Option<Arc<[u8]>>,
    broken: BTreeSet<u16>,
    /// Those that are made alone, because making them with others has failed.
    alone: BTreeSet<u16>,
    making: Option<Making>,
    /// What is loaded was compiled in a hurry.
    hurried: bool,
    /// The types whose optimised build has failed. It is not tried again.
    unimproved: Option<Vec<u16>>,
    /// Since when a build is called for that has not begun.
    called_ns: Option<u64>,
    /// An improvement that was not waited for. What it makes is found in the cache; the next one begins when it has ended.
    left: Option<JoinHandle<Result<Made, CudaError>>>,
    cache: PathBuf,
}

impl Code {
    /// A kernel with the first `loaded` of these types.
    pub(crate) fn new(types: &[DeviceType], loaded: usize, cache: PathBuf) -> Self {
        Self {
            types: types.to_vec(),
            linked: types.len() as u16,
            loaded: (0..loaded as u16).collect(),
            of_lane_types: None,
            broken: BTreeSet::new(),
            alone: BTreeSet::new(),
            making: None,
            hurried: false,
            unimproved: None,
            called_ns: None,
            left: None,
            cache,
        }
    }

    /// The kernel of a [`crate::start::Start`].
    pub(crate) fn started(types: &[DeviceType], of_lane_types: Option<Arc<[u8]>>, cache: PathBuf) -> Self {
        let hurried = of_lane_types.is_some();
        let code = Self::new(types, 0, cache);
        Self { of_lane_types, hurried, loaded: if hurried { code.lane_types() } else { Vec::new() }, ..code }
    }

    fn lane_types(&self) -> Vec<u16> {
        (0..self.linked).filter(|ty| start::takes(&self.types[usize::from(*ty)])).collect()
    }

    /// The start kernel, if it has all of these types.
    fn start_kernel_with(&self, types: &[u16]) -> Option<Arc<[u8]>> {
        let is_in_it = |ty: &u16| *ty < self.linked && start::takes(&self.types[usize::from(*ty)]);
        self.of_lane_types.clone().filter(|_| types.iter().all(is_in_it))
    }

    /// Gives an uploaded type the next number.
    pub(crate) fn add_type(&mut self, ty: DeviceType) {
        self.types.push(ty);
    }

    /// Frees the text of a type that no later build will have.
    pub(crate) fn forget(&mut self, ty: u16) {
        self.types[usize::from(ty)].text = String::new();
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
        let types = self.together(ty, in_use, running);
        if self.start_kernel_with(&types).is_some() || self.is_due(place.now_ns, COLLECT_NS) {
            // Nobody waits for an improvement when there is something to wait for.
            self.left = self.making.take().map(|making| making.thread).or(self.left.take());
            self.make(types, false, place);
        }
        true
    }

    /// Optimises the types that run, if the loaded code is not optimised. Returns whether faster code is being made, or will be.
    pub(crate) fn improve(&mut self, running: impl FnOnce() -> BTreeSet<u16>, place: &Place<'_>) -> bool {
        let Some(types) = self.improvement(running) else {
            self.called_ns = None;
            return false;
        };
        if self.is_idle() && self.is_due(place.now_ns, SETTLE_NS) {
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
        self.making.is_none() && self.left.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Whether a build has been called for long enough.
    fn is_due(&mut self, now_ns: u64, delay_ns: u64) -> bool {
        now_ns.saturating_sub(*self.called_ns.get_or_insert(now_ns)) >= delay_ns
    }

    fn make(&mut self, types: Vec<u16>, improves: bool, place: &Place<'_>) {
        let code: Vec<DeviceType> = types.iter().map(|ty| self.types[usize::from(*ty)].clone()).collect();
        let (gpu, geometry, cache) = (place.gpu.clone(), *place.geometry, self.cache.clone());
        let (chosen, lanes, of_lane_types) = (types.clone(), self.lane_types(), self.start_kernel_with(&types));
        let compiling = Compiling::begin();
        let make = move || {
            let _compiling = compiling;
            let unit = unit_of(&gpu, &geometry, Variant::default(), &code)?;
            let optimised =
                if improves { Some(compile_cached(&unit, &cache)?) } else { compiled_before(&unit, &cache)? };
            Ok(match (optimised, of_lane_types) {
                (Some(cubin), _) => Made { types: chosen, cubin: cubin.into(), hurried: false },
                (None, Some(cubin)) => Made { types: lanes, cubin, hurried: true },
                (None, None) => {
                    Made { types: chosen, cubin: compile_cached(&unit.in_a_hurry(), &cache)?.into(), hurried: true }
                }
            })
        };
        self.called_ns = None;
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
            Ok(Ok(made)) => return Some(Ok(made)),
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
        if new.is_empty() {
            self.unimproved = Some(types.to_vec());
        } else if types == self.lane_types() && self.of_lane_types.take().is_some() {
            // The start kernel did not load again, which is no type's fault.
            return Vec::new();
        }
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
        self.hurried = hurried;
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

    fn started() -> Code {
        Code::started(&ringfleet_kernels::shipped(), Some(Arc::from([])), PathBuf::new())
    }

    #[test]
    fn only_the_types_that_run_are_optimised_and_a_failure_is_not_repeated() {
        let mut code = started();
        let improvement = |code: &Code, running: &[u16]| code.improvement(|| running.iter().copied().collect());
        assert_eq!(code.loaded().len(), code.types.len());
        assert_eq!((improvement(&code, &[]), improvement(&code, &[2, 1])), (None, Some(vec![1, 2])));
        assert!(code.fail(&[1, 2]).is_empty(), "their slower code runs on");
        assert_eq!((improvement(&code, &[1, 2]), improvement(&code, &[1])), (None, Some(vec![1])));
        code.set_loaded(vec![1], false);
        assert_eq!(improvement(&code, &[1]), None);
    }

    #[test]
    fn a_start_kernel_that_does_not_load_again_is_dropped_and_no_type_with_it() {
        let mut code = started();
        let all = code.loaded().to_vec();
        code.set_loaded(all[1..].to_vec(), false);
        assert!(code.fail(&all).is_empty() && code.of_lane_types.is_none() && code.broken.is_empty());
    }

    #[test]
    fn the_start_kernel_has_no_wide_type_and_is_not_brought_back_for_one() {
        let mut types = ringfleet_kernels::shipped();
        types[1].text.push_str("static constexpr u32 WIDTH = WIDTH_BLOCK;");
        let code = Code::started(&types, Some(Arc::from([])), PathBuf::new());
        assert_eq!(code.loaded(), [0, 2]);
        assert!(code.start_kernel_with(&[2]).is_some() && code.start_kernel_with(&[1, 2]).is_none());
    }

    #[test]
    fn the_start_kernel_has_no_type_whose_sends_take_over_4_kib() {
        for (max_sends, slots, is_in_it) in [(32, 1, true), (33, 1, false), (16, 5, true), (17, 5, false)] {
            let mut types = ringfleet_kernels::shipped();
            types[1].max_sends = max_sends;
            types[1].text.push_str(&format!("static constexpr u32 MESSAGE_SLOTS = {slots};"));
            let code = Code::started(&types, Some(Arc::from([])), PathBuf::new());
            let found = (code.loaded().contains(&1), code.start_kernel_with(&[1, 2]).is_some());
            assert_eq!(found, (is_in_it, is_in_it), "{max_sends} sends of {slots} slots");
        }
    }

    #[test]
    fn no_improvement_runs_beside_one_that_was_left() {
        let mut code = started();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        code.left = Some(std::thread::spawn(move || {
            let _ = ended.recv();
            Err(CudaError::Compile { log: String::new() })
        }));
        assert!(!code.is_idle());
        drop(end);
        while !code.is_idle() {
            std::thread::yield_now();
        }
    }

    #[test]
    fn the_delay_of_a_build_counts_from_the_first_call_for_it() {
        let mut code = started();
        assert_eq!([100, 149, 150].map(|now_ns| code.is_due(now_ns, 50)), [false, false, true]);
    }
}
