//! Windows and sketches for CPython, and their templates for compiled handlers.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use ringfleet_actor::prelude::*;
use ringfleet_ir::summaries::{Kind, Spec};
use serde_json::{Map, Value, json};

macro_rules! templates {
    ($($field:ident: $name:ident $kind:literal),*) => {
        $(#[summary(template = $kind)] pub struct $name;)*

        /// A template of each kind, which the Python compiler instantiates with a summary's settings.
        #[plain]
        #[derive(Default)]
        pub struct Templates { $(pub $field: $name),* }
    };
}

templates!(sliding: Sliding "sliding", decay: Decay "decay", last: Last "last", distinct: Distinct "distinct",
    quantiles: Quantiles "quantiles", top: Top "top", map: Keyed "map", alarm: Alarm "alarm",
    rolling: Rolling "rolling", buckets: Buckets "buckets");

/// Puts every method of every kind into the library's program.
#[device_fn]
pub fn use_all(all: &mut Templates) {
    Sliding::__use_all(&mut all.sliding);
    Decay::__use_all(&mut all.decay);
    Last::__use_all(&mut all.last);
    Distinct::__use_all(&mut all.distinct);
    Quantiles::__use_all(&mut all.quantiles);
    Top::__use_all(&mut all.top);
    Keyed::__use_all(&mut all.map);
    Alarm::__use_all(&mut all.alarm);
    Rolling::__use_all(&mut all.rolling);
    Buckets::__use_all(&mut all.buckets);
}

/// Describes each kind to the Python compiler: the name of its template, and the fields of its state.
pub fn described() -> Value {
    let describe = |kind: Kind| {
        let definition = kind.definition();
        let fields = Vec::from_iter(definition.fields.iter().map(|it| json!([it.name, it.ty, it.is_array])));
        (definition.name.to_owned(), json!({ "template": Spec::template(kind).to_string(), "fields": fields }))
    };
    Map::from_iter(Kind::ALL.map(describe)).into()
}

/// The name of the summary with these options.
#[pyfunction]
pub fn summary_name(options: Vec<(String, String)>) -> PyResult<String> {
    let options = Vec::from_iter(options.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    Spec::of_options(&options).map(|spec| spec.to_string()).map_err(PyValueError::new_err)
}

/// Runs a method of the named summary. Returns the new state, and the bits of the method's result or of its fields.
#[pyfunction]
pub fn summary_call(name: &str, state: &[u8], method: &str, args: Vec<u64>) -> PyResult<(Vec<u8>, Vec<u64>)> {
    let (spec, mut state) = (Spec::of_name(name).filter(|spec| spec.bytes() == state.len()), state.to_vec());
    let result = spec.and_then(|spec| spec.call(&mut state, method, &args));
    result.map(|result| (state, result)).ok_or_else(|| PyValueError::new_err(format!("{name} has no such `{method}`")))
}

/// The longest span with its lag that the named summary is read with, or `None` if it does not keep what the method needs.
#[pyfunction]
pub fn summary_reach_ms(name: &str, method: &str) -> Option<u64> {
    Spec::of_name(name).filter(|spec| spec.keeps(method))?.length_ms()
}

/// Milliseconds of a duration such as `5m`.
#[pyfunction]
pub fn duration_ms(text: &str) -> PyResult<u64> {
    ringfleet_ir::summaries::duration_ms(text).map_err(PyValueError::new_err)
}
