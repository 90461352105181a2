//! `ringfleet table put NAME FILE`

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use ringfleet_client::tables::{NewTable, TableError, TableSchema};
use ringfleet_records::ErrorKind;
use ringfleet_tables::{ImportOptions, Imported, import_file, row_error_kind};
use serde::Serialize;

use super::{explain, show};
use crate::app::{App, Cluster};
use crate::error::{CtlError, CtlResult};
use crate::files::{DecimalMark, assignment, count};
use crate::model_args::ModelArgs;
use crate::out::{self, escape_controls, thousands};

/// A smaller upload gets no progress bar.
const PROGRESS_BYTES_MIN: u64 = 8 << 20;

/// Arguments of `table put`.
#[derive(Debug, Args)]
pub struct PutArgs {
    /// Name of the table, as an actor type declares it.
    name: String,
    /// Rows as NumPy, safetensors, Parquet, CSV or JSON Lines; or a model of XGBoost or LightGBM, or as ONNX or safetensors. `-` is stdin.
    file: PathBuf,
    /// What `table show` says about this version [default: the file's name].
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// Check the file against the table's schema, and upload nothing.
    #[arg(long)]
    dry_run: bool,
    /// Take a field from a column or array with another name. Repeatable.
    #[arg(long, value_name = "FIELD=COLUMN", value_parser = assignment, help_heading = "Rows")]
    column: Vec<(String, String)>,
    /// The value of a field whose column is absent, null, empty or NA. Repeatable.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = assignment, help_heading = "Rows")]
    default: Vec<(String, String)>,
    /// Text encoding, such as windows-1252 [default: UTF-8, or as the byte-order mark says].
    #[arg(long, value_name = "NAME", help_heading = "Rows")]
    encoding: Option<String>,
    /// The decimal mark of a CSV file. With it, numbers may have thousands separators.
    #[arg(long, value_enum, value_name = "MARK", help_heading = "Rows")]
    decimal: Option<DecimalMark>,
    /// Keep the apostrophe in CSV text such as '=1+1.
    #[arg(long, help_heading = "Rows")]
    verbatim: bool,
    #[command(flatten)]
    model: ModelArgs,
}

#[derive(Debug, Serialize)]
struct Put<'a> {
    name: &'a str,
    /// Absent in a dry run.
    version: Option<u32>,
    rows: Option<u64>,
    bytes: u64,
    digest: String,
    model: Option<ModelSummary<'a>>,
}

#[derive(Debug, Serialize)]
struct ModelSummary<'a> {
    description: &'a str,
    features: &'a [String],
    steps: u32,
    /// The categories of each feature that is passed as a code, in the order of their codes.
    codes: BTreeMap<&'a str, &'a [String]>,
    checked_rows: usize,
    warnings: &'a [String],
}

pub(super) async fn run(app: &App, cluster: &Cluster, args: &PutArgs) -> CtlResult {
    let (attempt, timeout) = (format!("putting table {}", args.name), app.global.deadline);
    let table = cluster.client.table(&args.name, timeout).await.map_err(|error| explain(&attempt, error))?;
    let unknown = || CtlError::refused(&attempt, "no live node has an actor type that declares it; start one first");
    let schema = table.schema.ok_or_else(unknown)?;
    let imported = read(app, args, &schema).await?;
    imported.warnings().iter().for_each(|warning| out::say(format_args!("warning: {warning}")));

    let bytes = imported.bytes().len() as u64;
    let (version, digest) = if args.dry_run {
        (None, hex::encode(ring::digest::digest(&ring::digest::SHA256, imported.bytes())))
    } else {
        let bar = progress_bar(bytes);
        let report = |sent: u64| {
            bar.set_message(if sent < bytes { "uploading" } else { "switching" });
            bar.set_position(sent);
        };
        let note = args.note.clone().unwrap_or_else(|| args.file_name());
        let new = NewTable::bytes(&schema, imported.bytes()).note(note).on_progress(&report);
        let put = cluster.client.put_table(new, timeout).await;
        let version = put.map_err(|error| explain_upload(&attempt, &schema, error))?;
        (Some(version.version), version.digest)
    };
    let model = imported.model().map(|model| ModelSummary {
        description: model.description(),
        features: model.feature_names(),
        steps: model.steps(),
        codes: model.codes().iter().map(|(feature, categories)| (&**feature, &**categories)).collect(),
        checked_rows: model.checked_rows(),
        warnings: model.warnings(),
    });
    let put = Put { name: &args.name, version, rows: show::row_count(&schema, bytes), bytes, digest, model };
    out::print(app.global.output, &put, text)
}

