//! The latest reports of connectors. The leader keeps them in memory.

use super::Service;
use ringfleet_control::audit::clip;
use ringfleet_control::connectors::{ConnectorReport, ConnectorVerb, REPORT_INTERVAL_MS};
use ringfleet_control::packages::{PackageReport, Progress};
use ringfleet_control::tenants::{Scope, full_name};
use ringfleet_control::{Failure, RefusalCode};
use ringfleet_env::Instant;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Connectors of one tenant. A further one is refused, and runs without being shown.
const CONNECTORS_MAX: usize = 256;
/// Those of one set or topic, so that a certificate for it alone leaves room for others.
const PER_END_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 600;
/// Causes of diverted and of dropped rows that are kept of one report.
const CAUSES_MAX: usize = 32;
const SILENT_AFTER_MS: u64 = 8 * REPORT_INTERVAL_MS;
const FORGET_AFTER_MS: u64 = 3_600_000;

/// A tenant's name and generation, so that a later tenant of that name sees nothing of an earlier one (C11).
type Tenant = (String, u32);
/// By name, each with the time of its arrival.
type Reports = BTreeMap<String, (u64, ConnectorReport)>;

/// The reports of all tenants.
#[derive(Debug, Default)]
pub struct Connectors(Mutex<BTreeMap<Tenant, Reports>>);

fn reaches(scope: &Scope, report: &ConnectorReport) -> bool {
    let end = full_name(&scope.tenant, &report.end);
    if report.is_source { scope.may_read(&end) } else { scope.may_subscribe(&end) }
}

impl Connectors {
    fn serve(
        &self,
        (scope, generation): (&Scope, u32),
        verb: ConnectorVerb,
        now_ms: u64,
    ) -> Result<Vec<ConnectorReport>, Failure> {
        let mut tenants = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tenants.retain(|_, reports| {
            reports.retain(|_, (at_ms, _)| now_ms.saturating_sub(*at_ms) < FORGET_AFTER_MS);
            !reports.is_empty()
        });
        let reports = tenants.entry((scope.tenant.clone(), generation)).or_default();
        let ConnectorVerb::Report(mut report) = verb else {
            let aged = |(at_ms, report): &(u64, ConnectorReport)| {
                let mut report = report.clone();
                report.age_ms = now_ms.saturating_sub(*at_ms);
                if report.age_ms > SILENT_AFTER_MS && !["stopped", "failed"].contains(&report.state.as_str()) {
                    (report.state, report.reason) = ("silent".to_owned(), Some("its reports have ceased".to_owned()));
                }
                report
            };
            return Ok(reports.values().filter(|(_, report)| reaches(scope, report)).map(aged).collect());
        };
        let known = reports.get(&report.name).map(|(_, known)| known);
        if !known.into_iter().chain([&*report]).all(|it| reaches(scope, it)) {
            let message = "the certificate does not reach the connector's set or topic".to_owned();
            return Err(Failure::refused(RefusalCode::BadRequest, message));
        }
        let of_end = reports.values().filter(|(_, it)| (it.is_source, &it.end) == (report.is_source, &report.end));
        if [&report.name, &report.end, &report.state].iter().any(|name| name.len() > NAME_BYTES_MAX)
            || known.is_none() && (reports.len() >= CONNECTORS_MAX || of_end.count() >= PER_END_MAX)
        {
            let message = format!(
                "at most {CONNECTORS_MAX} connectors are shown, {PER_END_MAX} for one set or topic, with names of {NAME_BYTES_MAX} bytes"
            );
            return Err(Failure::refused(RefusalCode::LimitExceeded, message));
        }
        report.reason.iter_mut().chain([&mut report.route]).for_each(|text| *text = clip(text, TEXT_BYTES_MAX));
        // A clipped list would leave messages unprotected. Without a list, a deployment must keep every handler.
        report.message.take_if(|names| names.len() > TEXT_BYTES_MAX);
        for causes in report.counts.iter_mut().flat_map(|it| [&mut it.diverted, &mut it.dropped]) {
            let short = std::mem::take(causes).into_iter().filter(|(cause, _)| cause.len() <= NAME_BYTES_MAX);
            causes.extend(short.take(CAUSES_MAX));
        }
        reports.insert(report.name.clone(), (now_ms, *report));
        Ok(Vec::new())
    }

