//! `ringfleet table put NAME FILE`

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use ringfleet_client::tables::{NewTable, TableSchema};
use ringfleet_records::ErrorKind;
use ringfleet_tables::{
    Activation, ImportOptions, Imported, ModelCheck, ModelOptions, Precision, Rounds, import_file, row_error_kind,
};
use serde::Serialize;

use super::{explain, show};
use crate::app::{App, Cluster};
use crate::error::{CtlError, CtlResult};
use crate::files::{DecimalMark, assignment, count};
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
    /// Refuse the model unless it gives the library's predictions for these rows, which have a column for each feature.
    #[arg(long, value_name = "ROWS", help_heading = "Models")]
    check: Option<PathBuf>,
    /// The column of ROWS with the predictions, or one for each output [default: prediction, or prediction_0 and so on].
    #[arg(long, value_name = "COLUMN,...", value_delimiter = ',', requires = "check", help_heading = "Models")]
    prediction: Vec<String>,
    /// The largest difference that passes the check [default: 1e-5 of the predictions' size].
    #[arg(long, value_name = "NUMBER", requires = "check", help_heading = "Models")]
    tolerance: Option<f64>,
    /// The value that stood for a missing one in training: nan, a marker, or 0 for XGBoost on a sparse matrix.
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true, help_heading = "Models")]
    missing: Option<f32>,
    /// After XGBoost's early stopping, score up to the best round or with all [default: as Python does].
    #[arg(long, value_name = "best|all", help_heading = "Models")]
    rounds: Option<Rounds>,
    /// The type of the features that LightGBM or histogram gradient boosting gets [default: f32].
    #[arg(long, value_name = "f32|f64", help_heading = "Models")]
    precision: Option<Precision>,
    /// The names of the features in the order of training, if the file has none or others than the handler.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = "Models")]
    features: Vec<String>,
    /// A feature's categories in the order of their codes, if the file lacks them. Repeatable.
    #[arg(long, value_name = "FEATURE=VALUE,...", value_parser = assignment, help_heading = "Models")]
    categories: Vec<(String, String)>,
    /// The handler passes a category that is a number, such as a month, as that number and not as its code.
    #[arg(long, help_heading = "Models")]
    category_values: bool,
    /// What follows each hidden layer: relu, tanh, sigmoid, exp or identity.
    #[arg(long, value_name = "NAME", help_heading = "Dense networks")]
    activation: Option<Activation>,
    /// What follows the last layer, which may also be softmax [default: identity].
    #[arg(long, value_name = "NAME", help_heading = "Dense networks")]
    output_activation: Option<Activation>,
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
        let version = cluster.client.put_table(new, timeout).await.map_err(|error| explain(&attempt, error))?;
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

impl PutArgs {
    fn model_options(&self) -> ModelOptions {
        let mut options = self.missing.into_iter().fold(ModelOptions::default(), ModelOptions::missing);
        (options.activation, options.output) = (self.activation, self.output_activation);
        (options.rounds, options.precision) = (self.rounds, self.precision);
        (options.features, options.category_values) = (self.features.clone(), self.category_values);
        let split =
            |(feature, values): &(String, String)| (feature.clone(), values.split(',').map(str::to_owned).collect());
        options.categories = self.categories.iter().map(split).collect();
        options.check = self.check.as_ref().map(|path| {
            let mut check = self.tolerance.into_iter().fold(ModelCheck::file(path), ModelCheck::tolerance);
            check.predictions.clone_from(&self.prediction);
            check
        });
        options
    }

    fn file_name(&self) -> String {
        let name = self.file.file_name().unwrap_or(self.file.as_os_str()).to_string_lossy();
        if name == "-" { "stdin".to_owned() } else { name.into_owned() }
    }
}

async fn read(app: &App, args: &PutArgs, schema: &TableSchema) -> CtlResult<Imported> {
    let mut options = ImportOptions::default();
    options.model = args.model_options();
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
        lines.extend((!model.features.is_empty()).then(|| ("features", escape_controls(&model.features.join(", ")))));
        let checked = format!("{} as predicted", count(model.checked_rows as u64, "row"));
        lines.extend((model.checked_rows > 0).then_some(("checked", checked)));
    }
    out::terminal::fit_lines(line, 2) + &out::properties(&lines)
}
