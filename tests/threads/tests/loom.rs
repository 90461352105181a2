//! Every interleaving of what threads and processes share without locks (C2, C3, C7, C9). A contrast compiles the same sources with a weaker
//! order, which loom must reject; what only a change of the source shows is said at the test.

use ringfleet_thread_tests::loom::{explore, strong, weak_acquire, weak_fence, weak_release};

mod parker {
    use super::{explore, strong, weak_fence};

    #[test]
    fn a_sleeper_that_has_not_seen_the_news_is_woken() {
        explore(None, strong::scenarios::one_wakes_a_sleeper);
    }

    #[test]
    fn two_who_publish_at_once_leave_nobody_asleep() {
        explore(Some(3), strong::scenarios::two_wake_a_sleeper);
    }

    #[test]
    fn two_who_wake_each_other_do_not_both_sleep() {
        explore(Some(3), || strong::scenarios::two_take_turns(4));
    }

    /// Fails where a known waker is not replaced (`Parker::settle`).
    #[test]
    fn a_sleeper_that_changes_its_waker_is_woken_by_the_new_one() {
        explore(None, strong::scenarios::a_sleeper_changes_its_waker);
    }

    #[test]
    #[should_panic(expected = "deadlock")]
    fn contrast_fences_that_are_not_totally_ordered_lose_a_wake_up() {
        explore(None, weak_fence::scenarios::one_wakes_a_sleeper);
    }

    #[test]
    #[should_panic(expected = "a lost wake-up")]
    fn contrast_such_fences_lose_that_of_a_task_too() {
        explore(None, weak_fence::scenarios::a_sleeper_changes_its_waker);
    }
}

mod counters {
    use super::{explore, strong, weak_acquire, weak_release};

    #[test]
    fn whoever_sees_a_count_finds_its_egress() {
        explore(None, strong::scenarios::a_count_is_published_behind_egress);
    }

    #[test]
    fn whoever_sees_a_count_sees_no_counter_that_is_older() {
        explore(None, strong::scenarios::a_count_is_published_behind_the_other_counters);
    }

    #[test]
    #[should_panic(expected = "C3: acknowledged before its verdict is there")]
    fn contrast_a_relaxed_publish_is_caught() {
        explore(None, weak_release::scenarios::a_count_is_published_behind_egress);
    }

    #[test]
    #[should_panic(expected = "C3: acknowledged before its verdict is there")]
    fn contrast_a_relaxed_look_at_the_count_is_caught() {
        explore(None, weak_acquire::scenarios::a_count_is_published_behind_egress);
    }

    #[test]
    #[should_panic(expected = "C7: older than its count")]
    fn contrast_a_relaxed_read_is_caught() {
        explore(None, weak_acquire::scenarios::a_count_is_published_behind_the_other_counters);
    }
}

/// What an agent and a device process share.
mod process {
    use super::{explore, strong, weak_acquire, weak_release};

    /// Fails where a sender does not look at the head (`Sender::has_room`), as does the next one.
    #[test]
    fn controls_and_statuses_arrive_whole_and_in_order_through_a_full_ring() {
        explore(Some(3), || strong::scenarios::words_through_a_small_ring(4));
    }

