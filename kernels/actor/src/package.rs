//! Packages: actor types as files, which `ringfleet actor put` deploys to a running cluster.
//!
//! A crate that depends on `ringfleet-actor` alone writes them from its `main`:
//!
//! ```no_run
//! use ringfleet_actor::prelude::*;
//!
//! #[message]
//! pub struct Visit {}
//!
//! #[actor(name = "page")]
//! #[derive(Default)]
//! pub struct Page { visits: u64 }
//!
//! #[handlers]
//! impl Page {
//!     fn on_visit(&mut self, _m: &Visit, _ctx: &mut Ctx) { self.visits += 1; }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     ringfleet_actor::package::main(&types![Page])
//! }
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringfleet_ir::package::{BYTES_MAX, Holds, Package, Table};
use ringfleet_ir::program::{Field, Type, TypeId, Variant};
use ringfleet_ir::ty::{Float, Int};

use crate::loaded::{ActorType, Loaded, interpret};
use crate::{FieldType, TableDescriptor, TypeDescriptor};

/// The extension of a package's file.
pub const EXTENSION: &str = "rfpk";

/// A type cannot be packaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` cannot be packaged: {cause}")]
#[non_exhaustive]
pub struct PackageError {
    /// The type's name.
    pub name: &'static str,
    /// What is wrong, after its line if it has one.
    pub cause: String,
}

/// The package of a type. It has those source files that are found in the current folder or above it, as far as they fit.
///
/// # Errors
/// The type is wide, or beyond a limit of uploaded types.
pub fn build(ty: &'static TypeDescriptor) -> Result<Vec<u8>, PackageError> {
    let failed = |error| PackageError { name: ty.name, cause: crate::loaded::explain(&error) };
    let mut package = of(ty).map_err(failed)?;
    ty.message_defaults().into_iter().for_each(|(kind, value)| package.set_defaults(kind, value));
    let mut room = BYTES_MAX.saturating_sub(package.to_bytes().len());
    for file in ty.source_files() {
        let here = std::env::current_dir().unwrap_or_default();
        let Some(text) = here.ancestors().find_map(|folder| std::fs::read_to_string(folder.join(file)).ok()) else {
            continue;
        };
        // With the lengths of both.
        if let Some(left) = room.checked_sub(file.len() + text.len() + 8) {
            package.sources.push((file.replace('\\', "/"), text));
            room = left;
        }
    }
    let bytes = package.to_bytes();
    let loaded = Loaded::new(&bytes, interpret).map_err(|cause| PackageError { name: ty.name, cause })?;
    // A program keeps the variants of an enum by their numbers, and clients that link the row's type hash them as declared.
    let tables = ty.tables().into_iter().zip(ActorType::Loaded(loaded).tables());
    match tables.into_iter().find(|(linked, packaged)| linked.layout_hash() != packaged.layout_hash()) {
        Some((table, _)) => Err(PackageError {
            name: ty.name,
            cause: format!(
                "the rows of `{}` have an enum; declare its variants in the order of their numbers",
                table.name()
            ),
        }),
        None => Ok(bytes),
    }
}

/// Writes `NAME.rfpk` for each type, and prints the paths. The folder is the program's argument, or else the current one.
#[allow(clippy::print_stdout, clippy::print_stderr, reason = "it is a program")]
pub fn main(types: &[&'static TypeDescriptor]) -> ExitCode {
    let folder = std::env::args_os().nth(1).map(PathBuf::from).unwrap_or_default();
    let write = |ty: &&'static TypeDescriptor| -> Result<(), String> {
        let (bytes, path) = (build(ty).map_err(|it| it.to_string())?, folder.join(format!("{}.{EXTENSION}", ty.name)));
        let written = std::fs::create_dir_all(Path::new(".").join(&folder)).and_then(|()| std::fs::write(&path, bytes));
        written.map_err(|error| format!("writing {}: {error}", path.display()))?;
        println!("{}", path.display());
        Ok(())
    };
    types.iter().try_for_each(write).map_or_else(
        |error| {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

/// The package of a type, without its source and unchecked.
///
/// # Errors
/// The type has no program.
#[doc(hidden)]
pub fn of(ty: &'static TypeDescriptor) -> Result<Package, ringfleet_ir::Error> {
    let mut program = ty.program()?;
    let files = program.functions.iter_mut().map(|function| &mut function.file).chain([&mut program.file]);
    files.for_each(|file| *file = file.replace('\\', "/"));
    let combiners: BTreeMap<_, _> = ty.combiners(&program).into_iter().chain(ty.handled_combiners()).collect();
    Ok(Package {
        combiners: combiners.into_iter().map(|(kind, combiner)| (kind, combiner.bits())).collect(),
        topics: ty.all_topics().into_iter().map(|(name, kind)| (name.to_owned(), kind)).collect(),
        tables: ty.tables().iter().map(|it| table(&mut program.types, it)).collect(),
        sources: Vec::new(),
        program,
    })
}

fn table(types: &mut Vec<Type>, table: &TableDescriptor) -> Table {
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    let holds = match table.features() {
        None => Holds::Rows(type_of(types, &table.row())),
        Some(features) => Holds::Model {
            features: features as u32,
            outputs: table.outputs() as u32,
            named: table.named_features().map(|(name, listed)| (name.to_owned(), listed.map(owned))).collect(),
        },
    };
    Table { name: table.name().to_owned(), holds }
}

/// Finds a type among those of a program, or adds it.
fn type_of(types: &mut Vec<Type>, ty: &FieldType) -> TypeId {
    let found = match *ty {
        FieldType::Bool => Type::Bool,
        FieldType::F32 => Type::Float(Float::F32),
        FieldType::F64 => Type::Float(Float::F64),
        FieldType::Array(element, len) => Type::Array { element: type_of(types, element), len: len as u32 },
        FieldType::String(capacity) => {
            Type::Bounded { element: type_of(types, &FieldType::U8), capacity: capacity as u32, is_text: true }
        }
        FieldType::Vector(element, capacity) => {
            Type::Bounded { element: type_of(types, element), capacity: capacity as u32, is_text: false }
        }
        FieldType::Enum(name, number, variants) => {
            let mut variants =
                Vec::from_iter(variants.iter().map(|it| Variant { name: it.name.into(), value: it.value }));
            variants.sort_by_key(|variant| variant.value);
            Type::Enum { name: name.to_owned(), number: int_of(number), variants }
        }
        FieldType::Struct(name, named) => {
            let (mut fields, mut end) = (Vec::new(), 0);
            for field in named.iter().map(Some).chain([None]) {
                let offset = field.map_or(ty.bytes(), |field| field.offset);
                if offset > end {
                    let padding = FieldType::Array(&FieldType::U8, offset - end);
                    fields.push(Field { name: String::new(), ty: type_of(types, &padding) });
                }
                fields.extend(field.map(|it| Field { name: it.name.to_owned(), ty: type_of(types, &it.ty) }));
                end = offset + field.map_or(0, |field| field.ty.bytes());
            }
            Type::Struct { name: name.to_owned(), fields }
        }
        _ => Type::Int(int_of(ty)),
    };
    let at = types.iter().position(|known| *known == found).unwrap_or_else(|| {
        types.push(found);
        types.len() - 1
    });
    at as TypeId
}

fn int_of(ty: &FieldType) -> Int {
    Int::by_name(&ty.to_string()).unwrap_or(Int::U8)
}
