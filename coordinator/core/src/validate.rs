//! What a document and a report must be like. Every refusal says what is wrong and what would be right.

use crate::outcome::{bad, refuse};
use crate::rules::Rules;
use ringfleet_abi::limits::{RESTARTS_MAX, STATE_BYTES_MAX, WIDE_STATE_BYTES_MAX, WORKERS_MAX};
use ringfleet_control::document::{API_VERSION, FailurePolicy, KIND, OnFailure, SKIPPED_SUFFIX, TENANT_DEFAULT};
use ringfleet_control::durability::{INTERVAL_MS_MIN, KEEP_MAX, RecoveryPolicy, StoreReport};
use ringfleet_control::limits::{
    ADDRESS_BYTES_MAX, DEVICES_MAX, EXPIRE_AFTER_MS, FIELDS_MAX, GPU_TEXT_BYTES_MAX, GPUS_MAX, LAYOUT_BYTES_MAX,
    MESSAGES_MAX, NAME_BYTES_MAX, SETS_AT_ONCE_MAX, TYPES_MAX,
};
use ringfleet_control::spans::PROVENANCE_MS;
use ringfleet_control::tables::{FEATURE_BYTES_MAX, TABLES_MAX, TableSchema, TypeTables};
use ringfleet_control::tenants::{local_name, tenant_of};
use ringfleet_control::{
    DeviceReport, Durability, Keys, LinkReport, MessageReport, NodeProfile, Refusal, RefusalCode, Restart,
    SetDefinition, TypeReport,
};
use std::collections::BTreeSet;

/// Bytes of the URL of a store.
const STORE_URL_BYTES_MAX: usize = 4096;

fn within(what: &str, count: usize, limit: usize) -> Result<(), Refusal> {
    if count <= limit { Ok(()) } else { refuse(RefusalCode::LimitExceeded, format!("{count} {what}, at most {limit}")) }
}

/// Whether `text` may be a name.
///
/// # Errors
/// `bad_name`, with the rule.
pub fn name(what: &str, text: &str) -> Result<(), Refusal> {
    let fits = (1..=NAME_BYTES_MAX).contains(&text.len());
    let begins = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    if fits && begins && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_')) {
        return Ok(());
    }
    let message = format!(
        "{what} `{}` must be 1 to {NAME_BYTES_MAX} letters, digits, `.`, `-` or `_` and begin with a letter or digit",
        text.escape_debug()
    );
    refuse(RefusalCode::BadName, message)
}

pub(crate) fn tenant(text: &str) -> Result<(), Refusal> {
    name("tenant name", text)?;
    if text.contains(char::is_uppercase) {
        return refuse(RefusalCode::BadName, format!("tenant name `{text}` must be in lower case"));
    }
    Ok(())
}

/// Whether `text` may be the full name of something of `tenant`.
pub(crate) fn name_in(tenant: &str, what: &str, text: &str) -> Result<(), Refusal> {
    if tenant == TENANT_DEFAULT {
        return name(what, text);
    }
    self::tenant(tenant)?;
    if tenant_of(text) != tenant {
        return refuse(RefusalCode::BadName, format!("{what} `{}` is not of tenant `{tenant}`", text.escape_debug()));
    }
    name(what, local_name(text))
}

/// Whether `text` may be the full name of something of any tenant.
pub(crate) fn full_name(what: &str, text: &str) -> Result<(), Refusal> {
    name_in(tenant_of(text), what, text)
}

/// Whether `text` may be an address.
///
/// # Errors
/// `bad_name`, with the rule.
pub fn address(what: &str, text: &str) -> Result<(), Refusal> {
    let parts = text.rsplit_once(':').filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if text.len() <= ADDRESS_BYTES_MAX && parts.is_some() {
        return Ok(());
    }
    refuse(RefusalCode::BadName, format!("{what} `{}` must be host:port", text.escape_debug()))
}

