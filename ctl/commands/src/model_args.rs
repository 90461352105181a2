//! The flags of the commands that import a model.

use std::path::PathBuf;

use clap::Args;
use ringfleet_tables::{Activation, ModelCheck, ModelOptions, Precision, Rounds};

use crate::files::assignment;

/// What the file of a model does not say. The importer's warnings name these options.
#[derive(Clone, Debug, Default, Args)]
pub struct ModelArgs {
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

impl ModelArgs {
    /// The options of the import.
    #[must_use]
    pub fn options(&self) -> ModelOptions {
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
}
