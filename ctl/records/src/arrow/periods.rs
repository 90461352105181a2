//! pandas periods, which Arrow stores as counts of their frequency since 1970.

use arrow_schema::Field;
use serde_json::Value;

use crate::error::{Error, ErrorKind, excerpt};
use crate::time;

/// When each period starts, in nanoseconds since 1970. The count under a null is arbitrary, and gives 0.
pub(super) fn starts(field: &Field, counts: impl Iterator<Item = Option<i64>>) -> Result<Vec<i128>, Error> {
    const SECOND: i128 = 1_000_000_000;
    let metadata: Option<Value> = field.extension_type_metadata().and_then(|text| serde_json::from_str(text).ok());
    let frequency = metadata.as_ref().and_then(|metadata| metadata["freq"].as_str()).unwrap_or_default();
    let refuse = || {
        let text = format!("periods of `{}` are not supported; convert them with to_timestamp()", excerpt(frequency));
        Error::new(ErrorKind::Format, text)
    };
    // Versions before pandas 2.2 write the second names.
    let (months, nanos) = match frequency {
        "Y-DEC" | "A-DEC" => (12, 0),
        "Q-DEC" => (3, 0),
        "M" => (1, 0),
        "D" => (0, 86_400 * SECOND),
        "h" | "H" => (0, 3600 * SECOND),
        "min" | "T" => (0, 60 * SECOND),
        "s" | "S" => (0, SECOND),
        "ms" | "L" => (0, 1_000_000),
        "us" | "U" => (0, 1_000),
        "ns" | "N" => (0, 1),
        _ => return Err(refuse()),
    };
    let start = |count: i64| match months {
        0 => Some(i128::from(count) * nanos),
        _ => time::month_start(count.checked_mul(months)?),
    };
    let too_far = || Error::new(ErrorKind::Format, "a period lies beyond the year 9999");
    counts.map(|count| count.map_or(Some(0), start).ok_or_else(too_far)).collect()
}
