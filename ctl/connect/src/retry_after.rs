//! The HTTP header `Retry-After`.

use std::time::Duration;

use jiff::fmt::rfc2822::DateTimeParser;

/// The wait that a value of the header asks for, in seconds or as a date. `None` if it is neither.
#[must_use]
pub fn retry_after(value: &str, now_unix_ms: u64) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date_ms = DateTimeParser::new().parse_timestamp(value).ok()?.as_millisecond();
    Some(Duration::from_millis(u64::try_from(date_ms).unwrap_or(0).saturating_sub(now_unix_ms)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_wait_is_given_in_seconds_or_as_a_date() {
        let values = ["120", "Sun, 06 Nov 1994 08:49:37 GMT", "Sat, 05 Nov 1994 08:49:37 GMT", "-1", "soon"];
        let waits = values.map(|value| super::retry_after(value, 784_111_770_000).map(|wait| wait.as_secs()));
        assert_eq!(waits, [Some(120), Some(7), Some(0), None, None]);
    }
}