/// Whether a set can be applied under `rules` at all, without looking at the cluster.
pub(crate) fn definition(rules: Rules, spec: &SetDefinition) -> Result<(), Refusal> {
    if spec.api_version != API_VERSION {
        let message = format!("apiVersion `{}` is not known; this build reads `{API_VERSION}`", spec.api_version);
        return refuse(RefusalCode::UnknownApiVersion, message);
    }
    if spec.kind != KIND {
        let message = format!("kind `{}` is not known; this build reads `{KIND}`", spec.kind);
        return refuse(RefusalCode::UnknownKind, message);
    }
    let is_of_tenant = rules >= Rules::V3 && tenant_of(&spec.name) == spec.tenant;
    name_in(if is_of_tenant { &spec.tenant } else { TENANT_DEFAULT }, "set name", &spec.name)?;
    name("actor type", &spec.actor_type)?;
    let shards_max = rules.set_shards_max();
    if spec.shards == 0 || spec.shards > shards_max {
        let message = format!("spec.shards is {}; it must be 1 to {shards_max}", spec.shards);
        return refuse(RefusalCode::LimitExceeded, message);
    }
    if spec.keys == (Keys::Dense { count: 0 }) {
        return bad("spec.keys.dense.count is 0; it must be at least 1");
    }
    if spec.workers == Some(0) {
        return bad("spec.workers is 0; it must be at least 1");
    }
    on_failure(spec, rules)?;
    if spec.durability != Durability::Volatile && rules < Rules::V2 {
        let message =
            format!("spec.durability {:?} is not supported until every coordinator is upgraded", spec.durability)
                .to_lowercase();
        return refuse(RefusalCode::UnsupportedDurability, message);
    }
    if spec.tenant != TENANT_DEFAULT && rules >= Rules::V3 {
        tenant(&spec.tenant)?;
    }
    if spec.tenant != TENANT_DEFAULT && !is_of_tenant {
        let message = format!("spec.tenant `{}`: tenants are not supported; use `{TENANT_DEFAULT}`", spec.tenant);
        return refuse(RefusalCode::UnsupportedTenant, message);
    }
    within("names in spec.placement.nodes", spec.nodes.len(), 256)?;
    spec.nodes.iter().try_for_each(|node| name("node name", node))
}

pub(crate) fn recovery(spec: &SetDefinition) -> Result<(), Refusal> {
    let policy = &spec.recovery;
    let RecoveryPolicy { group: _, interval_ms, keep } = policy;
    if spec.durability == Durability::Volatile && !policy.is_default() {
        let message = "spec.recovery needs spec.durability `snapshot` or `journal`";
        return bad(message);
    }
    if let Some(ms) = interval_ms.filter(|&ms| ms < INTERVAL_MS_MIN) {
        let message = format!("spec.recovery.interval_ms is {ms}; it must be at least {INTERVAL_MS_MIN}");
        return refuse(RefusalCode::LimitExceeded, message);
    }
    if let Some(keep) = keep.filter(|keep| !(1..=KEEP_MAX).contains(keep)) {
        return refuse(RefusalCode::LimitExceeded, format!("spec.recovery.keep is {keep}; it must be 1 to {KEEP_MAX}"));
    }
    if spec.durability == Durability::Volatile {
        return Ok(());
    }
    name_in(&spec.tenant, "spec.recovery.group", policy.group())
}

pub(crate) fn max_actors(spec: &SetDefinition, max_actors: u64) -> Result<(), Refusal> {
    if spec.keys != Keys::Hashed {
        return refuse(
            RefusalCode::BadRequest,
            "spec.max_actors is for hashed keys; dense ones have their count".to_owned(),
        );
    }
    if max_actors < spec.shards.into() {
        let message =
            format!("spec.max_actors is {max_actors}; it must be at least spec.shards, which is {}", spec.shards);
        return bad(message);
    }
    Ok(())
}

pub(crate) fn expiry(expire_after_ms: Option<u64>) -> Result<(), Refusal> {
    match expire_after_ms.filter(|ms| !EXPIRE_AFTER_MS.contains(ms)) {
        Some(ms) => refuse(RefusalCode::LimitExceeded, format!("spec.expire_after is {ms} ms; it must be 1s to 3650d")),
        None => Ok(()),
    }
}

pub(crate) fn provenance(provenance_ms: Option<u64>) -> Result<(), Refusal> {
    match provenance_ms.filter(|ms| !PROVENANCE_MS.contains(ms)) {
        Some(ms) => refuse(RefusalCode::LimitExceeded, format!("spec.provenance is {ms} ms; it must be 1s to 3650d")),
        None => Ok(()),
    }
}

