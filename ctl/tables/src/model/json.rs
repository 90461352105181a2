//! Members of a model that has been parsed as JSON or UBJSON.

use serde_json::Value;

use crate::error::{Error, Result};

pub(super) fn member<'a, T>(object: &'a Value, name: &str, read: impl FnOnce(&'a Value) -> Option<T>) -> Result<T> {
    read(&object[name]).ok_or_else(|| Error::new(format_args!("`{name}` is missing or invalid")))
}

pub(super) fn items<T>(array: &Value, read: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    array.as_array()?.iter().map(read).collect()
}

pub(super) fn list<T>(object: &Value, name: &str, read: impl Fn(&Value) -> Option<T>) -> Result<Vec<T>> {
    member(object, name, |array| items(array, read))
}

/// XGBoost's parameters are strings.
pub(super) fn index(value: &Value) -> Option<usize> {
    value.as_str().map_or_else(|| value.as_u64()?.try_into().ok(), |text| text.parse().ok())
}

/// From JSON it is still text, so that it is rounded only once.
pub(super) fn float(value: &Value) -> Option<f32> {
    value.as_str().map_or_else(|| Some(value.as_f64()? as f32), |text| text.parse().ok())
}

pub(super) fn double(value: &Value) -> Option<f64> {
    value.as_str().map_or_else(|| value.as_f64(), |text| text.parse().ok())
}

pub(super) fn flag(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| value.as_u64().filter(|number| *number <= 1).map(|number| number == 1))
}

/// A string, number or boolean.
pub(super) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}
