//! Shared tables. Results cross to Python as JSON, from which `_tables/shared.py` makes its classes.

use std::path::PathBuf;
use std::str::FromStr;

use arrow_array::RecordBatchReader;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyCapsule;
use ringfleet_actor::loaded::ActorType;
use ringfleet_actor::{TableData, TableDescriptor};
use ringfleet_client::tables::{NewTable, TableInfo, TableSchema, TableShape, TableVersion};
use ringfleet_records::arrow::BatchEncoder;
use ringfleet_records::{Encoder, Layout, Rows, floats};
use ringfleet_tables::{ImportOptions, Imported, ModelCheck, import_bytes, import_file};
use serde_json::{Value, json};

use crate::arrow;
use crate::connection::Cluster;
use crate::error::{Error, Kind, Result};
use crate::pending::env;

/// Rows that are encoded at a time.
const CHUNK_ROWS: usize = 4096;

/// What `put_table` was given.
pub enum Source {
    Path(PathBuf),
    /// The content of a file.
    Bytes(PyBackedBytes),
    Stream(arrow::Stream),
}

impl Source {
    pub fn new(source: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(match (source.cast::<PyCapsule>(), source.extract::<PyBackedBytes>()) {
            (Ok(capsule), _) => Self::Stream(arrow::import(capsule)?),
            (_, Ok(bytes)) => Self::Bytes(bytes),
            _ => Self::Path(source.extract()?),
        })
    }

    fn import(self, schema: &TableSchema, options: &ImportOptions) -> Result<Encoded> {
        match self {
            Self::Path(path) => {
                let imported = import_file(&path, schema, options);
                imported.map(Encoded::File).map_err(|error| invalid(format!("{}: {error}", path.display())))
            }
            Self::Bytes(bytes) => import_bytes(&bytes, schema, options).map(Encoded::File).map_err(invalid),
            Self::Stream(_) if *options != ImportOptions::default() => {
                Err(invalid("rows take no activation or other option of a model"))
            }
            Self::Stream(reader) => encode(reader, schema),
        }
    }

    /// As the first version of a table in this process, with the warnings about its rows.
    pub fn into_data(
        self,
        ty: &ActorType,
        table: &TableDescriptor,
        options: &ImportOptions,
    ) -> Result<(TableData, Vec<String>)> {
        let encoded = self.import(&ringfleet_describe::schema_in(ty, table), options)?;
        let warnings = encoded.warnings().iter().filter(|_| table.features().is_none());
        let warnings = warnings.map(|warning| format!("{}: {warning}", table.name())).collect();
        Ok((TableData::copy_of(table, 1, encoded.bytes()).map_err(invalid)?, warnings))
    }
}

enum Encoded {
    File(Imported),
    Rows { bytes: Vec<u8>, warnings: Vec<String> },
}

impl Encoded {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::File(imported) => imported.bytes(),
            Self::Rows { bytes, .. } => bytes,
        }
    }

    fn warnings(&self) -> &[String] {
        match self {
            Self::File(imported) => imported.warnings(),
            Self::Rows { warnings, .. } => warnings,
        }
    }
}

fn invalid(cause: impl ToString) -> Error {
    Kind::Invalid.because(cause)
}

/// `others` is the JSON from `_tables/models.py`, in which floats are strings.
pub fn options(activation: Option<&str>, output: Option<&str>, others: &str) -> Result<ImportOptions> {
    fn parse<T: FromStr<Err: ToString>>(text: Option<&str>) -> Result<Option<T>> {
        text.map(str::parse).transpose().map_err(invalid)
    }
    let mut others: Value = serde_json::from_str(others).map_err(invalid)?;
    let mut options = ImportOptions::default();
    if let Some(marker) = parse(others["missing"].as_str())? {
        options.model = options.model.missing(marker);
    }
    if others["is_encoded"] == true {
        options.model = options.model.encoded();
    }
    let model = &mut options.model;
    (model.activation, model.output) = (parse(activation)?, parse(output)?);
    (model.rounds, model.precision) = (parse(others["rounds"].as_str())?, parse(others["precision"].as_str())?);
    model.features = serde_json::from_value(others["features"].take()).map_err(invalid)?;
    model.categories = serde_json::from_value(others["categories"].take()).map_err(invalid)?;
    model.category_values = others["category_values"] == true;
    if let Value::String(rows) = others["sample"].take() {
        let tolerance: Option<f64> = parse(others["tolerance"].as_str())?;
        model.check = Some(tolerance.into_iter().fold(ModelCheck::json(rows), ModelCheck::tolerance));
    }
    Ok(options)
}

