//! Recognises a file by its content, and reads it as its table's schema demands.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;

use ringfleet_control::TypedField;
use ringfleet_control::tables::{TableSchema, TableShape};
use ringfleet_records::read::Options;
use ringfleet_records::{Encoder, Layout, Loader, Rows};
use tempfile::NamedTempFile;

use crate::arrays::{Container, Source};
use crate::error::{Error, Result, of_io, of_records, refuse};
use crate::fill;
use crate::model::{ImportedModel, ModelOptions, ModelTarget, import_target};

/// More than any model within the limits takes in any format. The file is parsed in memory.
const MODEL_BYTES_MAX: u64 = 256 << 20;
const BATCH_ROWS: usize = 1024;

/// What a file does not say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportOptions {
    /// For a model.
    pub model: ModelOptions,
    /// Fields that come from a column or array with another name: the field, and that name.
    pub columns: Vec<(String, String)>,
    /// Fields of CSV, JSON Lines and Parquet, each with its value where the column is absent, null, empty or `NA`.
    pub defaults: Vec<(String, String)>,
    /// The encoding of text, such as `windows-1252`. By default it is UTF-8, or what a byte-order mark says.
    pub encoding: Option<String>,
    /// The decimal mark of CSV, `.` or `,`. With it, numbers may have thousands separators.
    pub decimal_mark: Option<char>,
    /// Keeps the apostrophe in CSV text such as `'=1+1`.
    pub verbatim: bool,
}

/// Rows or a model, encoded for a table.
pub struct Imported {
    content: Content,
    warnings: Vec<String>,
}

enum Content {
    Rows(Vec<u8>),
    Model(ImportedModel),
}

impl Imported {
    /// What `NewTable::bytes` takes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match &self.content {
            Content::Rows(bytes) => bytes,
            Content::Model(model) => model.bytes(),
        }
    }

    /// The model, if the table is one.
    #[must_use]
    pub fn model(&self) -> Option<&ImportedModel> {
        match &self.content {
            Content::Rows(_) => None,
            Content::Model(model) => Some(model),
        }
    }

    /// What was valid but may not be meant, such as an array that no field takes.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    fn of_rows((bytes, mut warnings): (Vec<u8>, Vec<String>)) -> Self {
        warnings.extend(bytes.is_empty().then(|| "it has no rows".to_owned()));
        Self { content: Content::Rows(bytes), warnings }
    }
}

impl std::fmt::Debug for Imported {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Imported").field("bytes", &self.bytes().len()).field("model", &self.model()).finish()
    }
}

/// Reads a file for a table, and blocks meanwhile. Rows come from NumPy, safetensors, CSV, JSON Lines or Parquet, or from a folder of the
/// last three; a model from what [`import_model`](crate::import_model) takes. `-` is stdin.
///
/// # Errors
/// The file cannot be read, or does not fit the schema.
pub fn import_file(path: impl AsRef<Path>, schema: &TableSchema, options: &ImportOptions) -> Result<Imported> {
    let path = path.as_ref();
    if path == Path::new("-") {
        return import_file(spool(&mut io::stdin())?, schema, options);
    }
    let mut file = File::open(path).map_err(of_io)?;
    let metadata = file.metadata().map_err(of_io)?;
    if !metadata.is_file() && !metadata.is_dir() {
        return import_file(spool(&mut file)?, schema, options);
    }
    // This is what a failed export leaves, and as JSON Lines it would empty the table.
    if metadata.is_file() && metadata.len() == 0 {
        refuse!("it is empty");
    }
    let is_model = matches!(schema.shape, TableShape::Model { .. });
    if is_model && metadata.len() > MODEL_BYTES_MAX {
        refuse!("the file of a model has at most {} MiB", MODEL_BYTES_MAX >> 20);
    }
    let mut head = Vec::new();
    if is_model || metadata.is_file() {
        let bytes = if is_model { MODEL_BYTES_MAX } else { Container::HEAD_BYTES };
        (&mut file).take(bytes).read_to_end(&mut head).map_err(of_io)?;
    }
    match Container::of(&head) {
        _ if is_model => import_bytes(&head, schema, options),
        Some(container) => of_arrays(container, &mut file, schema, options),
        None if head.starts_with(b"\x80") => {
            refuse!("it is a Python pickle; save the data as NumPy, safetensors or Parquet")
        }
        None => of_rows(path, schema, options),
    }
}

