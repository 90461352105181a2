//! Uploaded actor types.

use super::{Page, Result};
use crate::packages::PackageStats;

pub(super) fn render(page: &Page, stats: &PackageStats) -> Result<()> {
    let versions = page.gauge("ringfleet_type_version", "The version of an uploaded type that runs", &["type"])?;
    let failing =
        page.gauge("ringfleet_type_load_failing", "1 while a version of an uploaded type cannot be loaded", &["type"])?;
    for (name, &(version, is_failing)) in &stats.types {
        versions.with_label_values(&[name]).set(version.into());
        failing.with_label_values(&[name]).set(is_failing.into());
    }
    Ok(())
}
