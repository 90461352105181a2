//! Models in the formats of their libraries, to the encoding that handlers score with.

mod dense;
mod forest;
mod lightgbm;
mod ubjson;
mod xgboost;

use std::fmt;
use std::io::Cursor;
use std::str::FromStr;

use ringfleet_abi::model::{self as abi, STEPS_MAX};

use crate::arrays::Container;
use crate::error::{Error, Result, refuse};

/// Signatures of files that users may expect to work, and what to do instead.
const UNSUPPORTED: [(&[u8], &str); 11] = [
    (b"\x80", "it is a Python pickle; save the model with `save_model`, or its weights as safetensors"),
    (b"binf", "it is in XGBoost's old binary format; save it under a name that ends in .json or .ubj"),
    (b"booster[", "it is a dump of XGBoost, which lacks the objective; write the model with `save_model`"),
    (b"[", "it is a JSON array, as from XGBoost's `dump_model`; write the model with `save_model`"),
    (b"CBM1", "CatBoost models are not supported"),
    (b"\x89HDF", "HDF5 files are not supported; save the weights as safetensors"),
    (b"\x08", "ONNX models are not supported; save the weights as safetensors"),
    (b"\x1f\x8b", "it is compressed with gzip; decompress it first"),
    (b"\x28\xb5\x2f\xfd", "it is compressed with zstd; decompress it first"),
    (b"\xff\xfe", "it is UTF-16 text; save it as UTF-8"),
    (b"\xfe\xff", "it is UTF-16 text; save it as UTF-8"),
];

/// A function that a dense network applies to the outputs of a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Activation {
    /// `x`
    Identity,
    /// `max(x, 0)`
    Relu,
    /// `1 / (1 + exp(-x))`
    Sigmoid,
    /// The hyperbolic tangent.
    Tanh,
    /// `exp(x)`
    Exp,
}

impl Activation {
    const ALL: [Self; 5] = [Self::Identity, Self::Relu, Self::Sigmoid, Self::Tanh, Self::Exp];

    fn name_and_code(self) -> (&'static str, u32) {
        match self {
            Self::Identity => ("identity", abi::IDENTITY),
            Self::Relu => ("relu", abi::RELU),
            Self::Sigmoid => ("sigmoid", abi::SIGMOID),
            Self::Tanh => ("tanh", abi::TANH),
            Self::Exp => ("exp", abi::EXP),
        }
    }
}

impl fmt::Display for Activation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name_and_code().0)
    }
}

impl FromStr for Activation {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match Self::ALL.into_iter().find(|known| known.name_and_code().0.eq_ignore_ascii_case(name)) {
            Some(activation) => Ok(activation),
            None => {
                refuse!("the activation `{name}` is not supported; there are identity, relu, sigmoid, tanh and exp")
            }
        }
    }
}

/// What the file of a dense network does not say. Tree models take none of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ModelOptions {
    /// Follows each layer but the last. Required if there are several layers.
    pub activation: Option<Activation>,
    /// Follows the last layer. By default nothing does.
    pub output: Option<Activation>,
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
}

/// A model that is ready for a `Model<N>`.
#[derive(Clone)]
pub struct ImportedModel {
    words: Vec<u32>,
    description: String,
    feature_names: Vec<String>,
}

impl ImportedModel {
    /// What `NewTable::model` and `TestRuntime::put_model` take.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        bytemuck::cast_slice(&self.words)
    }

    /// One line about its library, objective and size.
    #[must_use]
    pub fn description(&self) -> &str {
        &self.description
    }

    /// The names of its features in the order that a handler passes them. Empty if the file has none.
    #[must_use]
    pub fn feature_names(&self) -> &[String] {
        &self.feature_names
    }

    /// How many of an invocation's 131,072 steps one score takes.
    #[must_use]
    pub fn steps(&self) -> u32 {
        abi::steps(&self.words).unwrap_or(0)
    }

    /// What `ctx.score` returns for these features, on any device.
    ///
    /// # Panics
    /// If their number is not the model's.
    #[must_use]
    pub fn score(&self, features: &[f32]) -> f32 {
        assert_eq!(features.len(), self.words[2] as usize, "the number of features");
        abi::score(&self.words, features)
    }
}

impl fmt::Debug for ImportedModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ImportedModel").field(&self.description).finish()
    }
}

/// Imports a model of so many features from the content of its file: XGBoost's JSON or UBJSON, LightGBM's text, or the weights of a
/// dense network as safetensors or `.npz`.
///
/// # Errors
/// The file is damaged, the model has another number of features, or it is of a kind or size that is not supported.
pub fn import_model(bytes: &[u8], features: usize, options: &ModelOptions) -> Result<ImportedModel> {
    if !(1..=abi::FEATURES_MAX).contains(&features) {
        refuse!("a model has 1 to {} features, not {features}", abi::FEATURES_MAX);
    }
    let model = match Container::of(bytes) {
        Some(container) => dense::import(container, &mut Cursor::new(bytes), features, options)?,
        None => import_trees(bytes, features, options)?,
    };
    abi::check(&model.words, features).map_err(|problem| Error::new(problem).at("the imported model is invalid"))?;
    Ok(model)
}

fn import_trees(bytes: &[u8], features: usize, options: &ModelOptions) -> Result<ImportedModel> {
    let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii_start();
    let model = match text {
        [] => refuse!("it is empty"),
        [b'{', b'L' | b'l' | b'I' | b'i' | b'U', ..] => xgboost::import(&ubjson::parse(text)?, features)?,
        [b'{', ..] => {
            let parsed = ringfleet_records::json::parse_exact(&String::from_utf8_lossy(text));
            xgboost::import(&parsed.map_err(|error| Error::new(error).at("it is not valid JSON"))?, features)?
        }
        [b't', b'r', b'e', b'e', next, ..] if next.is_ascii_whitespace() => {
            lightgbm::import(&String::from_utf8_lossy(text), features)?
        }
        _ => match UNSUPPORTED.iter().find(|(signature, _)| text.starts_with(signature)) {
            Some((_, advice)) => refuse!("{advice}"),
            None => refuse!("it is not a model of XGBoost (JSON or UBJSON) or LightGBM (text), nor safetensors"),
        },
    };
    if *options != ModelOptions::default() {
        refuse!("a tree model takes no activation or output, because its objective decides them");
    }
    Ok(model)
}

/// What comes before the trees or layers. The score is `output(scale * (base + sum))`.
struct Header {
    features: usize,
    output: Activation,
    base: f32,
    scale: f32,
}

impl Header {
    fn words(&self, kind: u32, steps: u64, count: usize) -> Result<Vec<u32>> {
        if steps > u64::from(STEPS_MAX) {
            refuse!("a score takes {steps} steps, and a handler may take {STEPS_MAX}; train a smaller model");
        }
        if !self.base.is_finite() || !self.scale.is_finite() {
            refuse!("its base score or scale is not a finite number");
        }
        let (output, base, scale) = (self.output.name_and_code().1, self.base.to_bits(), self.scale.to_bits());
        Ok(vec![abi::MAGIC, kind, self.features as u32, steps as u32, output, base, scale, count as u32])
    }
}

fn check_features(found: usize, names: &[String], wanted: usize) -> Result<()> {
    if found != wanted {
        let names =
            if names.is_empty() { String::new() } else { format!(" ({})", ringfleet_records::names::list(names)) };
        refuse!("it has {found} features{names}, but the table takes {wanted}");
    }
    Ok(())
}
