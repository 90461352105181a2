//! What a model's file does not say.

use std::path::PathBuf;
use std::str::FromStr;

use super::Activation;
use crate::error::{Error, Result, refuse};

/// The rounds to score with, of an XGBoost model that was stopped early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rounds {
    /// Up to the best, as R and the scikit-learn wrappers predict.
    Best,
    /// All, as Python's `Booster` predicts.
    All,
}

impl FromStr for Rounds {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "best" => Ok(Self::Best),
            "all" => Ok(Self::All),
            _ => refuse!("the rounds are `best` or `all`, not `{name}`"),
        }
    }
}

/// The type of the features that a library with `f64` thresholds is given. It decides the side of the one `f32` nearest to a threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Precision {
    /// The library gets the same `f32` as the handler passes.
    F32,
    /// The handler's `f32` stands for its shortest decimal, such as 0.15, which the library gets as an `f64`.
    F64,
}

impl FromStr for Precision {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "f32" => Ok(Self::F32),
            "f64" => Ok(Self::F64),
            _ => refuse!("the precision is `f32` or `f64`, not `{name}`"),
        }
    }
}

/// What the file of a model does not say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ModelOptions {
    /// Follows each layer of a dense network but the last. Required if there are several layers.
    pub activation: Option<Activation>,
    /// Follows the last layer. By default nothing does.
    pub output: Option<Activation>,
    /// By default, a file of XGBoost's scikit-learn wrappers ends at the best round, and any other has all.
    pub rounds: Option<Rounds>,
    /// By default [`Precision::F32`], with a warning if that matters.
    pub precision: Option<Precision>,
    /// The names of the features in the order of training, in place of those in the file.
    pub features: Vec<String>,
    /// Features whose categories the file lacks, each with them in the order of their codes.
    pub categories: Vec<(String, Vec<String>)>,
    /// The handler passes a category that is a number as that number, and not as its code.
    pub category_values: bool,
    /// Rows on which the model must give the library's predictions.
    pub check: Option<ModelCheck>,
    /// The bits of an `f32`.
    pub(crate) missing: Option<u32>,
    pub(crate) is_encoded: bool,
}

impl ModelOptions {
    /// Sets the activation of the hidden layers.
    #[must_use]
    pub fn activation(self, activation: Activation) -> Self {
        Self { activation: Some(activation), ..self }
    }

    /// Sets the activation of the last layer.
    #[must_use]
    pub fn output(self, output: Activation) -> Self {
        Self { output: Some(output), ..self }
    }

    /// Makes trees treat this value like NaN. That is XGBoost's parameter `missing`, or 0 if it was trained on a sparse matrix.
    #[must_use]
    pub fn missing(self, marker: f32) -> Self {
        Self { missing: Some(marker.to_bits()), ..self }
    }

    /// For a caller that encodes its rows as [`describe_model`](crate::describe_model) says. Every category is then a code, and thresholds
    /// that would share an `f32` each get their own.
    #[doc(hidden)]
    #[must_use]
    pub fn encoded(self) -> Self {
        Self { is_encoded: true, ..self }
    }
}

/// Rows with the library's own predictions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ModelCheck {
    /// The column of each output. By default `prediction`, or `prediction_0`, `prediction_1` and so on.
    pub predictions: Vec<String>,
    /// As [`ImportOptions::encoding`](crate::ImportOptions::encoding).
    pub encoding: Option<String>,
    /// As [`ImportOptions::decimal_mark`](crate::ImportOptions::decimal_mark).
    pub decimal_mark: Option<char>,
    pub(super) rows: CheckRows,
    /// The bits of an `f64`.
    pub(super) tolerance: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CheckRows {
    File(PathBuf),
    Json(String),
}

impl ModelCheck {
    /// A CSV, JSON Lines or Parquet file. It has a column for each feature, with the values that the library was given.
    #[must_use]
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self::of(CheckRows::File(path.into()))
    }

    /// A JSON array of rows. Each is an array of the features in the order of training, and then the predictions.
    #[doc(hidden)]
    #[must_use]
    pub fn json(rows: String) -> Self {
        Self::of(CheckRows::Json(rows))
    }

    fn of(rows: CheckRows) -> Self {
        Self { predictions: Vec::new(), encoding: None, decimal_mark: None, rows, tolerance: None }
    }

    /// Sets the largest difference that passes. By default it is 1e-5 of the prediction, or of their mean magnitude if that is larger.
    #[must_use]
    pub fn tolerance(self, difference: f64) -> Self {
        Self { tolerance: Some(difference.to_bits()), ..self }
    }
}
