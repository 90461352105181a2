//! A row of a Kafka record as a producer's position. Positions are stored, so this mapping must never change.

use super::decode::RECORD_ROWS_MAX;

const ROW_BITS: u32 = 20;
/// The highest offset that has a position. A connector stops at a higher one.
pub(super) const OFFSET_MAX: i64 = (1 << (64 - ROW_BITS)) - 2;
const _: () = assert!(RECORD_ROWS_MAX + 1 < 1 << ROW_BITS);

/// Rows count from 1, so that the start of an empty partition differs from no position at all.
pub(super) fn of(offset: i64, row: usize) -> u64 {
    ((offset as u64) << ROW_BITS) + row as u64 + 1
}

/// The record to read again in order to reach a position.
pub(super) fn offset(position: u64) -> i64 {
    (position >> ROW_BITS) as i64
}

/// The first record of which no row is below a position.
pub(super) fn offset_after(position: u64) -> i64 {
    offset(position) + i64::from(position > of(offset(position), 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_positions_keep_their_meaning() {
        assert_eq!([of(0, 0), of(3, 5)], [1, 3_145_734]);
        assert_eq!(offset(of(7, RECORD_ROWS_MAX - 1) + 1), 7);
        assert_eq!([0, of(7, 0), of(7, 0) + 1].map(offset_after), [0, 7, 8]);
        assert_eq!(offset(of(OFFSET_MAX + 1, 0)), OFFSET_MAX + 1);
    }
}
