//! The policy for a device that fails: restart it, restart it in safe mode, or mark it suspect. Free of I/O; the time is an argument.
//!
//! ```text
//!            a failure with a cause              another one within 10 minutes
//!   Normal ──────────────────────────> Safe mode ─────────────────────────────> Suspect
//!     ^ │                                  └───── any two losses in a minute ───> ^ │
//!     │ └──────── a second loss in a minute, if it has no cause ──────────────────┘ │
//!     └─────────────────────────────────── cleared ─────────────────────────────────┘
//! ```
//!
//! The first linked kernel that faults or hangs in its check is not part of this: the device restarts in the same mode, and links no more.
//!
//! Deliberately absent: a way from safe mode back to normal, which would restart a working device and lose its volatile actors; and a
//! stored state. Restarting the node, which can be drained first, leaves safe mode.

use ringfleet_cuda::safe_mode::Setting;
use ringfleet_env::Instant;

use crate::backoff::{CALM_AFTER, Faults, Verdict};
use crate::failure::{Cause, Failure};

/// The reason for safe mode becomes a metric label, and is cut to this length.
const WHY_CHARS_MAX: usize = 300;

/// Why a GPU is in safe mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SafeMode {
    /// `None` if the operator asked for it.
    pub cause: Option<Cause>,
    /// One line of text.
    pub why: String,
}

impl SafeMode {
    /// The cause in metrics and JSON.
    #[must_use]
    pub fn cause_label(&self) -> &'static str {
        match self.cause {
            None => "requested",
            Some(Cause::KernelFault) => "kernel_fault",
            Some(Cause::Hang) => "hang",
            Some(Cause::FailedCheck | Cause::LinkedKernel) => "failed_check",
        }
    }

    fn initial(setting: Setting) -> Option<Self> {
        let why = || format!("{} is on", ringfleet_cuda::safe_mode::VARIABLE);
        (setting == Setting::On).then(|| Self { cause: None, why: why() })
    }

    fn after(failure: &Failure) -> Self {
        let why = failure.text.chars().take(WHY_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
        Self { cause: failure.cause, why }
    }
}

/// The failures of one device, and the mode of its next start.
#[derive(Clone, Debug)]
pub struct Supervision {
    setting: Setting,
    faults: Faults,
    safe_mode: Option<SafeMode>,
    /// The time of the last failure that had a cause.
    last_caused: Option<Instant>,
    link_failure: Option<String>,
}

impl Supervision {
    /// For a device that has not failed. One that is no GPU has [`Setting::Off`].
    #[must_use]
    pub fn new(setting: Setting) -> Self {
        let safe_mode = SafeMode::initial(setting);
        Self { setting, faults: Faults::default(), safe_mode, last_caused: None, link_failure: None }
    }

    /// Why the device runs, or will next start, in safe mode.
    #[must_use]
    pub fn safe_mode(&self) -> Option<&SafeMode> {
        self.safe_mode.as_ref()
    }

    /// Why the device must not link its kernels.
    #[must_use]
    pub fn link_failure(&self) -> Option<&str> {
        self.link_failure.as_deref()
    }

