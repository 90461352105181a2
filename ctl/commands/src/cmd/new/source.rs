//! Where a new crate gets its `ringfleet` dependency.

use std::path::{Path, PathBuf};

use serde_json::Value;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The folder of `ringfleet-sdk`.
    Path(PathBuf),
    /// The folder of the `ringfleet` crate, where there is no SDK beside it.
    WholeCrate(PathBuf),
    Git {
        url: String,
        revision: Option<String>,
    },
    Version(String),
}

impl Source {
    /// The value of `--from`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.contains("://") {
            let (url, revision) = text.split_once('#').map_or((text, None), |(url, revision)| (url, Some(revision)));
            return Ok(Self::Git { url: url.to_owned(), revision: revision.map(str::to_owned) });
        }
        if !Path::new(text).exists() && text.split('.').all(|part| part.parse::<u32>().is_ok()) {
            return Ok(Self::Version(text.to_owned()));
        }
        Self::folder(Path::new(text))
            .ok_or_else(|| format!("--from {text} is not a checkout of Ringfleet, a URL or a version"))
    }

    /// What `cargo install` recorded beside the `bin` folder, or else the checkout that this binary was built in.
    pub(crate) fn of_this_binary(built_from: &Path) -> Result<Self, String> {
        let installed = || {
            let executable = std::env::current_exe().ok()?;
            let record = std::fs::read(executable.parent()?.parent()?.join(".crates2.json")).ok()?;
            let record: Value = serde_json::from_slice(&record).ok()?;
            record["installs"].as_object()?.keys().find_map(|package| Self::installed(package))
        };
        installed()
            .or_else(|| Self::folder(built_from))
            .ok_or_else(|| "the source of this binary is not on this machine; name it with --from".to_owned())
    }

    /// Reads a package ID such as `ringfleet 0.1.0 (git+URL?branch=main#REVISION)`.
    fn installed(package: &str) -> Option<Self> {
        let (version, source) = package.strip_prefix("ringfleet ")?.strip_suffix(')')?.split_once(" (")?;
        match source.split_once('+')? {
            ("git", url) => {
                let (url, revision) = url.rsplit_once('#')?;
                Some(Self::Git { url: url.split('?').next()?.to_owned(), revision: Some(revision.to_owned()) })
            }
            ("registry" | "sparse", _) => Some(Self::Version(version.to_owned())),
            _ => None,
        }
    }

    /// A checkout, its `ctl` or `ctl/sdk` folder, or an unpacked package.
    fn folder(path: &Path) -> Option<Self> {
        let find = |name: &str, folders: &[&str]| {
            let is_the_crate = |folder: &PathBuf| {
                let manifest = std::fs::read_to_string(folder.join("Cargo.toml"));
                manifest.is_ok_and(|text| text.lines().any(|line| line == format!("name = \"{name}\"")))
            };
            folders.iter().map(|folder| path.join(folder)).find(is_the_crate)?.canonicalize().ok()
        };
        let sdk = find("ringfleet-sdk", &["", "sdk", "ctl/sdk"]).map(Self::Path);
        sdk.or_else(|| find("ringfleet", &["", "ctl"]).map(Self::WholeCrate))
    }

    /// The keys of the dependency's inline table.
    pub(crate) fn dependency(&self) -> String {
        match self {
            Self::WholeCrate(_) => format!("{}, default-features = false", self.place()),
            _ => format!("package = \"ringfleet-sdk\", {}, features = [\"node\"]", self.place()),
        }
    }

    /// The same for `ringfleet-actor`. An unpacked package does not contain it, and takes it from the registry.
    pub(crate) fn actor_dependency(&self) -> String {
        let (Self::Path(path) | Self::WholeCrate(path)) = self else { return self.place() };
        let folder = path.ancestors().take(3).map(|it| it.join("kernels/actor")).find(|it| it.is_dir());
        folder.map_or_else(|| Self::Version(env!("CARGO_PKG_VERSION").to_owned()), Self::Path).place()
    }

    fn place(&self) -> String {
        // A JSON string is also a TOML string.
        let quoted = |text: &str| Value::from(text).to_string();
        match self {
            Self::Path(path) | Self::WholeCrate(path) => format!("path = {}", quoted(&path.to_string_lossy())),
            Self::Git { url, revision: None } => format!("git = {}", quoted(url)),
            Self::Git { url, revision: Some(revision) } => format!("git = {}, rev = {}", quoted(url), quoted(revision)),
            Self::Version(version) => format!("version = {}", quoted(version)),
        }
    }

    /// Ringfleet's `Cargo.lock`, if this machine has it.
    pub(crate) fn lock_file(&self, built_from: &Path) -> Option<PathBuf> {
        let folder = if let Self::Path(path) | Self::WholeCrate(path) = self { path } else { built_from };
        ["Cargo.lock", "../Cargo.lock", "../../Cargo.lock"]
            .into_iter()
            .map(|name| folder.join(name))
            .find(|path| path.is_file())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys that say where the SDK is.
    fn place(source: Source) -> String {
        let keys = source.dependency();
        let rest = keys.strip_prefix("package = \"ringfleet-sdk\", ").unwrap();
        rest.strip_suffix(", features = [\"node\"]").unwrap().to_owned()
    }

    #[test]
    fn a_checkout_from_before_the_sdk_gives_the_whole_crate() {
        let checkout = tempfile::tempdir().unwrap();
        let ctl = checkout.path().canonicalize().unwrap().join("ctl");
        std::fs::create_dir(&ctl).unwrap();
        std::fs::write(ctl.join("Cargo.toml"), "[package]\nname = \"ringfleet\"\n").unwrap();
        let dependency = Source::parse(checkout.path().to_str().unwrap()).unwrap().dependency();
        assert_eq!(dependency, format!("path = \"{}\", default-features = false", ctl.display()));
    }

    #[test]
    fn a_source_is_a_checkout_a_url_or_a_version() {
        let dependency = |text: &str| Source::parse(text).map(place);
        let ctl = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().display();
        assert_eq!(dependency(&format!("{ctl}/..")), Ok(format!("path = \"{ctl}/sdk\"")));
        assert_eq!(dependency("file:///a\"b#v1").unwrap(), r#"git = "file:///a\"b", rev = "v1""#);
        assert_eq!(dependency("0.1").unwrap(), r#"version = "0.1""#);
        assert!(dependency("/no/such/folder").unwrap_err().contains("is not a checkout"));
    }

    #[test]
    fn an_installed_binary_passes_on_the_source_that_it_came_from() {
        let dependency = |package| Source::installed(package).map(place);
        let git = dependency("ringfleet 0.1.0 (git+file:///src/ringfleet?branch=main#0123abc)");
        assert_eq!(git.unwrap(), r#"git = "file:///src/ringfleet", rev = "0123abc""#);
        let registry = dependency("ringfleet 0.2.1 (registry+https://example.com/index)");
        assert_eq!(registry.unwrap(), r#"version = "0.2.1""#);
        assert_eq!(dependency("ringfleet-operator 0.1.0 (git+file:///src#0123abc)"), None);
    }
}
