//! The one dependency of a Ringfleet application: [`prelude`] to write actors, [`testing`] to test them, and [`connect()`] to
//! reach a cluster. It has no samples and no benchmarks. `ringfleet new NAME` creates a crate that uses it.
//!
//! Depend on it under the name `ringfleet`, which the manual uses. The `ringfleet` crate has the same items at the same paths.
//!
//! ```toml
//! ringfleet = { package = "ringfleet-sdk", version = "0.3", features = ["node"] }
//! ```
//!
//! Without features it is a client, and compiles no coordinator and no device.
//!
//! | Feature | What it adds |
//! |---|---|
//! | `node` | `run`: the node, the coordinator and the command line. Each feature below but `parquet` turns it on |
//! | `parquet` | Parquet files in [`tables`], `load`, `export`, `table put` and the Parquet sink |
//! | `s3` | Checkpoints and journals in S3 |
//! | `top` | The `top` command |
//! | `webhook` | The webhook sink of `connector` |
//! | `otlp` | `trace export` |
//! | `grpc` | gRPC and Arrow Flight in `gateway` |
//! | `kafka` | The Kafka source and sink. It builds librdkafka, and needs `make` and OpenSSL's headers |

#![warn(unreachable_pub)]

pub use ringfleet_actor as actor;
pub use ringfleet_actor::{TypeDescriptor, prelude, testing, types};
pub use ringfleet_client as client;
pub use ringfleet_config::connect::{ConnectOptions, Connection, connect};
pub use ringfleet_config::{config, error};
pub use ringfleet_env::Env;
pub use ringfleet_link::Identity;

/// The whole `main` of a build with these actor types. Parses the command line, runs the command, and returns its exit code.
///
/// Do not call it inside an async runtime.
#[cfg(feature = "node")]
pub fn run(types: Vec<&'static TypeDescriptor>) -> std::process::ExitCode {
    ringfleet_cli::run(types, env!("CARGO_MANIFEST_DIR").as_ref())
}

/// Runs a future on a new Tokio runtime, for a client whose only dependency is this crate.
///
/// # Panics
/// Inside another async runtime, or if the system refuses the runtime's threads.
pub fn block_on<F: Future>(future: F) -> F::Output {
    Env::run_tokio(2, |_| future).unwrap_or_else(|error| panic!("starting the Tokio runtime: {error}"))
}

/// Shared tables and models: what the client takes and returns, and their import from files.
pub mod tables {
    pub use ringfleet_client::tables::{
        ModelFeature, NewTable, SwitchInfo, SwitchPhase, TableError, TableInfo, TableSchema, TableShape, TableVersion,
    };
    pub use ringfleet_tables::{
        Activation, Error as ImportError, ImportOptions, Imported, ImportedModel, ModelCheck, ModelOptions, Precision,
        Rounds, import_bytes, import_file, import_model,
    };

    /// As [`import_model`], with the names, categories and outputs that a handler's `Model` or `MultiModel` declares.
    ///
    /// # Errors
    /// As there, or the model needs a feature that the handler lacks.
    pub fn import_for(
        model: impl ringfleet_actor::AnyTable,
        bytes: &[u8],
        options: &ModelOptions,
    ) -> Result<ImportedModel, ImportError> {
        let table = model.descriptor();
        let shape = TableShape::Model { features: table.features().unwrap_or(0) as u32 };
        let schema = TableSchema::new(table.name().to_owned(), table.layout_hash(), shape);
        ringfleet_tables::import_declared(bytes, &schema.declaring(table.named_features(), table.outputs()), options)
    }
}
