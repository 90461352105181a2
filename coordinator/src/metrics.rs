//! Metrics of a coordinator. Every name begins with `ringfleet_coordinator_`.

mod audit;
mod groups;
mod migrations;
mod tenants;
mod topics;

use migrations::MigrationMetrics;

use crate::leader::Leases;
use crate::raft::Group;
use crate::standing::UNHEARD_MAX;
use prometheus::{
    Encoder, Gauge, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder, core::Collector,
};
use ringfleet_control::upkeep::JobId;
use ringfleet_coordinator_core::LeaseTable;
use ringfleet_coordinator_core::query::Liveness;
use ringfleet_link::{LinkHealth, LinkMonitor};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// The counters and gauges of one coordinator.
pub struct Metrics {
    registry: Registry,
    /// Requests by verb.
    pub requests: IntCounterVec,
    /// Requests that a role may not make.
    pub denied: IntCounter,
    /// Jobs on the store that nodes have reported as failed, by kind.
    pub upkeep_failures: IntCounterVec,
    /// Bytes of answers to who follows the placement.
    pub view_bytes: IntCounter,
    /// Whole views that clients were told to ask for again.
    pub views_delayed: IntCounter,
    /// Leases granted.
    pub renewals: IntCounter,
    /// Leases not granted, because the node is quarantined for its clock.
    pub quarantined_renewals: IntCounter,
    quarantined: IntGauge,
    clock_offset_ms: IntGauge,
    clock_offset_seconds: Gauge,
    pub(crate) endpoint: OnceLock<LinkMonitor>,
    certificate_expiry: IntGaugeVec,
    certificate_reload_failed: IntGauge,
    dns_failures: IntCounter,
    log_dropped: IntCounter,
    is_leader: IntGauge,
    term: IntGauge,
    last_index: IntGauge,
    applied_index: IntGauge,
    snapshot_index: IntGauge,
    purged_index: IntGauge,
    placement_index: IntGauge,
    voters: IntGauge,
    rules: IntGauge,
    proposals: IntCounter,
    /// Messages of the Raft group from who is no coordinator.
    pub raft_denied: IntCounter,
    /// Connections to the health port that were refused or cut.
    pub http_refused: Arc<AtomicU64>,
    http_refused_total: IntCounter,
    /// One page at a time: each brings the counters up to what is counted elsewhere.
    rendering: Mutex<()>,
    members: IntGaugeVec,
    sets: IntGauge,
    shards: IntGaugeVec,
    leases: IntGauge,
    sessions: IntGauge,
    pub(crate) migrations: MigrationMetrics,
    groups: groups::GroupMetrics,
    topics: topics::TopicMetrics,
    tenants: tenants::TenantMetrics,
    audit: audit::AuditMetrics,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

/// Registers a collector, and gives it back.
fn register<C: Collector + Clone + 'static>(
    registry: &Registry,
    collector: prometheus::Result<C>,
) -> prometheus::Result<C> {
    let collector = collector?;
    registry.register(Box::new(collector.clone()))?;
    Ok(collector)
}

/// The histogram in which the Raft group records its commits: 250 us to 8 s.
pub(crate) fn commit_duration() -> prometheus::Histogram {
    let help = "Time from proposing a command until it is committed and applied.";
    let options = prometheus::HistogramOpts::new("ringfleet_coordinator_commit_duration_seconds", help);
    let buckets = (0..16).map(|power| f64::from(250 << power) / 1e6).collect();
    prometheus::Histogram::with_opts(options.buckets(buckets)).expect("the name is valid and the buckets increase")
}