/// A node knows its handler's features, while the coordinators have dropped them if it has joined under rules 3.
fn explain_upload(attempt: &str, schema: &TableSchema, error: TableError) -> CtlError {
    match &error {
        TableError::Refused(cause) if schema.features.is_empty() && cause.contains("imported for other features") => {
            let advice = "to have them matched by name, restart the nodes that have joined before cluster rules 4";
            CtlError::refused(attempt, format!("{error}; {advice}"))
        }
        _ => explain(attempt, error),
    }
}

impl PutArgs {
    fn file_name(&self) -> String {
        let name = self.file.file_name().unwrap_or(self.file.as_os_str()).to_string_lossy();
        if name == "-" { "stdin".to_owned() } else { name.into_owned() }
    }
}

async fn read(app: &App, args: &PutArgs, schema: &TableSchema) -> CtlResult<Imported> {
    let mut options = ImportOptions::default();
    options.model = args.model.options();
    (options.columns, options.defaults) = (args.column.clone(), args.default.clone());
    options.verbatim = args.verbatim;
    let text = (args.encoding.clone(), args.decimal.map(DecimalMark::symbol));
    match &mut options.model.check {
        Some(check) => (check.encoding, check.decimal_mark) = text,
        None => (options.encoding, options.decimal_mark) = text,
    }
    let (path, schema) = (args.file.clone(), schema.clone());
    app.env.run_blocking(move || import_file(path, &schema, &options)).await.map_err(|error| {
        let hint = match row_error_kind(&error) {
            Some(ErrorKind::MissingColumn | ErrorKind::Misspelt) => " (see --column and --default)",
            Some(ErrorKind::MissingValue) => " (give missing values one with --default FIELD=VALUE)",
            Some(ErrorKind::Decimal) => " (pass --decimal point or --decimal comma)",
            Some(ErrorKind::Encoding) => " (pass --encoding, such as windows-1252 or utf-16le)",
            _ => "",
        };
        CtlError::usage(format!("reading {} for table {}", args.file_name(), args.name), format!("{error}{hint}"))
    })
}

/// It is drawn only on a terminal, and goes when it is dropped.
fn progress_bar(bytes: u64) -> ProgressBar {
    match ProgressStyle::with_template("{msg} {wide_bar} {bytes}/{total_bytes}, {bytes_per_sec}") {
        Ok(style) if bytes >= PROGRESS_BYTES_MIN => {
            ProgressBar::new(bytes).with_style(style).with_finish(ProgressFinish::AndClear)
        }
        _ => ProgressBar::hidden(),
    }
}

fn text(put: &Put<'_>) -> String {
    let outcome =
        put.version.map_or_else(|| "is unchanged; the file fits".to_owned(), |it| format!("is at version {it}"));
    let rows = put.rows.map(|rows| count(rows, "row") + ", ").unwrap_or_default();
    let line = format!(
        "{} {outcome}: {rows}{}, digest {}\n",
        put.name,
        HumanBytes(put.bytes),
        show::short_digest(&put.digest)
    );
    let mut lines = Vec::new();
    if let Some(model) = &put.model {
        lines.extend([("model", escape_controls(model.description)), ("steps", thousands(model.steps.into()))]);
        lines.push(match model.features {
            [] => ("features", "unnamed, so the handler must pass them in the order of training".to_owned()),
            names => ("features", escape_controls(&names.join(", "))),
        });
        let checked = format!("{} as predicted", count(model.checked_rows as u64, "row"));
        lines.extend((model.checked_rows > 0).then_some(("checked", checked)));
    }
    out::terminal::fit_lines(line, 2) + &out::properties(&lines)
}
