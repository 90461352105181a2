//! Single records in formats that need a schema: Avro (feature `avro`) and Protobuf (feature `protobuf`), and the
//! schemas that Kafka Connect puts into JSON.
//!
//! A [`Decoder`] is made for one writer's schema. It reads the wanted values straight from the bytes and passes over the others.
//! Values then convert as those of a file do.

#![cfg_attr(
    not(all(feature = "avro", feature = "protobuf")),
    allow(
        dead_code,
        unused_variables,
        reason = "every build knows both languages, and names the feature that it lacks"
    )
)]

#[cfg(feature = "avro")]
pub(crate) mod avro;
mod connect;
mod embedded;
mod outline;
mod output;
mod probe;
#[cfg(feature = "protobuf")]
mod protobuf;
#[cfg(test)]
#[cfg(all(feature = "avro", feature = "protobuf"))]
mod tests;
mod wanted;

use std::fmt;
use std::sync::Arc;

pub(crate) use self::embedded::{Converted, Embedded};
pub use self::embedded::{is_null_payload, json_key};
pub use self::outline::Outline;
pub use self::output::Output;
pub use self::probe::{Found, JsonProbe, Sought};
pub(crate) use self::wanted::Wanted;
use crate::cell::Cell;
use crate::error::{Error, ErrorKind};
use crate::rows::Row;
use crate::{Encoder, Key, Keys, Layout, Rows};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
}

impl Language {
    /// The name of its Cargo feature.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
        }
    }

    /// Whether this build has its feature.
    #[must_use]
    pub const fn is_built(self) -> bool {
        match self {
            Self::Avro => cfg!(feature = "avro"),
            Self::Protobuf => cfg!(feature = "protobuf"),
        }
    }

    /// The schema for a message. `earlier` are the texts of its subject's versions, the newest first.
    ///
    /// Fails if the consumers of those would misread the message, and a registry might not notice.
    pub fn describe(self, message: &str, layout: &Layout, earlier: &[&str]) -> Result<Outline, Error> {
        match self {
            #[cfg(feature = "avro")]
            Self::Avro => Ok(avro::outline::describe(message, layout, earlier)),
            #[cfg(feature = "protobuf")]
            Self::Protobuf => protobuf::outline::describe(message, layout, earlier),
            #[cfg(not(all(feature = "avro", feature = "protobuf")))]
            _ => Err(self.lacking()),
        }
    }

    #[cfg(not(all(feature = "avro", feature = "protobuf")))]
    fn lacking(self) -> Error {
        invalid(format_args!("this build lacks the `{}` feature", self.name()))
    }
}

/// What each language implements. A `path` selects a message of a Protobuf file: its number there, and then within each outer message.
pub(crate) trait Codec: Send + Sync {
    fn path_of(&self, name: Option<&str>) -> Result<Vec<usize>, Error>;

    fn project(&self, path: &[usize], wanted: &Wanted<'_>) -> Result<Box<dyn Projection>, Error>;

    /// Gives the name of a record's type as the only column.
    fn naming(&self, path: &[usize]) -> Result<Box<dyn Projection>, Error>;

    fn writer(&self, path: &[usize]) -> Result<Box<dyn WriteRecord>, Error>;
}

pub(crate) trait WriteRecord: Send + Sync {
    fn write(&mut self, output: &Output<'_>, bytes: &mut Vec<u8>) -> Result<(), Error>;
}

pub(crate) trait Projection: Send + Sync {
    /// Takes one record from the front of `bytes`. The cells of columns that it lacks stay as they are.
    fn read<'a>(&'a self, bytes: &mut &'a [u8], cells: &mut [Cell<'a>]) -> Result<(), Error>;
}

/// The name that all records of a schema have, if any. It passes over the record.
impl Projection for Option<String> {
    fn read<'a>(&'a self, bytes: &mut &'a [u8], cells: &mut [Cell<'a>]) -> Result<(), Error> {
        (*bytes, cells[0]) = (&[], self.as_deref().map_or(Cell::Null, |name| Cell::Text(name.into())));
        Ok(())
    }
}

/// A parsed schema.
#[derive(Clone)]
pub struct Schema(Arc<dyn Codec>);

