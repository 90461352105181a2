//! Shared tables between operators, nodes and the coordinator. See `docs/internals/packages.md`.
//!
//! Uploads and switches are numbered by the log record that began them. The number of a switch is its *ticket*: nodes and devices name a
//! loaded table by it, so a report about an earlier load of the same version is never mistaken for the current one.

use std::collections::BTreeMap;
use std::fmt;

use super::access::Verb;
use super::shape::TypedField;

/// The most tables in a cluster.
pub const TABLES_MAX: usize = 256;
/// The most bytes of one version.
pub const TABLE_BYTES_MAX: u64 = 32 << 30;
/// The newest versions of a table that are kept for a rollback. Older ones stay while a retained checkpoint pins them.
pub const VERSIONS_KEPT: usize = 8;
/// The size of the objects that a version is stored in, but for the last.
pub const CHUNK_BYTES: u64 = 4 << 20;
/// The longest note of a version.
pub const NOTE_BYTES_MAX: usize = 200;
/// The most bytes of the names of features and categories that all types of a node declare. A node with more cannot join.
pub const FEATURE_BYTES_MAX: usize = 128 << 10;

/// Why a package with [`TableSchema::defaults`] is refused beside older processes.
#[doc(hidden)]
pub const DEFAULTS_NEED_UPGRADE: &str = "the record of a shared table declares defaults, which need cluster rules 5; upgrade every coordinator and node, or remove them";

/// A digest as [`TableVersion::digest`] has it.
#[must_use]
pub fn hex_digest(digest: &[u8]) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

wire! {
    /// What a table holds.
    #[serde(rename_all = "lowercase")]
    #[non_exhaustive]
    pub enum TableShape {
        /// Rows of a fixed size.
        Rows {
            /// The size of a row, including padding, which is zero.
            row_bytes: u32,
            /// Its fields, with nested structs as they are. A row that is not a struct has one field, `value`.
            fields: Vec<TypedField>,
        },
        /// A model.
        Model {
            /// How many features it scores.
            features: u32,
        },
    }
}

impl fmt::Display for TableShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Model { features } => write!(f, "model of {features} features"),
            Self::Rows { fields, .. } => {
                let fields: Vec<_> = fields.iter().map(|field| format!("{}: {}", field.name, field.shape)).collect();
                write!(f, "{{ {} }}", fields.join(", "))
            }
        }
    }
}

wire! {
    /// A table as an actor type declares it.
    #[non_exhaustive]
    pub struct TableSchema {
        /// The table's name.
        pub name: String,
        /// Equal for declarations that can read the same bytes.
        pub layout_hash: u64,
        /// What it holds.
        pub shape: TableShape,
        /// The features of a model, if the handler names them. Coordinators keep this and `outputs` from rules 4 on.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub features: Vec<ModelFeature>,
        /// The outputs of a model that has several.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub outputs: Option<u32>,
        /// The defaults that a Python record declares for its columns and the members inside them, by path. Only from rules 5 on.
        /// One has no bytes if actor types disagree on it.
        #[doc(hidden)]
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub defaults: BTreeMap<String, Vec<u8>>,
    }
}

wire! {
    /// A feature that a handler names.
    #[non_exhaustive]
    pub struct ModelFeature {
        /// Its name.
        pub name: String,
        /// The categories whose positions the handler passes. Empty if it passes a category's value, and `None` for a number or a code.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub categories: Option<Vec<String>>,
    }
}

impl TableSchema {
    /// For nodes and tests.
    #[doc(hidden)]
    #[must_use]
    pub fn new(name: String, layout_hash: u64, shape: TableShape) -> Self {
        Self { name, layout_hash, shape, features: Vec::new(), outputs: None, defaults: BTreeMap::new() }
    }