    #[test]
    fn a_slot_is_overwritten_only_after_it_was_read() {
        explore(None, strong::scenarios::words_are_overwritten_after_they_were_read);
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_relaxed_push_is_caught() {
        explore(Some(3), || weak_release::scenarios::words_through_a_small_ring(1));
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_relaxed_pop_is_caught() {
        explore(Some(3), || weak_acquire::scenarios::words_through_a_small_ring(1));
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_slot_that_is_returned_too_early_is_caught() {
        explore(None, weak_release::scenarios::words_are_overwritten_after_they_were_read);
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_relaxed_look_at_the_head_is_caught() {
        explore(None, weak_acquire::scenarios::words_are_overwritten_after_they_were_read);
    }

    #[test]
    fn a_control_is_found_behind_the_lease_that_followed_it() {
        explore(None, strong::scenarios::a_control_is_found_behind_the_lease_that_followed_it);
    }

    #[test]
    #[should_panic(expected = "C2: a lease without what was said before it")]
    fn contrast_a_relaxed_lease_is_caught() {
        explore(None, weak_release::scenarios::a_control_is_found_behind_the_lease_that_followed_it);
    }

    #[test]
    #[should_panic(expected = "C2: a lease without what was said before it")]
    fn contrast_a_relaxed_look_at_the_lease_is_caught() {
        explore(None, weak_acquire::scenarios::a_control_is_found_behind_the_lease_that_followed_it);
    }

    #[test]
    fn counters_are_no_older_than_the_wish_that_they_answer() {
        explore(Some(3), || strong::scenarios::counters_answer_a_wish(2));
    }

    #[test]
    #[should_panic(expected = "C7: counters that are older")]
    fn contrast_a_relaxed_wish_is_caught() {
        explore(None, weak_release::scenarios::a_wish_is_seen_behind_what_happened_before_it);
    }

    #[test]
    #[should_panic(expected = "C7: counters that are older")]
    fn contrast_a_relaxed_look_at_the_wish_is_caught() {
        explore(None, weak_acquire::scenarios::a_wish_is_seen_behind_what_happened_before_it);
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_relaxed_answer_is_caught() {
        explore(Some(3), || weak_release::scenarios::counters_answer_a_wish(1));
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_relaxed_look_at_the_answer_is_caught() {
        explore(Some(3), || weak_acquire::scenarios::counters_answer_a_wish(1));
    }
}

/// The host's ends of rings and bells of kernels; the kernel's ends are written in the scenarios as `device/*.cuh` has them.
mod port {
    use super::{explore, strong, weak_acquire, weak_release};

    #[test]
    fn the_router_finds_slots_whole_and_in_order() {
        explore(Some(3), strong::scenarios::ingress_by_slots);
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_relaxed_tail_of_ingress_is_caught() {
        explore(Some(3), weak_release::scenarios::ingress_by_slots);
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_relaxed_look_at_the_head_of_ingress_is_caught() {
        explore(Some(3), weak_acquire::scenarios::ingress_by_slots);
    }

    #[test]
    fn a_router_that_believes_bells_which_add_up_takes_each_envelope_once_and_whole() {
        explore(Some(2), || strong::scenarios::ingress_by_bells(2, false));
    }

    #[test]
    #[should_panic(expected = "C3: whole and in order")]
    fn contrast_a_router_that_believes_every_bell_takes_torn_ones() {
        explore(Some(2), || strong::scenarios::ingress_by_bells(2, true));
    }

    #[test]
    fn the_host_finds_egress_whole_and_in_order_by_tails() {
        explore(Some(3), || strong::scenarios::egress(1, 3, false));
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_host_without_its_fence_is_caught() {
        explore(Some(3), || weak_acquire::scenarios::egress(1, 3, false));
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_host_that_returns_slots_too_early_is_caught() {
        explore(Some(3), || weak_release::scenarios::egress(1, 3, false));
    }

    #[test]
    fn a_host_that_sees_a_count_finds_its_egress() {
        explore(None, strong::scenarios::a_count_is_told_behind_egress);
    }

    #[test]
    #[should_panic(expected = "C3: acknowledged before its verdict is there")]
    fn contrast_a_relaxed_look_at_a_kernels_count_is_caught() {
        explore(None, weak_acquire::scenarios::a_count_is_told_behind_egress);
    }

    /// Fails where a bell is believed that does not add up, or is not the next of its ring, or where a tail that is behind the bell counts as
    /// one that cannot be (`ahead` in `EgressPort::take`); so does the next one.
    #[test]
    fn what_comes_by_bell_and_by_tail_is_taken_once() {
        explore(Some(2), || strong::scenarios::egress(1, 2, true));
        explore(Some(1), || strong::scenarios::egress(1, 3, true));
    }

    #[test]
    fn workers_that_overwrite_each_others_bell_lose_nothing() {
        explore(Some(1), || strong::scenarios::egress(2, 1, true));
    }
}

/// Both ends as they ship: the agent's ports, and a device process of threads.
mod carrier {
    use super::{explore, strong, weak_acquire, weak_release};

    #[test]
    fn envelopes_go_in_and_out_whole_and_in_order() {
        explore(Some(3), strong::scenarios::ingress_to_a_carrier);
        explore(Some(3), strong::scenarios::egress_of_a_carrier);
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_a_relaxed_look_at_the_tail_of_ingress_is_caught() {
        explore(Some(3), weak_acquire::scenarios::ingress_to_a_carrier);
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn contrast_egress_without_its_fence_is_caught() {
        explore(Some(3), weak_release::scenarios::egress_of_a_carrier);
    }
}