/// The features and outputs of a model's file, as JSON.
#[pyfunction]
pub fn describe_model(py: Python<'_>, file: PyBackedBytes) -> PyResult<String> {
    Ok(py.detach(|| ringfleet_tables::describe_model(&file).map(|it| it.to_string())).map_err(invalid)?)
}

async fn schema(cluster: &Cluster, name: &str) -> Result<TableSchema> {
    let schema = cluster.client()?.table(name, cluster.timeout).await?.schema;
    schema.ok_or_else(|| Kind::Refused.because(format!("no live node has an actor type that declares table `{name}`")))
}

fn encoder(schema: &TableSchema) -> Result<Encoder> {
    match &schema.shape {
        TableShape::Rows { row_bytes, fields } => {
            Encoder::without_key(&Layout::of_row(fields, *row_bytes as usize, &schema.defaults)).map_err(invalid)
        }
        other => Err(invalid(format!("table `{}` is a {other}, and takes no rows", schema.name))),
    }
}

fn encode(reader: arrow::Stream, schema: &TableSchema) -> Result<Encoded> {
    let mut encoder = BatchEncoder::of(encoder(schema)?, &reader.schema()).map_err(invalid)?;
    let (mut bytes, mut rows) = (Vec::new(), Rows::new());
    for batch in reader {
        let batch = batch.map_err(invalid)?;
        for start in (0..batch.num_rows()).step_by(CHUNK_ROWS) {
            rows.clear();
            encoder
                .encode(&batch.slice(start, CHUNK_ROWS.min(batch.num_rows() - start)), &mut rows)
                .map_err(invalid)?;
            bytes.extend_from_slice(rows.payloads());
        }
    }
    Ok(Encoded::Rows { bytes, warnings: encoder.warnings() })
}

/// The positions among `names` of the columns that the table may use.
pub async fn used_columns(cluster: &Cluster, name: &str, names: &[String]) -> Result<Vec<usize>> {
    BatchEncoder::columns_of(&encoder(&schema(cluster, name).await?)?, names).map_err(invalid)
}

/// The new version, and warnings.
pub async fn put(
    cluster: &Cluster,
    name: &str,
    source: Source,
    note: String,
    options: ImportOptions,
) -> Result<(String, Vec<String>)> {
    let schema = schema(cluster, name).await?;
    let (encoded, schema) = env().run_blocking(move || (source.import(&schema, &options), schema)).await;
    let encoded = encoded?;
    let (bytes, warnings) = (encoded.bytes(), encoded.warnings().to_vec());
    let version = cluster.client()?.put_table(NewTable::bytes(&schema, bytes).note(note), cluster.timeout).await?;
    Ok((version_json(&version).to_string(), warnings))
}

pub fn version_json(version: &TableVersion) -> Value {
    let TableVersion { version, digest, bytes, note, time_ms, .. } = version;
    json!({ "version": version, "digest": digest, "bytes": bytes, "note": note, "time_ms": time_ms })
}

pub fn table_json(table: &TableInfo) -> String {
    let (mut fields, mut row_bytes, mut features) = (None, None, None);
    match table.schema.as_ref().map(|schema| &schema.shape) {
        Some(TableShape::Rows { row_bytes: bytes, fields: typed }) => {
            let typed = Layout::flattened(typed).into_iter().map(|field| (field.name, floats::type_name(&field.shape)));
            (fields, row_bytes) = (Some(typed.collect::<Vec<_>>()), Some(*bytes));
        }
        Some(TableShape::Model { features: count }) => features = Some(*count),
        _ => {}
    }
    let switch = table.switch.as_ref();
    let switch = switch.map(|it| json!({ "version": it.version, "phase": it.phase, "waiting_for": it.waiting_for }));
    let versions: Vec<Value> = table.versions.iter().map(version_json).collect();
    let value = json!({
        "name": table.name, "version": table.version, "fields": fields, "row_bytes": row_bytes, "features": features,
        "versions": versions, "pinned": table.pinned, "sets": table.sets, "switch": switch, "problems": table.problems,
    });
    value.to_string()
}