    /// Adds what a handler declares about a model.
    #[doc(hidden)]
    #[must_use]
    pub fn declaring<'a>(
        self,
        features: impl Iterator<Item = (&'a str, Option<&'a [&'a str]>)>,
        outputs: usize,
    ) -> Self {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let features = features
            .map(|(name, categories)| ModelFeature { name: name.to_owned(), categories: categories.map(owned) });
        Self { features: features.collect(), outputs: (outputs > 1).then_some(outputs as u32), ..self }
    }

    /// What the names of its features and categories count against [`FEATURE_BYTES_MAX`].
    #[doc(hidden)]
    #[must_use]
    pub fn feature_bytes(&self) -> usize {
        let texts = self.features.iter().flat_map(|it| it.categories.iter().flatten().chain([&it.name]));
        texts.map(|text| text.len() + 1).sum()
    }

    /// The size of a row. That of a model is a word.
    #[must_use]
    pub fn row_bytes(&self) -> u64 {
        match self.shape {
            TableShape::Rows { row_bytes, .. } => row_bytes.into(),
            TableShape::Model { .. } => 4,
        }
    }
}

wire! {
    /// The tables that one actor type of a node reads.
    pub struct TypeTables {
        /// The type's name.
        pub actor_type: String,
        /// Its tables.
        pub tables: Vec<TableSchema>,
    }
}

wire! {
    /// One version of a table.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct TableVersion {
        /// Its number, from 1.
        pub version: u32,
        /// The SHA-256 of its bytes, in hexadecimal.
        pub digest: String,
        /// Its size.
        pub bytes: u64,
        /// The layout that it was written for.
        pub layout_hash: u64,
        /// What the operator said about it, such as the name of its file.
        pub note: String,
        /// Unix time at which it was put, by the operator's clock.
        pub time_ms: u64,
        /// The identity of the store that holds it.
        pub store: String,
        /// Its folder below `tables/` there: the digest, a slash, and a random name for the upload.
        pub folder: String,
    }
}

impl TableVersion {
    /// Checks what an operator announces. The folder becomes part of a path.
    ///
    /// # Errors
    /// What is wrong.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), &'static str> {
        let is_hex =
            |text: &str, len| text.len() == len && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let is_folder = |(digest, upload): (&str, &str)| digest == self.digest && is_hex(upload, 16);
        if !is_hex(&self.digest, 64) || !self.folder.split_once('/').is_some_and(is_folder) || !self.store.is_empty() {
            return Err("the digest or folder of the table's version is invalid");
        }
        if self.note.len() > NOTE_BYTES_MAX || self.note.contains(char::is_control) {
            return Err("the note of a table's version has at most 200 bytes, and no control characters");
        }
        Ok(())
    }

    /// How many objects hold it.
    #[must_use]
    pub fn chunks(&self) -> u64 {
        self.bytes.div_ceil(CHUNK_BYTES)
    }

    /// The size of one of them.
    #[must_use]
    pub fn chunk_bytes(&self, chunk: u64) -> u64 {
        self.bytes.saturating_sub(chunk.saturating_mul(CHUNK_BYTES)).min(CHUNK_BYTES)
    }
}

wire! {
    /// A version of a table as a checkpoint records it.
    pub struct StoredTable {
        /// The table's name.
        pub name: String,
        /// The version.
        pub version: TableVersion,
    }
}

wire! {
    /// How far a switch to another version has come.
    #[derive(Copy, PartialOrd, Ord)]
    #[serde(rename_all = "snake_case")]
    #[non_exhaustive]
    pub enum SwitchPhase {
        /// Nodes load the version. Handlers still see the old one.
        Loading,
        /// Durable readers take a checkpoint. Handlers still see the old one.
        CheckpointBefore,
        /// Workers change over, each between two batches.
        Switching,
        /// Durable readers take another checkpoint.
        CheckpointAfter,
    }
}

wire! {
    /// A switch in progress.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct SwitchInfo {
        /// The version that it leads to.
        pub version: u32,
        /// Its number.
        pub ticket: u64,
        /// How far it has come.
        pub phase: Option<SwitchPhase>,
        /// What it is waiting for.
        pub waiting_for: Vec<String>,
    }
}

wire! {
    /// A table as operators see it.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct TableInfo {
        /// Its name.
        pub name: String,
        /// What a new version must hold; absent if no live node declares the table.
        pub schema: Option<TableSchema>,
        /// The version that handlers see; 0 before the first.
        pub version: u32,
        /// The retained versions, oldest first.
        pub versions: Vec<TableVersion>,
        /// Those of them that retained checkpoints pin.
        pub pinned: Vec<u32>,
        /// The names of the sets that read it.
        pub sets: Vec<String>,
        /// The switch in progress.
        pub switch: Option<SwitchInfo>,
        /// The ticket of the last switch that has finished; 0: none.
        pub finished: u64,
        /// The ticket of the last switch that a node has refused, and why.
        pub refused: Option<(u64, String)>,
        /// Which nodes cannot load the current version, and why. They get no shards of its readers.
        pub problems: Vec<String>,
    }
}

wire! {
    /// What an operator asks about tables.
    #[allow(missing_docs, reason = "each variant describes its fields")]
    pub enum TableVerb {
        /// All tables that exist or that a live node declares, or only the one with this name.
        List { name: Option<String> },
        /// Announces the upload of a version, and abandons an unfinished one of this table. The version's `store` is empty.
        /// Its number is 0, or that of a version in a checkpoint, which it keeps if that is free.
        Begin { name: String, version: TableVersion },
        /// The upload is complete in this store: switch to it.
        Publish { name: String, upload: u64, store: String },
        /// Switch to a retained version; absent: the one before the current.
        Rollback { name: String, version: Option<u32> },
        /// Delete a table that no set reads, with all its versions.
        Delete { name: String },
    }
}

