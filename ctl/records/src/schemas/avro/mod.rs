//! Avro schemas, and their binary encoding.

mod input;
pub(super) mod outline;
mod projection;
mod types;
mod write;

use std::sync::Arc;

pub(crate) use self::input::Input;
pub(crate) use self::projection::Plan;
use self::types::{Id, Names, Type};
use super::{Codec, Output, Projection, Wanted, WriteRecord};
use crate::cell::Cell;
use crate::error::Error;

/// How deep values may be nested, which bounds the stack for a recursive type.
const DEPTH_MAX: usize = 64;

/// The types of a schema and of those that it refers to.
pub(crate) struct Types {
    table: Arc<[Type]>,
    root: Id,
    names: Names,
}

/// The names of the branches of a schema that is a union.
struct Branches(Vec<Option<String>>);

impl Projection for Branches {
    fn read<'a>(&'a self, bytes: &mut &'a [u8], cells: &mut [Cell<'a>]) -> Result<(), Error> {
        Input::new(bytes, &[]).choice(&self.0)?.read(bytes, cells)
    }
}

impl Types {
    pub(crate) fn parse(text: &str, imports: &[(String, String)]) -> Result<Self, Error> {
        types::parse(text, imports).map(|(table, root, names)| Self { table: table.into(), root, names })
    }
}

impl Codec for Types {
    fn path_of(&self, _: Option<&str>) -> Result<Vec<usize>, Error> {
        Ok(Vec::new())
    }

    fn project(&self, _: &[usize], wanted: &Wanted<'_>) -> Result<Box<dyn Projection>, Error> {
        Ok(Box::new(Plan::new(self, wanted)?))
    }

    fn naming(&self, _: &[usize]) -> Result<Box<dyn Projection>, Error> {
        let name = |id: &Id| self.names.iter().find(|(_, known)| *known == id).map(|(name, _)| name.clone());
        Ok(match &self.table[self.root] {
            Type::Union(branches) => Box::new(Branches(branches.iter().map(name).collect())),
            _ => Box::new(name(&self.root)),
        })
    }

    fn writer(&self, _: &[usize]) -> Result<Box<dyn WriteRecord>, Error> {
        Ok(Box::new(Self { table: self.table.clone(), root: self.root, names: Names::new() }))
    }
}

impl WriteRecord for Types {
    fn write(&mut self, output: &Output<'_>, bytes: &mut Vec<u8>) -> Result<(), Error> {
        write::record(self, output, bytes)
    }
}