pub(crate) fn tables(types: &[TypeTables], rules: Rules) -> Result<(), Refusal> {
    let tables = || types.iter().flat_map(|ty| &ty.tables);
    if tables().count() > 4 * TABLES_MAX || tables().any(|table| table.row_bytes() == 0) {
        return refuse(
            RefusalCode::LimitExceeded,
            "the node declares too many tables, or one with empty rows".to_owned(),
        );
    }
    if rules >= Rules::V4 {
        within(
            "bytes of names of features and categories",
            tables().map(TableSchema::feature_bytes).sum(),
            FEATURE_BYTES_MAX,
        )?;
    }
    tables().try_for_each(|table| name("table name", &table.name))
}

pub(crate) fn store(store: &StoreReport) -> Result<(), Refusal> {
    name("store identity", &store.id)?;
    within("bytes of a store's URL", store.location.len(), STORE_URL_BYTES_MAX)?;
    if store.location.chars().any(char::is_control) {
        return bad("the store's URL contains unprintable characters");
    }
    Ok(())
}

pub(crate) fn profile(profile: &NodeProfile) -> Result<(), Refusal> {
    profile.store.iter().try_for_each(store)?;
    within("actor types", profile.sends.len(), TYPES_MAX)?;
    profile.sends.iter().try_for_each(|(actor_type, tags)| {
        name("actor type", actor_type)?;
        within("receivers of an actor type", tags.len(), SETS_AT_ONCE_MAX)
    })
}

/// Whether a policy says something that can be done.
fn on_failure(spec: &SetDefinition, rules: Rules) -> Result<(), Refusal> {
    let set = &spec.name;
    let Some(OnFailure { policy, max_restarts, window_ms, parent }) = &spec.on_failure else { return Ok(()) };
    let bad = |text: &str| bad(format!("spec.on_failure{text}"));
    if spec.restart != Restart::Stop {
        return bad(" conflicts with spec.restart; remove spec.restart");
    }
    if rules >= Rules::V5 && spec.failures().skips() {
        let most = NAME_BYTES_MAX - SKIPPED_SUFFIX.len();
        if local_name(set).len() > most {
            return bad(&format!(
                ": `skip` needs a set name of at most {most} bytes, for the topic NAME{SKIPPED_SUFFIX}"
            ));
        }
        return Ok(());
    }
    if *policy != FailurePolicy::Restart && (max_restarts.is_some() || window_ms.is_some()) {
        return bad(": max_restarts and window_ms apply only to the policy `restart`");
    }
    match (policy, max_restarts, window_ms, parent) {
        (FailurePolicy::Restart, Some(0), ..) => {
            return bad(".max_restarts is 0; write the policy `stop` or `escalate`");
        }
        (FailurePolicy::Restart, Some(restarts), ..) if *restarts > RESTARTS_MAX => {
            let message = format!("spec.on_failure.max_restarts is {restarts}; it must be 1 to {RESTARTS_MAX}");
            return refuse(RefusalCode::LimitExceeded, message);
        }
        (FailurePolicy::Restart, Some(_), None, _) => {
            return bad(".max_restarts needs window_ms, the period in which restarts are counted");
        }
        (FailurePolicy::Restart, None, Some(_), _) => {
            return bad(".window_ms needs max_restarts, the limit for that period");
        }
        (FailurePolicy::Restart, _, Some(0), _) => return bad(".window_ms is 0; it must be at least 1"),
        (FailurePolicy::Restart, None, None, Some(_)) => {
            return bad(".parent has no effect: without max_restarts every failed actor is restarted");
        }
        (FailurePolicy::Stop, .., Some(_)) => {
            return bad(".parent has no effect with the policy `stop`; write `escalate`");
        }
        (FailurePolicy::Escalate, .., None) => {
            return bad(": the policy `escalate` needs parent, the set to notify");
        }
        _ => {}
    }
    match parent {
        Some(parent) if parent == set => bad(&format!(".parent is the set `{set}` itself")),
        // Under earlier rules a set of another tenant has no full name, and is refused for its tenant.
        Some(parent) => name_in(tenant_of(set), "spec.on_failure.parent", parent),
        None => Ok(()),
    }
}