impl TableVerb {
    /// The verb whose roles may ask this.
    #[must_use]
    pub const fn verb(&self) -> Verb {
        match self {
            Self::List { .. } => Verb::Types,
            Self::Delete { .. } => Verb::Delete,
            _ => Verb::Apply,
        }
    }
}

wire! {
    /// The answer to a [`TableVerb`].
    pub enum TableAnswer {
        /// To `List`.
        Tables(Vec<TableInfo>),
        /// To any other: the number of the upload, the ticket of the switch, or the log index of the deletion.
        Accepted(u64),
    }
}

wire! {
    /// A version that a node must hold for a set.
    pub struct HeldTable {
        /// The ticket of the switch to it.
        pub ticket: u64,
        /// The table's name.
        pub name: String,
        /// The version.
        pub version: TableVersion,
        /// The sets that read the table.
        pub sets: Vec<u16>,
        /// Whether handlers see it. Otherwise it is only loaded.
        pub is_current: bool,
    }
}

wire! {
    /// What a node needs to know of tables. It reads this after each view that has a set with tables, and a change of `held`
    /// advances the placement index.
    #[derive(Default)]
    pub struct TableView {
        /// The versions to hold, by ticket.
        pub held: Vec<HeldTable>,
        /// The number of each unfinished upload, and its version.
        pub uploads: Vec<(u64, TableVersion)>,
        /// Folders that nothing refers to any more, each after the identity of its store; that is empty if it is not known.
        pub garbage: Vec<(String, String)>,
        /// The tenant of each upload that is not of `default`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub upload_tenants: Vec<(u64, String)>,
    }
}

wire! {
    /// What a node reports about tables. Each entry stays true, so reports may be repeated and reordered.
    #[derive(Default)]
    pub struct TableReport {
        /// Tickets that its devices hold, each after a set that needs it. The node keeps them as long as that set does.
        pub loaded: Vec<(u16, u64)>,
        /// Those that all workers give to that set's handlers.
        pub bound: Vec<(u16, u64)>,
        /// Tickets that it cannot load, and why. It may still succeed later.
        pub failed: Vec<(u64, String)>,
        /// Folders of [`TableView::garbage`] that it has deleted.
        pub collected: Vec<String>,
    }
}

/// What an operator asks of a node, as a call on the ALPN `ringfleet-control`: a kind, two little-endian numbers, and the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadCall {
    /// Only names the store.
    Probe,
    /// Stores the data.
    Chunk {
        /// The number of the upload.
        upload: u64,
        /// Which of its objects.
        chunk: u64,
    },
    /// Deletes [`TableView::garbage`].
    Collect,
}

impl UploadCall {
    /// The request.
    #[must_use]
    pub fn encode(self, data: &[u8]) -> Vec<u8> {
        let (kind, upload, chunk) = match self {
            Self::Probe => (b'P', 0, 0),
            Self::Chunk { upload, chunk } => (b'C', upload, chunk),
            Self::Collect => (b'G', 0, 0),
        };
        [&[b'R', b'F', b'T', kind][..], &upload.to_le_bytes(), &chunk.to_le_bytes(), data].concat()
    }

    /// The call and its data; `None` if it is none.
    #[must_use]
    pub fn decode(request: &[u8]) -> Option<(Self, &[u8])> {
        let (kind, rest) = request.strip_prefix(b"RFT")?.split_first()?;
        let (upload, rest) = rest.split_first_chunk()?;
        let (chunk, data) = rest.split_first_chunk()?;
        let call = match (kind, u64::from_le_bytes(*upload), u64::from_le_bytes(*chunk)) {
            (b'P', 0, 0) => Self::Probe,
            (b'C', upload, chunk) => Self::Chunk { upload, chunk },
            (b'G', 0, 0) => Self::Collect,
            _ => return None,
        };
        Some((call, data))
    }
}

/// A node's reply to an [`UploadCall`]: `+` and the identity of its store, or `-` and why it has failed.
#[must_use]
pub fn encode_upload_reply(reply: Result<&str, &String>) -> Vec<u8> {
    reply.map_or_else(|error| format!("-{error}"), |store| format!("+{store}")).into_bytes()
}

/// The inverse of [`encode_upload_reply`].
///
/// # Errors
/// The node's reason, without control characters.
pub fn decode_upload_reply(reply: &[u8]) -> Result<String, String> {
    let text = String::from_utf8_lossy(reply.get(1..).unwrap_or_default()).replace(char::is_control, " ");
    if reply.starts_with(b"+") { Ok(text) } else { Err(text) }
}