    /// Why one of these sets must go on handling one of these messages.
    fn stranded(&self, sets: &[String], messages: &[String], now_ms: u64) -> Option<String> {
        let tenants = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = tenants.iter().flat_map(|((tenant, _), reports)| reports.values().map(move |it| (tenant, it)));
        all.find_map(|(tenant, (at_ms, report))| {
            let set = full_name(tenant, &report.end);
            let has_ended = now_ms.saturating_sub(*at_ms) > SILENT_AFTER_MS || ["stopped", "failed"].contains(&report.state.as_str());
            let is_sent = |name: &String| report.message.as_ref().is_none_or(|sent| sent.split(',').any(|it| it == name));
            let message = messages.iter().find(|it| is_sent(it))?;
            (report.is_source && !has_ended && sets.contains(&set)).then(|| {
                format!(
                    "the running source `{}` {} `{message}` to set `{set}`, and the new version does not handle that; stop the source \
                     first, or keep the handler until the source sends another message",
                    report.name,
                    if report.message.is_some() { "sends" } else { "may send" }
                )
            })
        })
    }
}

impl Service {
    /// Turns a node's report of a version that would strand a running source into a failure. Only the leader knows the sources.
    pub(super) fn protect_sources(&self, report: &mut PackageReport) {
        let Some(description) = report.description.as_ref().filter(|_| report.progress == Progress::Loaded) else {
            return;
        };
        let Some((sets, messages)) = self.group.published().state().unhandled_by(report.ticket, &description.report)
        else {
            return;
        };
        if let Some(cause) = self.connectors.stranded(&sets, &messages, self.env.monotonic_ns() / 1_000_000) {
            report.progress = Progress::Failed(cause);
        }
    }

    /// An administrator who names no tenant acts for `default`.
    pub(super) async fn connector_request(
        &self,
        scope: Option<&Scope>,
        verb: ConnectorVerb,
        deadline: Instant,
    ) -> Result<Vec<ConnectorReport>, Failure> {
        self.confirm(deadline, "connectors").await?;
        let scope = scope.cloned().unwrap_or_default();
        let state = self.group.published().state();
        let generation = state.credential_view().deleted_tenant(&scope.tenant).map_or(1, |it| it.generation());
        self.connectors.serve((&scope, generation), verb, self.env.monotonic_ns() / 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(name: &str, set: &str, state: &str) -> ConnectorVerb {
        let mut report = ConnectorReport::default();
        (report.name, report.end, report.state, report.is_source) = (name.into(), set.into(), state.into(), true);
        ConnectorVerb::Report(Box::new(report))
    }

    #[test]
    fn a_report_is_seen_within_its_tenant_and_limits_until_it_is_old() {
        let (board, shop) = (Connectors::default(), Scope { tenant: "shop".into(), ..Scope::default() });
        let limited = Scope { sets: vec!["orders".into()], ..shop.clone() };
        let list = |viewer, now_ms| {
            let reports = board.serve(viewer, ConnectorVerb::List, now_ms).unwrap();
            Vec::from_iter(reports.iter().map(|it| format!("{} {}", it.name, it.state)))
        };
        board.serve((&limited, 1), report("a", "orders", "running"), 0).unwrap();
        board.serve((&shop, 1), report("b", "cards", "failed"), 0).unwrap();
        for (name, set) in [("c", "cards"), ("b", "orders"), ("c", "risk/orders")] {
            assert!(board.serve((&limited, 1), report(name, set, "running"), 0).is_err(), "{name} {set}");
        }
        assert_eq!(list((&shop, 1), 1), ["a running", "b failed"]);
        assert_eq!(list((&limited, 1), 1), ["a running"]);
        let default = Scope::default();
        assert!(list((&shop, 2), 1).is_empty() && list((&default, 1), 1).is_empty());
        assert_eq!(list((&shop, 1), SILENT_AFTER_MS + 1), ["a silent", "b failed"]);
        assert!(list((&shop, 1), FORGET_AFTER_MS).is_empty());

        let taken = |set: &str| {
            (0..300).filter(|at| board.serve((&shop, 1), report(&format!("{set}{at}"), set, ""), 0).is_ok()).count()
        };
        assert_eq!(["s", "t", "u"].map(taken), [PER_END_MAX, CONNECTORS_MAX - PER_END_MAX, 0]);
    }
}