impl Schema {
    /// `imports` has the name and the text of each schema that it refers to, and those before the ones that refer to them.
    pub fn parse(language: Language, text: &str, imports: &[(String, String)]) -> Result<Self, Error> {
        match language {
            #[cfg(feature = "avro")]
            Language::Avro => Ok(Self(Arc::new(avro::Types::parse(text, imports)?))),
            #[cfg(feature = "protobuf")]
            Language::Protobuf => Ok(Self(Arc::new(protobuf::File::parse(text, imports)?))),
            #[cfg(not(all(feature = "avro", feature = "protobuf")))]
            _ => Err(language.lacking()),
        }
    }

    /// The path of the Protobuf message with this name, or else of the first. That of an Avro schema is empty.
    pub fn path_of(&self, message: Option<&str>) -> Result<Vec<usize>, Error> {
        self.0.path_of(message)
    }

    /// Fails if the schema lacks a column of the encoder that has no default.
    pub fn decoder(&self, path: &[usize], encoder: &Encoder) -> Result<Decoder, Error> {
        self.0.project(path, &Wanted::of(encoder)).map(Decoder)
    }

    /// For keys, which are one value, a record with one field, or a record with the set's key columns.
    pub fn key_decoder(&self, path: &[usize], keys: &Keys) -> Result<Decoder, Error> {
        let columns = keys.wanted();
        let wanted = if columns.is_empty() { Wanted::key() } else { Wanted::columns(&columns) };
        self.0.project(path, &wanted).map(Decoder)
    }

    /// For [`Decoder::find`]. The schema need not have the column.
    pub fn probe(&self, path: &[usize], sought: &Sought) -> Result<Decoder, Error> {
        match sought {
            Sought::Column(_) => self.0.project(path, &Wanted::columns(&sought.columns())).map(Decoder),
            Sought::SchemaName => self.0.naming(path).map(Decoder),
        }
    }

    /// Make it once for all messages of a layout.
    pub fn writer(&self, path: &[usize]) -> Result<Writer, Error> {
        self.0.writer(path).map(Writer)
    }
}

/// Writes the records of one schema, from messages that all have the same fields.
pub struct Writer(Box<dyn WriteRecord>);

impl Writer {
    /// Appends a record. A value that the schema cannot hold exactly is an error.
    pub fn write(&mut self, output: &Output<'_>, bytes: &mut Vec<u8>) -> Result<(), Error> {
        self.0.write(output, bytes)
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Writer")
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Schema")
    }
}

/// Reads the records of one schema.
pub struct Decoder(Box<dyn Projection>);

impl Decoder {
    /// Appends a record's message. `encoder` is the one that it was made for. After an error `rows` is as before.
    pub fn decode(&self, encoder: &Encoder, record: &[u8], rows: &mut Rows) -> Result<(), Error> {
        let mut cells = vec![Cell::Absent; encoder.columns().len()];
        self.read(record, &mut cells)?;
        let encoded = encoder.encode_row(&cells[..], rows);
        encoded.map_err(|(column, error)| error.at(format_args!("field `{}`", encoder.columns()[column].name)))
    }

    /// The key in a record of a [`Schema::key_decoder`].
    pub fn key(&self, keys: &Keys, record: &[u8]) -> Result<Key, Error> {
        let mut cells = vec![Cell::Null; keys.several_columns().len().max(1)];
        self.read(record, &mut cells)?;
        if let [only] = &cells[..] { keys.read_cell(only) } else { keys.read_parts(cells) }
    }

    /// What a [`Schema::probe`] seeks in a record.
    pub fn find(&self, record: &[u8]) -> Result<Found, Error> {
        let mut cells = [Cell::Absent];
        self.read(record, &mut cells).map(|()| Found::of(&cells[0]))
    }

    fn read<'a>(&'a self, mut record: &'a [u8], cells: &mut [Cell<'a>]) -> Result<(), Error> {
        self.0.read(&mut record, cells)?;
        match record.len() {
            0 => Ok(()),
            left => Err(damaged(format_args!("{left} bytes follow its last field, so it has another schema"))),
        }
    }
}

impl fmt::Debug for Decoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Decoder")
    }
}

impl Row for [Cell<'_>] {
    #[inline]
    fn cell(&self, column: usize) -> Result<Cell<'_>, Error> {
        Ok(self[column].borrowed())
    }
}

#[cold]
fn invalid(cause: impl fmt::Display) -> Error {
    Error::new(ErrorKind::Format, cause)
}

#[cold]
fn damaged(cause: impl fmt::Display) -> Error {
    Error::new(ErrorKind::Row, format_args!("the record is not valid: {cause}"))
}
