//! `ringfleet version`

use ringfleet_abi::layout::LAYOUT_HASH;
use ringfleet_coordinator::raft::MESSAGE_VERSION;
use ringfleet_coordinator::store::RECORD_VERSION;
use ringfleet_coordinator_core::snapshot;
use ringfleet_proto::wire::Versions;
use serde::Serialize;

use crate::app::App;
use crate::error::CtlResult;
use crate::out;

/// What `version` prints.
#[derive(Debug, Serialize)]
struct Version {
    version: &'static str,
    api_version: &'static str,
    control_format: u16,
    data_protocol: [u16; 2],
    coordinator_messages: u16,
    coordinator_records: u8,
    coordinator_snapshots: u16,
    device_layout: String,
    actor_types: usize,
}

/// Prints the versions of this build.
pub fn run(app: &App) -> CtlResult {
    let version = Version {
        version: env!("CARGO_PKG_VERSION"),
        api_version: ringfleet_proto::control::document::API_VERSION,
        control_format: ringfleet_proto::control::codec::VERSION,
        data_protocol: [Versions::ALL.oldest(), Versions::ALL.newest()],
        coordinator_messages: MESSAGE_VERSION,
        coordinator_records: RECORD_VERSION,
        coordinator_snapshots: snapshot::VERSION,
        device_layout: format!("{LAYOUT_HASH:#018x}"),
        actor_types: app.types.len(),
    };
    out::print(app.global.output, &version, |version| {
        out::properties(&[
            ("version", version.version.to_owned()),
            ("api version", version.api_version.to_owned()),
            ("control format", version.control_format.to_string()),
            ("data protocol", Versions::ALL.to_string()),
            ("coordinator messages", version.coordinator_messages.to_string()),
            ("coordinator records", version.coordinator_records.to_string()),
            ("coordinator snapshots", version.coordinator_snapshots.to_string()),
            ("device layout", version.device_layout.clone()),
            ("actor types", version.actor_types.to_string()),
        ])
    })
}
