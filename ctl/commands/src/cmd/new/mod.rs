//! `ringfleet new NAME`: a crate with an actor, its manifest, a unit test and a client.

#[cfg(test)]
mod build_tests;
mod source;
mod templates;

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use self::source::Source;
use self::templates::Template;
use crate::error::{CtlError, CtlResult};
use crate::out;

/// Rust's keywords, its built-in crates, and the folders that Cargo keeps beside a binary.
const RESERVED: &str = "abstract alloc as async await become box break build const continue core crate deps do dyn else \
    enum examples extern false final fn for gen if impl in incremental let loop macro match mod move mut override priv \
    proc_macro pub ref return ringfleet self static std struct super test trait true try type typeof unsafe unsized use \
    virtual where while yield";

/// The workspace's release profile, without the packages that a new crate lacks. A test keeps the two equal.
const PROFILE: &str = include_str!("template/profile.toml.in");

/// Arguments of `new`.
#[derive(Debug, Args)]
pub struct NewArgs {
    /// Folder to create. Its last component names the crate and the binary.
    pub name: PathBuf,
    /// Where the crate gets Ringfleet: a checkout, a git URL with an optional `#REVISION`, or a version in your registry
    /// [default: where this binary came from].
    #[arg(long, value_name = "SOURCE")]
    pub from: Option<String>,
    /// What the crate starts as.
    #[arg(long, value_name = "KIND", value_enum, default_value_t)]
    template: Template,
}

/// Writes the crate. It never overwrites a file.
///
/// `built_from` is the folder that Ringfleet was compiled from. It need not exist on this machine.
pub fn run(args: &NewArgs, built_from: &Path) -> CtlResult {
    let folder = &args.name;
    let attempt = format!("creating {}", folder.display());
    let name = crate_name(folder).map_err(|cause| CtlError::usage(&attempt, cause))?;
    let source = args.from.as_deref().map_or_else(|| Source::of_this_binary(built_from), Source::parse);
    let source = source.map_err(|cause| CtlError::usage(&attempt, cause))?;
    if folder.symlink_metadata().is_ok() && !folder.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
        return Err(CtlError::usage(attempt, "it already exists and is not an empty folder"));
    }
    write(folder, name, args.template, &source, built_from).map_err(|error| CtlError::failed(attempt, error))?;
    out::say(format_args!("created the crate {name} in {}; its README.md has the next steps", folder.display()));
    Ok(())
}

fn crate_name(folder: &Path) -> Result<&str, String> {
    let name = folder.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_';
    if !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.chars().all(allowed) || name.len() > 64 {
        return Err("a crate name has up to 64 lower-case letters, digits, `-` or `_`, and starts with a letter".into());
    }
    if RESERVED.split(' ').any(|word| word == name.replace('-', "_")) {
        return Err(format!("`{name}` is reserved; choose another name"));
    }
    Ok(name)
}

fn write(folder: &Path, name: &str, template: Template, source: &Source, built_from: &Path) -> std::io::Result<()> {
    for (path, text) in template.files() {
        let text = text
            .replace("{{actor}}", template.actor())
            .replace("{{features}}", template.more_features())
            .replace("{{profile}}", PROFILE)
            .replace("{{name}}", name)
            .replace("{{crate}}", &name.replace('-', "_"))
            .replace("{{actor_source}}", &source.actor_dependency())
            .replace("{{source}}", &source.dependency());
        let path = folder.join(path);
        fs::create_dir_all(path.parent().unwrap_or(folder))?;
        fs::write(path, text)?;
    }
    // Cargo keeps the versions in it, which are those that Ringfleet is tested with.
    if let Some(lock) = source.lock_file(built_from) {
        fs::write(folder.join("Cargo.lock"), fs::read(lock)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_crate_is_complete_and_is_never_overwritten() {
        let home = tempfile::tempdir().unwrap();
        let args = NewArgs { name: home.path().join("my-app"), from: None, template: Template::Counter };
        let ctl = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        run(&args, ctl).unwrap();
        let read = |path: &str| fs::read_to_string(args.name.join(path)).unwrap();
        assert!(read("Cargo.toml").contains(&format!("path = \"{}/sdk\"", ctl.display())));
        assert!(read("src/main.rs").contains("my_app::Counter"));
        assert!(read("Cargo.lock").contains("name = \"ringfleet-sdk\""));

        fs::write(args.name.join("src/lib.rs"), "edited").unwrap();
        assert!(run(&args, ctl).unwrap_err().text.contains("already exists"));
        assert_eq!(read("src/lib.rs"), "edited");
    }

    #[test]
    fn every_template_is_filled_in_and_its_manifests_parse() {
        for &template in <Template as clap::ValueEnum>::value_variants() {
            let home = tempfile::tempdir().unwrap();
            let args = NewArgs { name: home.path().join("app"), from: Some("0.1".to_owned()), template };
            run(&args, home.path()).unwrap();
            let read = |path: &str| fs::read_to_string(args.name.join(path)).unwrap();
            assert!(template.files().iter().all(|(path, _)| !read(path).contains("{{")));
            assert!(read("src/lib.rs").contains(&format!("pub struct {} ", template.actor())));
            assert_eq!(read("Cargo.toml").contains(", \"kafka\"]"), template == Template::Kafka);
            crate::document::parse_all("sets.yaml", &read("sets.yaml")).unwrap();
        }
    }

    #[test]
    fn names_that_would_not_build_are_refused() {
        for name in ["", ".", "1st", "My App", "Bank", "fn", "std", "proc-macro", "ringfleet", "examples"] {
            assert!(crate_name(Path::new(name)).is_err(), "{name}");
        }
        assert_eq!(crate_name(Path::new("Work/bank_2/")), Ok("bank_2"));
    }
}
