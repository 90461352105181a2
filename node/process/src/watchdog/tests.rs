//! The watchdog's decisions, in virtual time.

use super::*;

const LOOK_NS: u64 = SECOND_NS / 10;
const HOUR_S: u64 = 3600;

/// A device of three workers under a watchdog.
struct Watched {
    watchdog: Watchdog,
    signs: Signs,
    now_ns: u64,
    looks: u32,
}

impl Watched {
    fn new(mode: Mode) -> Self {
        let signs = Signs { workers: vec![Stamp::default(); 3], ..Signs::default() };
        let mut watched = Self { watchdog: Watchdog::new(mode, 3), signs, now_ns: 0, looks: 0 };
        assert_eq!(watched.run(1, healthy), [""; 0]);
        watched
    }

    /// Looks until the device is given up, for at most `seconds`. Everything makes progress, except where `spoil` changes the new signs,
    /// given the last. Returns the actions with their times.
    fn run(&mut self, seconds: u64, spoil: impl Fn(&mut Signs, &Signs)) -> Vec<String> {
        let mut log = Vec::new();
        for look in 1..=seconds * 10 {
            (self.now_ns, self.looks) = (self.now_ns + LOOK_NS, self.looks + 1);
            let stamp = Stamp::new(self.looks, false);
            let mut signs = Signs {
                clock_ns: self.now_ns,
                workers: vec![stamp; 3],
                router: stamp,
                control: stamp,
                owes_answer: false,
            };
            spoil(&mut signs, &self.signs);
            self.signs = signs;
            for action in self.watchdog.look(self.now_ns, &self.signs) {
                let at = format!("{}.{}", look / 10, look % 10);
                match action {
                    Action::Report(worker, stall) => log.push(format!("{at} report {}: {stall}", worker.0)),
                    Action::Resume(worker) => log.push(format!("{at} resume {}", worker.0)),
                    Action::GiveUp(stall) => return [log, vec![format!("{at} give up: {stall}")]].concat(),
                }
            }
        }
        log
    }
}

fn healthy(_: &mut Signs, _: &Signs) {}

fn worker_hangs(signs: &mut Signs, last: &Signs) {
    signs.workers[1] = last.workers[1];
}

fn no_kernel_runs(signs: &mut Signs, last: &Signs) {
    *signs = Signs { control: signs.control, ..last.clone() };
}

/// Worker 1 begins an invocation every so many seconds.
fn invocations_take(seconds: u64) -> impl Fn(&mut Signs, &Signs) {
    move |signs, _| signs.workers[1] = Stamp::new((signs.clock_ns / (seconds * SECOND_NS)) as u32, true)
}

#[test]
fn a_hung_worker_is_reported_once_and_then_given_up() {
    assert_eq!(
        Watched::new(Mode::Gpu).run(HOUR_S, worker_hangs),
        ["3.0 report 1: worker 1 made no progress for 3 s", "30.0 give up: worker 1 made no progress for 30 s"]
    );
}

#[test]
fn a_worker_that_resumes_starts_from_no_silence() {
    let mut device = Watched::new(Mode::Gpu);
    for _ in 0..3 {
        assert_eq!(device.run(29, worker_hangs), ["3.0 report 1: worker 1 made no progress for 3 s"]);
        assert_eq!(device.run(1, healthy), ["0.1 resume 1"]);
    }
}

#[test]
fn a_round_of_long_invocations_is_no_stall_and_one_that_never_ends_is() {
    assert_eq!(Watched::new(Mode::Gpu).run(HOUR_S, invocations_take(19)), [""; 0]);
    let slow = Watched::new(Mode::Gpu).run(HOUR_S, invocations_take(299));
    assert!(slow.len() > 2 && !slow.iter().any(|line| line.contains("give up")), "{slow:?}");
    assert_eq!(
        Watched::new(Mode::Gpu).run(HOUR_S, invocations_take(HOUR_S)),
        [
            "20.1 report 1: worker 1 made no progress in a handler or a change of tables for 20 s",
            "300.1 give up: worker 1 made no progress in a handler or a change of tables for 300 s"
        ]
    );
}

