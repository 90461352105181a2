//! Many random schedules of larger parts of an agent and its devices (C2, C3, C7, C9), the same in every run. A schedule after which nothing
//! goes on is a deadlock, and sleeps that are only bounded have no end here, so a wake-up that is lost is found. A failure prints the schedule;
//! `shuttle::replay` repeats it.

use ringfleet_thread_tests::shuttle::{device, hub, pump, quiet_hub, schedules, untold_pump};

mod devices {
    use super::{device, schedules};

    /// Fails where a worker does not look again before it sleeps (`has_news` in `node/cpu/src/running.rs`).
    #[test]
    fn what_a_device_is_told_is_handled_once_and_nobody_sleeps_over_it() {
        schedules(1000, device::questions_are_answered);
    }

    #[test]
    fn a_worker_that_its_driver_borrows_sleeps_over_nothing() {
        use std::sync::atomic::{AtomicU64, Ordering};
        static BORROWED: AtomicU64 = AtomicU64::new(0);
        schedules(40, || device::workers_are_borrowed(&BORROWED));
        assert!(BORROWED.load(Ordering::Relaxed) > 40, "{BORROWED:?} rounds were borrowed");
    }

    #[test]
    fn a_device_without_a_lease_does_nothing_and_goes_on_when_it_has_one() {
        schedules(1000, device::a_lease_comes_and_goes);
    }

    /// Found: a lease that ended in the middle of a round and came back as it had been left the worker asleep
    /// (`lease_seen_ns` in `node/cpu/src/worker/round.rs`).
    #[test]
    fn nobody_sleeps_over_a_lease_that_is_taken_back_and_granted_again() {
        schedules(1000, device::a_lease_flickers);
    }

    #[test]
    fn a_device_that_is_dropped_ends_its_threads() {
        schedules(1000, device::dropped_in_the_middle);
    }
}

mod pumps {
    use super::{pump, schedules, untold_pump};

    #[test]
    fn a_pump_with_a_thread_loses_nothing_and_sleeps_over_nothing() {
        schedules(100, pump::scenarios::a_pump_with_a_thread);
    }

    #[test]
    fn a_pump_that_is_asked_to_stop_ends() {
        schedules(1000, pump::scenarios::a_pump_that_is_stopped);
    }

    #[test]
    fn a_pump_in_turns_is_woken_by_the_threads_of_its_device() {
        schedules(1000, pump::scenarios::a_pump_in_turns_over_the_cpu_device);
    }

    #[test]
    #[should_panic(expected = "deadlock")]
    fn contrast_a_pump_that_is_not_told_sleeps_for_ever() {
        schedules(100, untold_pump::scenarios::a_pump_with_a_thread);
    }
}

mod groups {
    use super::{hub, quiet_hub, schedules};

    #[test]
    fn the_threads_of_a_group_all_meet() {
        schedules(1000, || hub::scenarios::a_group_meets(3, None));
    }

    #[test]
    fn one_that_fails_ends_the_wait_of_all() {
        schedules(1000, || hub::scenarios::a_group_meets(3, Some(1)));
    }

    #[test]
    #[should_panic(expected = "deadlock")]
    fn contrast_a_change_that_wakes_only_one_leaves_others_waiting() {
        schedules(1000, || quiet_hub::scenarios::a_group_meets(3, None));
    }
}