    /// Failures so far.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.faults.total()
    }

    /// Whether this failure is one that safe mode answers, or the end of linking.
    #[must_use]
    pub fn covers(&self, failure: &Failure) -> bool {
        self.ends_linking(failure) || (failure.cause.is_some() && self.setting != Setting::Off)
    }

    fn ends_linking(&self, failure: &Failure) -> bool {
        failure.cause == Some(Cause::LinkedKernel) && self.link_failure.is_none()
    }

    /// Decides on a failure. The device has done no work since `idle`: the beginning of a start that failed, or else `now`.
    /// After [`Verdict::Suspect`] the device begins anew, for when it is cleared.
    pub fn fail(&mut self, failure: &Failure, idle: Instant, now: Instant) -> Verdict {
        let mut verdict = self.faults.failed_start(idle, now);
        if self.ends_linking(failure) {
            self.link_failure = Some(SafeMode::after(failure).why);
            verdict = Verdict::Restart { after: self.faults.pause() };
        } else if self.covers(failure) {
            // Finding a hang can take longer than the minute within which other losses count.
            let is_repeated = self.last_caused.replace(now).is_some_and(|last| idle - last < CALM_AFTER);
            if self.safe_mode.is_none() {
                self.safe_mode = Some(SafeMode::after(failure));
                verdict = Verdict::Restart { after: self.faults.pause() };
            } else if is_repeated {
                verdict = Verdict::Suspect;
            }
        }
        if verdict == Verdict::Suspect {
            self.faults.clear();
            (self.safe_mode, self.last_caused) = (SafeMode::initial(self.setting), None);
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const CAUSES: [Cause; 3] = [Cause::KernelFault, Cause::Hang, Cause::FailedCheck];
    const FAULT: Option<Cause> = Some(Cause::KernelFault);
    const KILL: Option<Cause> = None;

    fn at(seconds: u64) -> Instant {
        Instant::from_ns(seconds * 1_000_000_000)
    }

    /// The state after each failure, which is a cause and a time in seconds.
    fn states(setting: Setting, failures: &[(Option<Cause>, u64)]) -> Vec<&'static str> {
        let mut device = Supervision::new(setting);
        let state = |&(cause, seconds): &(Option<Cause>, u64)| match device.fail(
            &Failure { cause, text: String::new() },
            at(seconds),
            at(seconds),
        ) {
            Verdict::Suspect => "suspect",
            Verdict::Restart { .. } => device.safe_mode().map_or("normal", SafeMode::cause_label),
        };
        failures.iter().map(state).collect()
    }

    #[test]
    fn each_cause_gets_one_restart_in_safe_mode_and_again_after_a_clear() {
        for (cause, label) in CAUSES.into_iter().zip(["kernel_fault", "hang", "failed_check"]) {
            let failures = [0, 1, 2, 3].map(|seconds| (Some(cause), seconds));
            assert_eq!(states(Setting::Auto, &failures), [label, "suspect", label, "suspect"]);
        }
    }

    #[test]
    fn a_failure_in_safe_mode_counts_for_ten_minutes_and_keeps_the_first_reason() {
        let hang = Some(Cause::Hang);
        assert_eq!(states(Setting::Auto, &[(hang, 0), (hang, 599)]), ["hang", "suspect"]);
        assert_eq!(states(Setting::Auto, &[(hang, 0), (FAULT, 600), (FAULT, 1199)]), ["hang", "hang", "suspect"]);
    }

    #[test]
    fn the_time_of_a_failed_start_is_no_calm_time() {
        let (mut device, hang) = (Supervision::new(Setting::Auto), Failure::new(Cause::Hang, "no answer"));
        assert_eq!(device.fail(&hang, at(0), at(700)), Verdict::Restart { after: Duration::from_millis(100) });
        assert_eq!(device.fail(&hang, at(701), at(1400)), Verdict::Suspect);
    }

    #[test]
    fn other_losses_neither_begin_nor_end_safe_mode_nor_take_its_turn() {
        assert_eq!(states(Setting::Auto, &[(KILL, 0), (KILL, 60), (KILL, 61)]), ["normal", "normal", "suspect"]);
        assert_eq!(states(Setting::Auto, &[(KILL, 0), (FAULT, 1), (KILL, 2)]), ["normal", "kernel_fault", "suspect"]);
        assert_eq!(states(Setting::Auto, &[(FAULT, 0), (KILL, 60)]), ["kernel_fault", "kernel_fault"]);
    }

    #[test]
    fn on_is_safe_from_the_start_and_off_treats_every_loss_alike() {
        let failures = [(FAULT, 0), (FAULT, 100), (FAULT, 200), (FAULT, 201)];
        assert_eq!(states(Setting::On, &failures), ["requested", "suspect", "requested", "suspect"]);
        assert_eq!(states(Setting::Off, &failures), ["normal", "normal", "normal", "suspect"]);
    }

    /// Every sequence of five failures, with gaps on both sides of each limit.
    #[test]
    fn no_failure_with_a_cause_makes_a_device_suspect_before_it_was_in_safe_mode() {
        let steps: Vec<_> = [FAULT, KILL].into_iter().flat_map(|cause| [1, 60, 600].map(|gap| (cause, gap))).collect();
        for mut sequence in 0..steps.len().pow(5) {
            let (mut device, mut seconds) = (Supervision::new(Setting::Auto), 0);
            for _ in 0..5 {
                let ((cause, gap), was_safe) = (steps[sequence % steps.len()], device.safe_mode().is_some());
                (sequence, seconds) = (sequence / steps.len(), seconds + gap);
                let verdict = device.fail(&Failure { cause, text: String::new() }, at(seconds), at(seconds));
                let is_suspect = verdict == Verdict::Suspect;
                assert!(!is_suspect || was_safe || cause.is_none());
                assert_eq!(device.safe_mode().is_some(), !is_suspect && (was_safe || cause.is_some()));
            }
            assert_eq!(device.total(), 5);
        }
    }

    #[test]
    fn a_linked_kernel_that_ends_its_check_ends_linking_and_does_not_use_up_safe_mode() {
        const LINKED: Option<Cause> = Some(Cause::LinkedKernel);
        let failures = [(KILL, 0), (LINKED, 1), (FAULT, 2), (FAULT, 3)];
        assert_eq!(states(Setting::Auto, &failures), ["normal", "normal", "kernel_fault", "suspect"]);
        let (mut device, failure) = (Supervision::new(Setting::Off), Failure::new(Cause::LinkedKernel, "why"));
        assert!(device.covers(&failure) && device.link_failure().is_none());
        device.fail(&failure, at(0), at(0));
        assert!(!device.covers(&failure) && device.link_failure() == Some("why"));
    }

    #[test]
    fn the_reason_is_one_short_line() {
        let why = SafeMode::after(&Failure::new(Cause::Hang, format!("a\n\u{1b}{}", "é".repeat(1000)))).why;
        assert_eq!(why, format!("a  {}", "é".repeat(WHY_CHARS_MAX - 3)));
    }
}
