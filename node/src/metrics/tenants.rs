//! The actors of each tenant, and a tenant's part of the page (C11).

use prometheus::proto::{Metric, MetricFamily};
use ringfleet_proto::control::tenants::{Scope, local_name, tenant_of};

use super::{Page, Result, gauge};
use crate::shared::Snapshot;

/// Labels whose values are full names.
const NAMING: [&str; 3] = ["set", "group", "table"];
/// Labels that tell parts of the node apart, and no tenant's things. A series with any other label is left out.
const NEUTRAL: [&str; 11] =
    ["by", "device", "from", "incarnation", "method", "node", "outcome", "peer", "reason", "where", "worker"];

pub(super) fn render(page: &Page, snapshot: &Snapshot) -> Result<()> {
    let actors = page.gauge("ringfleet_tenant_actors", "Active actors of a tenant", &["tenant"])?;
    for (set, count) in &snapshot.actors_by_set {
        actors.with_label_values(&[tenant_of(set)]).add(gauge(*count));
    }
    Ok(())
}

fn confine_series(scope: &Scope, series: &mut Metric) -> bool {
    let mut labels = series.take_label();
    let is_own = labels.iter_mut().all(|label| match label.name() {
        name if NAMING.contains(&name) => {
            let is_own = scope.owns(label.value());
            label.set_value(local_name(label.value()).to_owned());
            is_own
        }
        "tenant" => label.value() == scope.tenant,
        name => NEUTRAL.contains(&name),
    });
    series.set_label(labels);
    is_own
}

/// Keeps the series of the scope's tenant, by its own names, and the totals of the node. Profiles mix the sets of all tenants.
pub(super) fn confine(scope: &Scope, families: &mut Vec<MetricFamily>) {
    families.retain_mut(|family| {
        let mut all = family.take_metric();
        all.retain_mut(|series| confine_series(scope, series));
        let is_kept = !all.is_empty() && !family.name().contains("_profile_");
        family.set_metric(all);
        is_kept
    });
}
