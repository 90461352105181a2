//! Lists of names in refusals.

use ringfleet_control::tenants::tenant_of;
use std::collections::BTreeSet;

/// The first of them: a refusal is kept with its operation, and a cluster may have thousands of nodes.
pub(crate) fn list(names: BTreeSet<&str>) -> String {
    const NAMED: usize = 20;
    if names.is_empty() {
        return "none".to_owned();
    }
    let more = names.len().saturating_sub(NAMED);
    let named = names.into_iter().take(NAMED).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}

/// Lists those of `names` that are of the same tenant as `name`, for a refusal that its tenant reads.
pub(crate) fn list_beside<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> String {
    list(names.filter(|other| tenant_of(other) == tenant_of(name)).collect())
}
