//! Keeps spreadsheets from evaluating text in a CSV file as a formula.
//!
//! Such text is written behind an apostrophe, which reading removes. Text that already has apostrophes in front of a
//! formula gets one more, so that the two steps are exact inverses.

/// Whether `text` needs an apostrophe in front.
pub(crate) fn needs_guard(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

/// The text without the apostrophe that guards it.
pub(crate) fn unguarded(text: &str) -> &str {
    text.strip_prefix('\'').filter(|rest| needs_guard(rest)).unwrap_or(text)
}