impl Metrics {
    /// All at zero.
    ///
    /// # Errors
    /// When two have the same name.
    pub fn new() -> prometheus::Result<Self> {
        let registry = Registry::new();
        let gauge = |name: &str, help: &str| register(&registry, IntGauge::new(name, help));
        let gauges = |name: &str, help: &str, label: &str| {
            register(&registry, IntGaugeVec::new(Opts::new(name, help), &[label]))
        };
        let counter = |name: &str, help: &str| register(&registry, IntCounter::new(name, help));
        Ok(Self {
            requests: register(
                &registry,
                IntCounterVec::new(
                    Opts::new("ringfleet_coordinator_requests_total", "Requests by operation."),
                    &["verb"],
                ),
            )?,
            denied: counter(
                "ringfleet_coordinator_requests_denied_total",
                "Requests denied for the caller's role or a revocation.",
            )?,
            upkeep_failures: register(
                &registry,
                IntCounterVec::new(
                    Opts::new("ringfleet_coordinator_upkeep_failures_total", "Jobs on the store that have failed."),
                    &["kind"],
                ),
            )
            .inspect(|failures| JobId::KINDS.iter().for_each(|kind| _ = failures.with_label_values(&[kind])))?,
            view_bytes: counter(
                "ringfleet_coordinator_view_bytes_total",
                "Bytes sent to placement watchers, as deltas or full directories.",
            )?,
            views_delayed: counter(
                "ringfleet_coordinator_views_delayed_total",
                "Full directory downloads that clients were told to retry because too many were in progress.",
            )?,
            renewals: counter("ringfleet_coordinator_lease_renewals_total", "Leases granted.")?,
            quarantined_renewals: counter(
                "ringfleet_coordinator_lease_renewals_quarantined_total",
                "Leases not granted because the node's clock is off.",
            )?,
            quarantined: gauge(
                "ringfleet_coordinator_members_quarantined",
                "Live nodes that are quarantined because their clock is off.",
            )?,
            clock_offset_ms: gauge(
                "ringfleet_coordinator_clock_offset_ms",
                "Deprecated: use ringfleet_coordinator_clock_offset_seconds.",
            )?,
            clock_offset_seconds: register(
                &registry,
                Gauge::new(
                    "ringfleet_coordinator_clock_offset_seconds",
                    "The leader's wall clock minus the cluster median; 0 on followers or with too few samples.",
                ),
            )?,
            endpoint: OnceLock::new(),
            certificate_expiry: gauges(
                "ringfleet_certificate_expiry_timestamp_seconds",
                "Unix time at which a certificate expires",
                "certificate",
            )?,
            certificate_reload_failed: gauge(
                "ringfleet_certificate_reload_failed",
                "1 while the certificate files cannot be used",
            )?,
            dns_failures: counter("ringfleet_dns_failures_total", "Failed host name lookups")?,
            log_dropped: counter("ringfleet_log_dropped_lines_total", "Log lines dropped because stderr was blocked")?,
            is_leader: gauge(
                "ringfleet_coordinator_is_leader",
                "Whether this coordinator leads and has a quorum: 1 or 0.",
            )?,
            term: gauge("ringfleet_coordinator_term", "Term of the raft group.")?,
            last_index: gauge("ringfleet_coordinator_last_index", "Last record of the log.")?,
            applied_index: gauge("ringfleet_coordinator_applied_index", "Last record applied.")?,
            snapshot_index: gauge("ringfleet_coordinator_snapshot_index", "Last record covered by a snapshot.")?,
            purged_index: gauge("ringfleet_coordinator_purged_index", "Last record purged from the log.")?,
            placement_index: gauge(
                "ringfleet_coordinator_placement_index",
                "Last record that changed members, sets or shards.",
            )?,
            voters: gauge("ringfleet_coordinator_voters", "Coordinators that vote.")?,
            rules: gauge("ringfleet_coordinator_rules_version", "Version of the cluster rules in effect.")?,
            proposals: counter(
                "ringfleet_coordinator_proposals_total",
                "Commands put into the log by this coordinator.",
            )?,
            raft_denied: counter(
                "ringfleet_coordinator_raft_denied_total",
                "Raft messages rejected because the sender is not a coordinator.",
            )?,
            http_refused: Arc::default(),
            http_refused_total: counter(
                "ringfleet_coordinator_http_refused_total",
                "Connections to this port refused or cut.",
            )?,
            rendering: Mutex::default(),
            members: gauges("ringfleet_coordinator_members", "Nodes by state.", "state")?,
            sets: gauge("ringfleet_coordinator_sets", "Actor sets.")?,
            shards: gauges("ringfleet_coordinator_shards", "Shards by state.", "state")?,
            leases: gauge("ringfleet_coordinator_leases", "Leases tracked by the leader.")?,
            sessions: gauge("ringfleet_coordinator_sessions", "Open client sessions.")?,
            migrations: MigrationMetrics::new(&registry)?,
            groups: groups::GroupMetrics::new(&registry)?,
            topics: topics::TopicMetrics::new(&registry)?,
            tenants: tenants::TenantMetrics::new(&registry)?,
            audit: audit::AuditMetrics::new(&registry)?,
            registry,
        })
    }

