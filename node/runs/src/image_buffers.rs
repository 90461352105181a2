//! A pool of the buffers in which the pieces of migrating shards cross this process. A fresh buffer costs a page fault for every 4 KiB,
//! which is several times the copy that fills it.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The capacity of each buffer. Only the pages that were written take memory.
const BUFFER_BYTES: usize = 2 << 20;
/// Smaller images come from the allocator, which reuses such blocks by itself.
const POOLED_BYTES_MIN: usize = 128 << 10;
/// Idle buffers. At the bound a returned buffer is freed (C9).
const IDLE_MAX: usize = 96;

static IDLE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

fn idle() -> MutexGuard<'static, Vec<Vec<u8>>> {
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An empty buffer with room for `bytes`, or without any room if the pool is not for that size.
#[must_use]
pub fn take(bytes: usize) -> Vec<u8> {
    if !(POOLED_BYTES_MIN..=BUFFER_BYTES).contains(&bytes) {
        return Vec::new();
    }
    let reused = idle().pop();
    reused.unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
}

/// Returns a buffer to the pool. One of another size is freed.
pub fn give(mut buffer: Vec<u8>) {
    buffer.clear();
    let mut idle = idle();
    if buffer.capacity() == BUFFER_BYTES && idle.len() < IDLE_MAX {
        idle.push(buffer);
    }
}

/// Frees the idle buffers.
pub fn release() {
    let buffers = std::mem::take(&mut *idle());
    drop(buffers);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_come_back_empty_and_the_pool_is_bounded() {
        let mut first = take(BUFFER_BYTES);
        first.push(7);
        let address = first.as_ptr();
        give(first);
        let again = take(POOLED_BYTES_MIN);
        assert_eq!((again.as_ptr(), again.len()), (address, 0));

        assert_eq!([POOLED_BYTES_MIN - 1, BUFFER_BYTES + 1].map(|bytes| take(bytes).capacity()), [0, 0]);
        give(vec![0; 100]);
        assert!(idle().is_empty());
        Vec::from_iter((0..=IDLE_MAX).map(|_| take(BUFFER_BYTES))).into_iter().for_each(give);
        assert_eq!(idle().len(), IDLE_MAX);
        release();
        assert!(idle().is_empty());
    }
}
