//! `ringfleet codegen`: writes the CUDA source of actor types, for reading and for NVIDIA's tools.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use ringfleet_actor::TypeDescriptor;
use ringfleet_kernels::source::{MAIN_NAME, NVRTC_ONLY};
use serde::Serialize;

use crate::device_code::Selection;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Format};
use crate::overwrite::refuse_existing;

const ATTEMPT: &str = "writing the CUDA source";

/// Arguments of `codegen`.
#[derive(Debug, Args)]
pub struct CodegenArgs {
    #[command(flatten)]
    selection: Selection,
    /// Folder to write to.
    #[arg(long, value_name = "DIR", default_value = "cuda")]
    dir: PathBuf,
    /// Overwrite files that exist.
    #[arg(long)]
    force: bool,
}

#[derive(Serialize)]
struct Written {
    dir: String,
    /// Relative to `dir`.
    files: Vec<String>,
}

/// Writes the files and lists them.
pub fn run(linked: &[&'static TypeDescriptor], format: Format, args: &CodegenArgs) -> CtlResult {
    let files = files(linked, &args.selection)?;
    if !args.force {
        refuse_existing(ATTEMPT, files.keys().map(|name| args.dir.join(name)))
            .map_err(|error| CtlError::new(error.exit, format!("{error}; pass --force to overwrite it")))?;
    }
    for (name, text) in &files {
        write(&args.dir.join(name), text)?;
    }
    let written = Written { dir: args.dir.display().to_string(), files: files.into_keys().collect() };
    out::print(format, &written, |written| {
        let shown = written.files.iter().filter(|name| !name.starts_with("include/")).map(String::as_str);
        shown.chain(["include/"]).map(|name| format!("{}\n", args.dir.join(name).display())).collect()
    })
}

/// The text of each file, by its path in the folder. Only the options depend on the architecture.
fn files(linked: &[&'static TypeDescriptor], selection: &Selection) -> CtlResult<BTreeMap<String, String>> {
    let types = selection.types(linked, &BTreeMap::new())?;
    let mut files = BTreeMap::new();
    for target in selection.targets() {
        let kernel = target.kernel_unit(&types)?;
        let options = kernel.options.iter().map(String::as_str).filter(|option| !NVRTC_ONLY.contains(option));
        // Generated code has variables that nothing reads.
        let options = options.chain(["-Iinclude", "--diag-suppress=177,550"]).map(|option| format!("{option}\n"));
        files.insert(format!("{target}.options"), options.collect());
        files.insert(MAIN_NAME.to_owned(), kernel.main);
        let headers = kernel.headers.into_iter().filter(|(name, _)| !NVRTC_ONLY.contains(&name.as_str()));
        files.extend(headers.map(|(name, text)| (format!("include/{name}"), text)));
        for ty in &types {
            files.insert(format!("types/{}.cu", ty.name), target.handler_unit(ty)?.main);
        }
    }
    Ok(files)
}

fn write(path: &Path, text: &str) -> CtlResult {
    let written = path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::write(path, text));
    written.map_err(|error| CtlError::failed(ATTEMPT, format!("{}: {error}", path.display())))
}