#[test]
fn the_router_and_the_control_thread_are_reported_as_the_first_worker() {
    assert_eq!(
        Watched::new(Mode::Gpu).run(HOUR_S, |signs, last| signs.router = last.router),
        ["3.0 report 0: the router made no progress for 3 s", "30.0 give up: the router made no progress for 30 s"]
    );
    assert_eq!(
        Watched::new(Mode::Gpu).run(HOUR_S, |signs, last| signs.control = last.control),
        [
            "5.0 report 0: the control thread made no progress for 5 s",
            "60.0 give up: the control thread made no progress for 60 s"
        ]
    );
}

#[test]
fn workers_are_not_blamed_for_the_time_between_two_kernels() {
    let mut device = Watched::new(Mode::Gpu);
    assert_eq!(device.run(9, no_kernel_runs), ["3.0 report 0: no heartbeat for 3 s"]);
    assert_eq!(device.run(2, worker_hangs), ["0.1 resume 0"]);
    assert_eq!(device.run(HOUR_S, no_kernel_runs).last().expect("some"), "10.0 give up: no heartbeat for 10 s");
}

#[test]
fn a_slow_change_of_kernels_has_the_limit_of_the_control_thread() {
    let changes = |signs: &mut Signs, last: &Signs| {
        no_kernel_runs(signs, last);
        signs.control = Stamp(signs.control.0 | 1);
    };
    let stall = "no heartbeat during a change of code or peers";
    let mut device = Watched::new(Mode::Gpu);
    assert_eq!(device.run(59, changes), [format!("5.0 report 0: {stall} for 5 s")]);
    // The change is over, and the new kernel has not yet written its clock.
    assert_eq!(device.run(2, no_kernel_runs), [""; 0]);
    assert_eq!(device.run(1, healthy), ["0.1 resume 0"]);
    assert_eq!(device.run(HOUR_S, changes).last(), Some(&format!("60.0 give up: {stall} for 60 s")));
}

#[test]
fn time_in_which_the_agent_did_not_look_does_not_count() {
    let mut device = Watched::new(Mode::Gpu);
    for _ in 0..11 {
        device.now_ns += HOUR_S * SECOND_NS;
        assert_eq!(device.watchdog.look(device.now_ns, &device.signs), []);
    }
    device.now_ns += HOUR_S * SECOND_NS;
    assert!(matches!(device.watchdog.look(device.now_ns, &device.signs)[..], [Action::Report(..)]));
}

#[test]
fn an_answer_about_a_peer_may_wait_for_a_long_round_but_not_for_nothing() {
    let waits = |signs: &mut Signs, last: &Signs| {
        invocations_take(10)(signs, last);
        (signs.owes_answer, signs.control) = (true, Stamp(signs.control.0 | 1));
    };
    assert_eq!(Watched::new(Mode::Gpu).run(HOUR_S, waits), [""; 0]);
    assert_eq!(
        Watched::new(Mode::Gpu).run(HOUR_S, |signs, _| signs.owes_answer = true),
        ["5.0 report 0: no answer about a peer for 5 s", "60.0 give up: no answer about a peer for 60 s"]
    );
}

#[test]
fn a_watchdog_that_only_reports_gives_nothing_up() {
    for spoil in [worker_hangs, no_kernel_runs] {
        let log = Watched::new(Mode::GpuOnlyReported).run(HOUR_S, spoil);
        assert!(log.len() == 1 && log[0].starts_with("3.0 report"), "{log:?}");
    }
}

#[test]
fn of_a_process_of_threads_only_the_clock_is_watched() {
    let mut device = Watched::new(Mode::Threads);
    assert_eq!(device.run(HOUR_S, worker_hangs), [""; 0]);
    assert_eq!(device.run(HOUR_S, no_kernel_runs), ["10.0 give up: no heartbeat for 10 s"]);
}
