//! Traces, watched actors and provenance.

use super::{Page, Result};
use crate::spans::SpanStats;

pub(super) fn render(page: &Page, spans: &SpanStats) -> Result<()> {
    page.total(
        "ringfleet_spans_traced_total",
        "Recorded invocations and dead letters of traced messages",
        spans.traced,
    )?;
    let lost = page.counter("ringfleet_spans_lost_total", "Records for which a buffer had no room", &["buffer"])?;
    for (buffer, count) in ["device", "provenance"].into_iter().zip(spans.lost) {
        lost.with_label_values(&[buffer]).inc_by(count);
    }
    page.now("ringfleet_spans_buffered_bytes", "Spans of traces that clients can read", spans.buffered_bytes)?;
    page.now("ringfleet_spans_watched_actors", "Actors that clients watch", spans.watches)?;
    page.total("ringfleet_provenance_records_total", "Invocations recorded for provenance", spans.kept)?;
    page.now("ringfleet_provenance_backlog_bytes", "Provenance that is not in the store yet", spans.backlog_bytes)?;
    page.total("ringfleet_provenance_written_bytes_total", "Provenance written to the store", spans.written_bytes)?;
    page.total("ringfleet_provenance_errors_total", "Failed writes of provenance", spans.write_errors)
}
