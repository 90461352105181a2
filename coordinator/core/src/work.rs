//! Counts the workers and devices that placement examines, so that tests can bound its work without a clock (C10).

#[cfg(test)]
thread_local! {
    static EXAMINED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Call it wherever placement goes through workers or devices. It does nothing outside tests.
#[inline]
pub(crate) fn examine(_count: usize) {
    #[cfg(test)]
    EXAMINED.set(EXAMINED.get() + _count);
}

/// The result of `run`, and how many workers and devices it has examined.
#[cfg(test)]
pub(crate) fn counted<T>(run: impl FnOnce() -> T) -> (T, usize) {
    let before = EXAMINED.get();
    (run(), EXAMINED.get() - before)
}
