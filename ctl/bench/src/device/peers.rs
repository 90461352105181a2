//! Copies between two GPUs by the copy engine: the ceiling for moving a shard within a group.

use ringfleet_env::Clock;
use ringfleet_gpu::cuda::CudaError;
use ringfleet_gpu::cuda::baseline::peer_copies;

use super::{Row, SKIPPED};

/// The name, bytes and number of copies of each row.
const SIZES: [(&str, usize, usize); 4] =
    [("4 KiB", 4 << 10, 1000), ("1 MiB", 1 << 20, 200), ("16 MiB", 16 << 20, 50), ("256 MiB", 256 << 20, 5)];

/// The rows for the first two of these GPUs, or one that says why there are none.
///
/// # Errors
/// The driver's.
pub fn peer_rows(gpus: &[u32], clock: &dyn Clock) -> Result<Vec<Row>, CudaError> {
    let skipped = |why: &str| Ok(vec![Row::times("peer copy", None, Vec::new(), format!("{SKIPPED}: {why}"))]);
    let [from, to, ..] = *gpus else { return skipped("needs two GPUs, as in --devices gpu:0,1") };
    let Some(measured) = peer_copies([from, to], &SIZES.map(|(_, bytes, count)| (bytes, count)), clock)? else {
        return skipped(&format!("GPU {from} has no peer access to GPU {to}"));
    };
    let rows = SIZES.iter().zip(measured).map(|(&(size, bytes, _), copies)| {
        let check = if copies.arrived { "ok" } else { "other bytes arrived" };
        let what = format!("peer copy, {size}: {:.1} GB/s", copies.bytes_per_second / 1e9);
        let row = Row::times(&what, None, copies.alone_us, check.into());
        Row { per_second: Some(copies.bytes_per_second / bytes as f64), ..row }
    });
    Ok(rows.collect())
}

#[cfg(test)]
mod tests {
    use ringfleet_env::SystemClock;

    use super::*;

    #[test]
    fn with_one_gpu_the_row_says_that_it_needs_two_and_is_no_failure() {
        let rows = peer_rows(&[0], &SystemClock).expect("no GPU is opened");
        let [row] = &rows[..] else { panic!("{rows:?}") };
        assert!(row.is_ok() && row.check.contains("needs two GPUs") && row.per_second.is_none(), "{row:?}");
    }
}
