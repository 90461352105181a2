//! Imports rows and models for shared tables from the files that users have. Internal to Ringfleet: `ringfleet::tables` lists what is
//! public.
//!
//! | Module | Job |
//! |---|---|
//! | `import` | Recognises a file, and reads it as its table's schema demands |
//! | `arrays` | The named arrays of NumPy and safetensors files |
//! | `fields`, `fill` | Which array fills which field, and the rows that result |
//! | `grid` | One array with its shape, for the sample applications |
//! | `model` | XGBoost, LightGBM, scikit-learn, ONNX and dense networks to the encoding of `ringfleet_abi::model` |
//!
//! CSV, JSON Lines and Parquet are read by `ringfleet-records`.

#![warn(unreachable_pub)]

mod arrays;
mod element;
mod error;
mod fields;
mod fill;
mod grid;
mod import;
mod model;
#[cfg(test)]
mod tests;

pub use error::{Error, row_error_kind};
pub use grid::import_grid;
pub use import::{ImportOptions, Imported, import_bytes, import_declared, import_file};
pub use model::{Activation, ImportedModel, ModelCheck, ModelOptions, Precision, Rounds, describe_model, import_model};
