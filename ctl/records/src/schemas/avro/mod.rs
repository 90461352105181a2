//! Avro. `apache-avro` parses schemas and encodes. Its decoder builds a tree of every value, so reading is done here.

mod input;
mod projection;
mod write;

use std::collections::HashMap;
use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::schema::{Name, ResolvedSchema};

pub(crate) use self::input::Input;
pub(crate) use self::projection::Plan;
use super::{Codec, Output, Projection, Wanted, invalid};
use crate::error::Error;

/// The named types of a schema and of those that it refers to.
#[derive(Default)]
pub(crate) struct Named(HashMap<Name, Schema>);

impl Named {
    /// [`Types::parse`] has resolved every reference. One that it has missed stays, and fails where it is used.
    #[inline]
    fn resolve<'a>(&'a self, schema: &'a Schema) -> &'a Schema {
        match schema {
            Schema::Ref { name } => self.0.get(name).unwrap_or(schema),
            other => other,
        }
    }
}

pub(crate) struct Types {
    root: Schema,
    imports: Vec<Schema>,
    named: Arc<Named>,
}

impl Types {
    pub(crate) fn parse(text: &str, imports: &[(String, String)]) -> Result<Self, Error> {
        let failed = |error| invalid(format_args!("the Avro schema is not valid: {error}"));
        let (root, imports) =
            Schema::parse_str_with_list(text, imports.iter().map(|(_, text)| text)).map_err(failed)?;
        let resolved = ResolvedSchema::new_with_schemata(imports.iter().chain([&root]).collect()).map_err(failed)?;
        let named = resolved.get_names().iter().map(|(name, schema)| (name.clone(), (*schema).clone())).collect();
        Ok(Self { named: Arc::new(Named(named)), root, imports })
    }

    fn all(&self) -> Vec<&Schema> {
        self.imports.iter().chain([&self.root]).collect()
    }
}

impl Codec for Types {
    fn path_of(&self, _: Option<&str>) -> Result<Vec<usize>, Error> {
        Ok(Vec::new())
    }

    fn project(&self, _: &[usize], wanted: &Wanted<'_>) -> Result<Box<dyn Projection>, Error> {
        Ok(Box::new(Plan::new(self, wanted)?))
    }

    fn write(&self, _: &[usize], output: &Output<'_>, bytes: &mut Vec<u8>) -> Result<(), Error> {
        write::record(self, output, bytes)
    }
}
