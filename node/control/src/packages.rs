//! Uploaded actor types between operators, nodes and the coordinator. See `docs/internals/packages.md`.
//!
//! The coordinator keeps packages in its state, and never looks into one. A switch is numbered by the log record that began it, its
//! *ticket*, by which nodes and devices name the version.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::access::Verb;
use super::document::{ActorSet, TENANT_DEFAULT};
use super::failure::{Refusal, RefusalCode};
use super::history::{Applied, Histories, History, TypeHistory, UpgradeIs};
use super::layouts::{Inheritance, MessageLayout, Recipient};
use super::placement::PlacementPolicy;
use super::report::TypeReport;
use super::tables::{TableSchema, hex_digest};
use super::tenants::tenant_of;

/// The largest package.
pub const PACKAGE_BYTES_MAX: usize = 512 << 10;
/// The most uploaded types in a cluster.
pub const UPLOADED_TYPES_MAX: usize = 64;
/// The versions of a type that are kept for a rollback.
pub const VERSIONS_KEPT: usize = 8;
/// The most bytes of all kept versions of all types.
pub const PACKAGES_BYTES_MAX: usize = 64 << 20;

/// The sets and tenants that a refusal for lack of consent names.
const NAMED_MAX: usize = 20;

/// A set's definition as it travels.
pub type SetParts = (ActorSet, PlacementPolicy);

/// The bytes of a package. Clones share them.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct PackageBytes(pub Arc<[u8]>);

impl PackageBytes {
    /// Their SHA-256, in hexadecimal.
    #[must_use]
    pub fn digest(&self) -> String {
        hex_digest(ring::digest::digest(&ring::digest::SHA256, &self.0).as_ref())
    }
}

impl fmt::Debug for PackageBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for PackageBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for PackageBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(Self::default())
    }
}

impl<'de> Visitor<'de> for PackageBytes {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self, E> {
        Ok(Self(bytes.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        std::iter::from_fn(|| items.next_element::<u8>().transpose()).collect::<Result<_, _>>().map(Self)
    }
}

wire! {
    /// What an operator says about a change of version.
    #[derive(Default)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct ChangeOptions {
        /// Fields of the state, each old name before its new one.
        pub renames: Vec<(String, String)>,
        /// Whether the values of fields may be lost.
        pub allow_drop: bool,
        /// Holds the clients of the type's recovery groups across the switch, so that no message can replay under another version.
        pub exact: bool,
        /// Nodes only verify and compile it. Nothing changes.
        pub dry_run: bool,
        /// For a dry run: as if the type had no sets.
        pub ignore_sets: bool,
        /// What an `Upgrade` is that differs from an applied one, but reads and sets the same fields. Without it, that is refused.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub upgrade: Option<UpgradeIs>,
        /// Whether a version from before an `Upgrade` may run on the values that this has converted.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub cross_upgrade: bool,
        /// The history of a package from a checkpoint.
        #[doc(hidden)]
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub history: Option<Box<History>>,
        /// Replaces the type's sets by empty ones with the same settings and grants, so that any change is possible.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub recreate: bool,
        /// The tenants beside `default` whose sets may be changed; `*` stands for all.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub allow_tenants: Vec<String>,
        /// Further layouts that its messages have had: those in a checkpoint that is about to be restored.
        #[doc(hidden)]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub layouts: Vec<MessageLayout>,
        /// Whether timers and messages under way may become dead letters, because the new version does not read them.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub drop_messages: bool,
        /// Whether new sets may have other fields under a message's name and size, which a program with the old ones would misread.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub allow_misread: bool,
        /// Whether the package has [`TableSchema::defaults`], which older nodes and coordinators would lose. The client sets it.
        #[doc(hidden)]
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub has_row_defaults: bool,
    }
}

wire! {
    /// One version of an uploaded type.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct TypeVersion {
        /// Its number, from 1.
        pub version: u32,
        /// The SHA-256 of its package, in hexadecimal.
        pub digest: String,
        /// The size of that.
        pub bytes: u64,
        /// What the operator said about it.
        pub note: String,
        /// Unix time at which it was put.
        pub time_ms: u64,
    }
}

wire! {
    /// How far a switch to another version has come.
    #[derive(Copy, PartialOrd, Ord)]
    #[serde(rename_all = "snake_case")]
    #[non_exhaustive]
    pub enum TypePhase {
        /// Every node verifies and compiles it.
        Loading,
        /// Durable sets take a checkpoint.
        CheckpointBefore,
        /// The sets are paused, and nodes convert copies of their states. Until its end the switch can fail without a trace.
        Converting,
        /// Workers change over.
        Switching,
        /// Durable sets take another checkpoint.
        CheckpointAfter,
    }
}