    pub(crate) fn link_health(&self) -> Option<LinkHealth> {
        self.endpoint.get()?.health()
    }

    /// Takes the figures of this moment and writes all in Prometheus' text format.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn render(&self, group: &Group, leases: &Leases, now_ns: u64) -> prometheus::Result<String> {
        let status = group.status();
        let set = |gauge: &IntGauge, value: u64| gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        set(&self.is_leader, u64::from(status.leads && !group.is_unheard(UNHEARD_MAX)));
        set(&self.term, status.term);
        set(&self.last_index, status.last_index);
        set(&self.applied_index, status.applied_index);
        set(&self.snapshot_index, status.snapshot_index);
        set(&self.purged_index, status.purged_index);
        set(&self.voters, u64::from(status.voters));
        let _one_page = self.rendering.lock().unwrap_or_else(PoisonError::into_inner);
        let raise = |counter: &IntCounter, to: u64| counter.inc_by(to.saturating_sub(counter.get()));
        raise(&self.proposals, group.proposals());
        raise(&self.http_refused_total, self.http_refused.load(Ordering::Relaxed));
        set(&self.leases, leases.len() as u64);
        self.clock_offset_ms.set(leases.own_clock_offset_ms(now_ns).unwrap_or(0));
        self.clock_offset_seconds.set(self.clock_offset_ms.get() as f64 / 1e3);
        raise(&self.log_dropped, ringfleet_env::LOG_LINES_DROPPED.load(Ordering::Relaxed));
        if let Some(link) = self.link_health() {
            set(&self.certificate_expiry.with_label_values(&["own"]), link.certificate_expiry_s);
            set(&self.certificate_expiry.with_label_values(&["ca"]), link.ca_expiry_s);
            set(&self.certificate_reload_failed, link.reload_error.is_some().into());
            raise(&self.dns_failures, link.dns_failures);
        }
        let table = leases.snapshot();
        {
            let state = group.published().state();
            let table = table.unwrap_or_else(|| LeaseTable::elected(state.lease_ms(), now_ns, std::iter::empty()));
            let counts = state.shard_counts(None, &Liveness { leases: &table, now_ns });
            set(&self.rules, state.rules() as u64);
            set(&self.placement_index, state.view_index());
            let alive = state.alive().count() as u64;
            set(&self.members.with_label_values(&["alive"]), alive);
            set(&self.members.with_label_values(&["gone"]), state.members().count() as u64 - alive);
            set(&self.migrations.active, state.migration_views().len() as u64);
            self.groups.update(&state);
            self.topics.update(&state);
            self.tenants.update(&state);
            self.audit.update(&state);
            set(&self.sets, state.sets().count() as u64);
            set(&self.sessions, state.sessions().len() as u64);
            set(&self.quarantined, state.alive().filter(|member| member.quarantine_ms.is_some()).count() as u64);
            set(&self.shards.with_label_values(&["pending"]), u64::from(counts.pending));
            set(&self.shards.with_label_values(&["resident"]), u64::from(counts.resident));
            set(&self.shards.with_label_values(&["releasing"]), u64::from(counts.releasing));
        }
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        TextEncoder::new().encode(&group.commit_duration.collect(), &mut text)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}