/// As [`import_file`], from the content of a file.
///
/// # Errors
/// It does not fit the schema.
pub fn import_bytes(bytes: &[u8], schema: &TableSchema, options: &ImportOptions) -> Result<Imported> {
    match (&schema.shape, Container::of(bytes)) {
        (TableShape::Model { .. }, _) => {
            if *options != (ImportOptions { model: options.model.clone(), ..ImportOptions::default() }) {
                refuse!("the table is a model, which takes no options for columns or text");
            }
            let model = import_declared(bytes, schema, &options.model)?;
            Ok(Imported { warnings: model.warnings().to_vec(), content: Content::Model(model) })
        }
        (_, Some(container)) => of_arrays(container, &mut Cursor::new(bytes), schema, options),
        (_, None) => import_file(spool(&mut Cursor::new(bytes))?, schema, options),
    }
}

/// As [`import_model`](crate::import_model), for a model's schema.
///
/// # Errors
/// It does not fit the schema.
pub fn import_declared(bytes: &[u8], schema: &TableSchema, options: &ModelOptions) -> Result<ImportedModel> {
    let TableShape::Model { features } = schema.shape else { refuse!("table `{}` is no model", schema.name) };
    import_target(bytes, &ModelTarget::of_table(schema, features as usize)?, options)
}

/// Arrays need random access, and a stream's format is known only after its first bytes are gone.
fn spool(stream: &mut dyn Read) -> Result<NamedTempFile> {
    let copied = NamedTempFile::new().and_then(|mut file| io::copy(stream, &mut file).map(|_| file));
    copied.map_err(|error| Error::new(error).at("copying it to a temporary file"))
}

/// The fields and the size of a row.
fn row<'a>(schema: &'a TableSchema, options: &ImportOptions) -> Result<(&'a [TypedField], usize)> {
    match &schema.shape {
        _ if options.model != ModelOptions::default() => {
            refuse!("the table has rows, which take no activation or other option of a model")
        }
        TableShape::Rows { row_bytes, fields } => Ok((fields, *row_bytes as usize)),
        other => refuse!("this release cannot import a {other}"),
    }
}

fn of_arrays(
    container: Container,
    source: &mut dyn Source,
    schema: &TableSchema,
    options: &ImportOptions,
) -> Result<Imported> {
    if !options.defaults.is_empty() {
        refuse!("defaults apply to CSV, JSON Lines and Parquet, not to arrays");
    }
    let (fields, row_bytes) = row(schema, options)?;
    let layout = Layout::of_row(fields, row_bytes, &schema.defaults);
    fill::rows(container, source, (fields, &layout), &options.columns).map(Imported::of_rows)
}

fn of_rows(path: &Path, schema: &TableSchema, options: &ImportOptions) -> Result<Imported> {
    let (fields, row_bytes) = row(schema, options)?;
    let mut encoder = Encoder::without_key(&Layout::of_row(fields, row_bytes, &schema.defaults)).map_err(of_records)?;
    for (field, column) in &options.columns {
        encoder.rename(field, column).map_err(of_records)?;
    }
    for (field, value) in &options.defaults {
        encoder
            .set_default(field, value)
            .map_err(|error| Error::new(error).at(format_args!("the default of `{field}`")))?;
    }
    let ImportOptions { encoding, decimal_mark, verbatim, .. } = options.clone();
    let options = Options { encoding, decimal_mark, verbatim, positional: true, ..Options::default() };
    let mut loader = Loader::new(&[path.to_owned()], encoder, options).map_err(of_records)?;
    let (mut bytes, mut batch, mut has_more) = (Vec::new(), Rows::new(), true);
    while has_more {
        batch.clear();
        has_more = loader.fill(&mut batch, BATCH_ROWS).map_err(of_records)?;
        fill::reserve(&mut bytes, batch.payloads().len())?;
        bytes.extend_from_slice(batch.payloads());
    }
    Ok(Imported::of_rows((bytes, loader.take_warnings())))
}