wire! {
    /// A switch in progress.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct TypeSwitch {
        /// The version that it leads to.
        pub version: u32,
        /// Its number.
        pub ticket: u64,
        /// How far it has come.
        pub phase: Option<TypePhase>,
        /// What it is waiting for.
        pub waiting_for: Vec<String>,
    }
}

wire! {
    /// An uploaded type as operators see it.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct UploadedType {
        /// Its name.
        pub name: String,
        /// The only tenant that may use it, if it is not for all.
        pub tenant: Option<String>,
        /// The version that runs; 0 before the first.
        pub version: u32,
        /// The retained versions, oldest first.
        pub versions: Vec<TypeVersion>,
        /// The names of its sets.
        pub sets: Vec<String>,
        /// The switch in progress.
        pub switch: Option<TypeSwitch>,
        /// The ticket of the last switch that has finished, and its version.
        pub finished: (u64, u32),
        /// The ticket of the last switch that has failed, and why.
        pub refused: Option<(u64, String)>,
        /// Which nodes cannot load the current version, and why. They get no shards of its sets.
        pub problems: Vec<String>,
        /// Whether the cluster records what its states have been through, which needs rules 5 on every node.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub has_history: bool,
        /// With that, the version that a rollback returns to.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub previous: Option<u32>,
        /// The upgrades that each of its sets has been through, if any, by the set's name.
        #[doc(hidden)]
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub upgrades: Vec<(String, Vec<Applied>)>,
    }
}

wire! {
    /// What an operator asks about uploaded types.
    #[allow(missing_docs, reason = "each variant describes its fields")]
    pub enum PackageVerb {
        /// All types, or only the one with this name.
        List { name: Option<String> },
        /// The package of a retained version.
        Fetch { name: String, version: u32 },
        /// Switches to a new version, of which the coordinator sets the number, the digest and the size. Without `tenant`, a new type is
        /// for all, and a known one stays as it is.
        Put { name: String, tenant: Option<String>, version: TypeVersion, package: PackageBytes, options: ChangeOptions },
        /// Switches to a retained version; absent: the one that ran before the current.
        Rollback { name: String, version: Option<u32>, options: ChangeOptions },
        /// Deletes a type that has no sets, with all its versions.
        Delete { name: String },
        /// What the states of a type that `has_history` have been through.
        History { name: String },
        /// A `Put` or a `Rollback` with the check of consent. It applies `set` as the version becomes current, and then recreates no other.
        Deploy { change: Box<PackageVerb>, set: Option<Box<SetParts>> },
        /// Ends the switch with this ticket, if it still waits for the checkpoints before it.
        Cancel { name: String, ticket: u64 },
    }
}

impl PackageVerb {
    /// The verb whose roles may ask this. Only administrators may ask more than the list.
    #[must_use]
    pub const fn verb(&self) -> Verb {
        match self {
            Self::List { .. } => Verb::Types,
            Self::Delete { .. } => Verb::Delete,
            _ => Verb::Apply,
        }
    }

    /// The type's name and the options of a `Put` or a `Rollback`.
    #[must_use]
    pub fn switch(&self) -> Option<(&str, &ChangeOptions)> {
        match self {
            Self::Put { name, options, .. } | Self::Rollback { name, options, .. } => Some((name, options)),
            _ => None,
        }
    }

    /// The options of a `Put` or a `Rollback`.
    pub fn options_mut(&mut self) -> Option<&mut ChangeOptions> {
        match self {
            Self::Put { options, .. } | Self::Rollback { options, .. } => Some(options),
            _ => None,
        }
    }

    /// Whether coordinators before rules 5 would not understand it, or skip a part of it.
    #[must_use]
    pub fn is_of_v5(&self) -> bool {
        matches!(self, Self::Deploy { .. } | Self::Cancel { .. })
            || self.switch().is_some_and(|(_, options)| options.recreate || !options.allow_tenants.is_empty())
            || self.switch().is_some_and(|(_, options)| options.has_row_defaults)
            || self.switch().is_some_and(|(_, it)| !it.layouts.is_empty() || it.drop_messages || it.allow_misread)
    }

