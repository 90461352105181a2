//! Shared tables.

use super::{Page, Result, gauge};
use crate::tables::TableStats;

pub(super) fn render(page: &Page, stats: &TableStats) -> Result<()> {
    let versions = page.gauge("ringfleet_table_version", "The version of a table that handlers see", &["table"])?;
    let sizes = page.gauge("ringfleet_table_bytes", "Memory of a table, on the host and on each GPU", &["table"])?;
    let failing =
        page.gauge("ringfleet_table_load_failing", "1 while a version of a table cannot be loaded", &["table"])?;
    for (name, &(version, bytes, is_failing)) in &stats.tables {
        versions.with_label_values(&[name]).set(version.into());
        sizes.with_label_values(&[name]).set(gauge(bytes));
        failing.with_label_values(&[name]).set(is_failing.into());
    }
    Ok(())
}