/// Whether a node's report of itself can be taken in.
///
/// # Errors
/// `bad_name`, `bad_request` or `limit_exceeded`.
pub fn node_report(
    node: &str,
    data_addr: &str,
    http_addr: &str,
    devices: &[DeviceReport],
    types: &[TypeReport],
    allows_wide: bool,
) -> Result<(), Refusal> {
    name("node name", node)?;
    address("data address", data_addr)?;
    address("HTTP address", http_addr)?;
    within("devices", devices.len(), DEVICES_MAX)?;
    if devices.is_empty() {
        return bad(format!("node `{node}` reports no device"));
    }
    for (at, device) in devices.iter().enumerate() {
        if usize::from(device.index) != at || device.workers == 0 || device.workers > WORKERS_MAX {
            return bad(format!(
                "device {at} of node `{node}` reports index {} and {} workers; expected its position as the index, and 1 to {WORKERS_MAX} workers",
                device.index, device.workers
            ));
        }
    }
    gpus(node, devices)?;
    within("actor types", types.len(), TYPES_MAX)?;
    let mut names = BTreeSet::new();
    for report in types {
        actor_type(report, allows_wide)?;
        if !names.insert(&report.name) {
            return bad(format!("node `{node}` reports the actor type `{}` twice", report.name));
        }
    }
    Ok(())
}

/// Every GPU once, with texts that can be shown, and links to GPUs that are there.
fn gpus(node: &str, devices: &[DeviceReport]) -> Result<(), Refusal> {
    let all = || devices.iter().flat_map(|device| &device.gpus);
    within("GPUs", all().count(), GPUS_MAX)?;
    let mut uuids = BTreeSet::new();
    for gpu in all() {
        for text in [&gpu.name, &gpu.uuid] {
            within("bytes of a GPU's name or UUID", text.len(), GPU_TEXT_BYTES_MAX)?;
            if text.chars().any(char::is_control) {
                let shown = text.escape_debug();
                let message =
                    format!("the name or UUID of a GPU of node `{node}`, `{shown}`, contains unprintable characters");
                return bad(message);
            }
        }
        if !uuids.insert(&gpu.uuid) {
            return bad(format!("node `{node}` reports the GPU {} twice", gpu.uuid));
        }
        within("links of a GPU", gpu.links.len(), GPUS_MAX)?;
        let is_there = |link: &LinkReport| {
            devices.get(usize::from(link.device)).is_some_and(|device| usize::from(link.gpu) < device.gpus.len())
        };
        if let Some(link) = gpu.links.iter().find(|link| !is_there(link)) {
            return bad(format!(
                "the GPU {} of node `{node}` reports a link to GPU {} of device {}, which is not there",
                gpu.uuid, link.gpu, link.device
            ));
        }
    }
    Ok(())
}

pub(crate) fn actor_type(report: &TypeReport, allows_wide: bool) -> Result<(), Refusal> {
    name("actor type", &report.name)?;
    let state_bytes_max = if allows_wide && report.is_wide() { WIDE_STATE_BYTES_MAX } else { STATE_BYTES_MAX };
    within("bytes of state", report.state_bytes as usize, state_bytes_max)?;
    within("bytes of layout text", report.layout.len(), LAYOUT_BYTES_MAX)?;
    within("fields of state", report.state.len(), FIELDS_MAX)?;
    within("messages", report.handles.len() + report.replies.len(), MESSAGES_MAX)?;
    within("topics", report.topics.len(), MESSAGES_MAX)?;
    report.topics.iter().try_for_each(|topic| within("bytes of a topic name", topic.name.len(), 63))?;
    within("source files", report.files.len(), MESSAGES_MAX)?;
    within("bytes of source file names", report.files.iter().map(String::len).sum(), LAYOUT_BYTES_MAX)?;
    for (fields, depth) in report.shapes.values().map(|shape| shape.fields_and_depth()) {
        within("fields of a vector's element", fields, FIELDS_MAX)?;
        within("nested types", depth, 32)?;
    }
    let messages = report.handles.iter().chain(&report.replies);
    messages.map(|message: &MessageReport| message.fields.len()).try_for_each(|n| within("fields", n, FIELDS_MAX))
}
