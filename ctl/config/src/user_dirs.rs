//! Ringfleet's folders under the XDG base directories.

use std::env::var_os;
use std::path::PathBuf;

use etcetera::base_strategy::{BaseStrategy, Xdg};

pub fn config() -> Option<PathBuf> {
    folder("XDG_CONFIG_HOME", |xdg| Some(xdg.config_dir()))
}

pub fn data() -> Option<PathBuf> {
    folder("XDG_DATA_HOME", |xdg| Some(xdg.data_dir()))
}

pub fn state() -> Option<PathBuf> {
    folder("XDG_STATE_HOME", Xdg::state_dir)
}

pub fn cache() -> Option<PathBuf> {
    folder("XDG_CACHE_HOME", |xdg| Some(xdg.cache_dir()))
}

fn folder(variable: &str, pick: fn(&Xdg) -> Option<PathBuf>) -> Option<PathBuf> {
    let base = match var_os("HOME") {
        Some(_) => pick(&Xdg::new().ok()?),
        // Without HOME, etcetera needs a passwd entry. A service account may have none, or one whose home does not exist.
        None => var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute()),
    };
    Some(base?.join("ringfleet"))
}
