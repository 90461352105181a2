//! The store of a node, from `--store` or by default.

use ringfleet_env::Env;
use ringfleet_node::StoreOptions;
use ringfleet_store::{Location, Store};

use crate::error::{CtlError, CtlResult};

/// The environment variable that stands for `node --store`.
pub const VARIABLE: &str = "RINGFLEET_STORE";
/// The setting for a node that runs no durable set.
const NONE: &str = "none";

/// A store as the user wrote it. A folder is made absolute, since other processes are told of it.
pub fn location(text: &str) -> Result<Location, String> {
    match text.parse().map_err(|error: ringfleet_store::StoreError| error.to_string())? {
        Location::Folder(path) => std::path::absolute(path).map(Location::Folder).map_err(|error| error.to_string()),
        other => Ok(other),
    }
}

/// The store that `setting` names. Without a setting it is a folder of the user's, and a node that cannot use that runs without a store.
pub async fn choose(env: &Env, setting: Option<&str>, cluster: &str) -> CtlResult<Option<StoreOptions>> {
    let options = |location: &Location| {
        location.backend().map(|backend| StoreOptions { backend, location: location.to_string() })
    };
    match setting {
        Some(NONE) => Ok(None),
        Some(text) => {
            let chosen = location(text).and_then(|location| options(&location).map_err(|error| error.to_string()));
            chosen.map(Some).map_err(|cause| CtlError::usage("reading the settings", format!("--store: {cause}")))
        }
        None => {
            let Some(data) = crate::user_dirs::data() else { return Ok(None) };
            let opened = async {
                let options = options(&Location::Folder(data.join("stores").join(cluster)))?;
                // A wrong key stops the node when it opens the store, and is no reason to run without one.
                if options.backend.key_file().is_none() {
                    Store::prepare(env, options.backend.clone()).await?;
                }
                Ok::<_, ringfleet_store::StoreError>(options)
            };
            let warn = |error: &_| tracing::warn!(target: "ringfleet::node_store", %error, "no store, so this node runs no durable set; set --store");
            Ok(opened.await.inspect_err(warn).ok())
        }
    }
}
