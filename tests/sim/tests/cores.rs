//! Spreads the runs of a long test over all cores. Each run of the simulator takes one thread.

use std::sync::{Mutex, PoisonError};

/// Calls `work` for each item, on as many threads as there are cores. An item is drawn only when a thread is free for it.
/// A panic ends its thread, and fails the caller once the other threads have finished the items.
pub fn for_each<T>(items: impl Iterator<Item = T> + Send, work: impl Fn(T) + Sync) {
    let items = Mutex::new(items);
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| std::iter::from_fn(next).for_each(&work));
        }
    });
}

#[test]
fn every_item_is_worked_on_once_and_a_failure_is_not_lost() {
    let seen = Mutex::new(Vec::new());
    for_each(0..100, |item| seen.lock().unwrap().push(item));
    let mut seen = seen.into_inner().unwrap();
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter(0..100));
    assert!(std::panic::catch_unwind(|| for_each(0..100, |item| assert_ne!(item, 57))).is_err());
}