    /// Checks that a `Put` or a `Rollback` may change the sets with these full names. A put for one tenant may change that tenant's.
    ///
    /// # Errors
    /// It names the sets and the tenants that lack the operator's consent.
    pub fn check_consent<'a>(&self, sets: impl Iterator<Item = &'a str>) -> Result<(), Refusal> {
        let own = if let Self::Put { tenant, .. } = self { tenant.as_deref() } else { None };
        let named = self.switch().into_iter().flat_map(|(_, options)| &options.allow_tenants).map(String::as_str);
        let allowed = BTreeSet::from_iter(named.chain(own).chain([TENANT_DEFAULT]));
        let foreign = BTreeSet::from_iter(sets.filter(|set| !allowed.contains(tenant_of(set))));
        if foreign.is_empty() || allowed.contains("*") {
            return Ok(());
        }
        let tenants = BTreeSet::from_iter(foreign.iter().map(|set| tenant_of(set)));
        let more = if foreign.len() > NAMED_MAX { " and more" } else { "" };
        let message = format!(
            "it would change sets of other tenants ({}{more}); confirm with --allow-tenants {}",
            Vec::from_iter(foreign.into_iter().take(NAMED_MAX)).join(", "),
            Vec::from_iter(tenants.into_iter().take(NAMED_MAX)).join(","),
        );
        Err(Refusal::new(RefusalCode::BadRequest, message))
    }
}

wire! {
    /// The answer to a [`PackageVerb`].
    pub enum PackageAnswer {
        /// To `List`.
        Types(Vec<UploadedType>),
        /// To `Fetch`.
        Package(PackageBytes),
        /// To any other: the ticket of the switch, or the log index of the deletion.
        Accepted(u64),
        /// To `History`. `None` while a node does not follow histories, except during a switch.
        History(Option<Box<TypeHistory>>),
    }
}

wire! {
    /// How actors come to a version.
    #[derive(Default)]
    pub struct Succession {
        /// The digest of the version before it.
        pub from: String,
        /// What the operator has said.
        pub options: ChangeOptions,
        /// Whether it is a rollback.
        pub is_rollback: bool,
        /// The sets whose checkpoint could not be converted. They are not paused, and their recovery begins again.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub stuck: Vec<u16>,
    }
}

wire! {
    /// A version that every node must hold.
    pub struct HeldPackage {
        /// The ticket of the switch to it.
        pub ticket: u64,
        /// The type's name.
        pub name: String,
        /// The version's number.
        pub version: u32,
        /// That of its package.
        pub digest: String,
        /// Absent if the type had no sets.
        pub succession: Option<Succession>,
        /// Whether it runs. Otherwise it is only loaded.
        pub is_current: bool,
        /// From the view with this index on, the type's sets are to be paused and converted.
        pub converts_since: Option<u64>,
        /// Whether nodes ask for the type's history before they convert to it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub has_history: bool,
        /// The layouts that its messages have had. Absent while a node or coordinator has no adapters, so that none may change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub inheritance: Option<Inheritance>,
    }
}

wire! {
    /// What a node needs to know of uploaded types.
    #[derive(Default)]
    pub struct PackageViews {
        /// The record that changed it last.
        pub version: u64,
        /// The versions to hold.
        pub held: Vec<HeldPackage>,
    }
}

wire! {
    /// What a node has found in a package.
    pub struct Description {
        /// The type.
        pub report: TypeReport,
        /// The tables that it reads.
        pub tables: Vec<TableSchema>,
        /// Whether its handlers draw random numbers.
        pub draws: bool,
        /// Whether the change to it pauses the type's sets.
        pub pauses: bool,
        /// What the versions and sets have been through once it is current.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub histories: Option<Box<Histories>>,
        /// The kinds that it sends, each with its recipients. Absent without a [`HeldPackage::inheritance`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub sends: Option<Vec<(u16, Recipient)>>,
    }
}

wire! {
    /// How far one node has come with a version.
    #[derive(PartialOrd, Ord)]
    pub enum Progress {
        /// It cannot load it, or cannot convert its actors. Loading may still succeed later.
        Failed(String),
        /// All its devices have the code.
        Loaded,
        /// It has the converted states of all its actors.
        Converted,
        /// All its actors run the version.
        Bound,
    }
}

wire! {
    /// What a node reports about one ticket. Reports may be repeated and reordered.
    pub struct PackageReport {
        /// Which.
        pub ticket: u64,
        /// How far it has come.
        pub progress: Progress,
        /// With `Loaded`, while the version is not current.
        pub description: Option<Description>,
    }
}

wire! {
    /// The version of a type that a checkpoint was taken under.
    pub struct StoredPackage {
        /// The type's name.
        pub name: String,
        /// The only tenant that may use it.
        pub tenant: Option<String>,
        /// The version.
        pub version: TypeVersion,
        /// Its package.
        pub package: PackageBytes,
        /// What lies behind it. Absent if it was put before cluster rules 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub history: Option<History>,
        /// The sets that have been through other upgrades than it expects, by their ids in the checkpoint.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub sets: Vec<(u16, Vec<Applied>)>,
    }
}

impl StoredPackage {
    /// What a set has been through, unless that is what the version expects.
    #[must_use]
    pub fn upgrades_of(&self, set: u16) -> Option<&[Applied]> {
        self.sets.iter().find(|(id, _)| *id == set).map(|(_, upgrades)| upgrades.as_slice())
    }
}
