//! The device code of actor types, made from the same text as their native functions.

use ringfleet_actor::TypeDescriptor;
use ringfleet_kernels::DeviceType;

use super::error::CudaError;

const HOT_PATH_VARIABLE: &str = "RINGFLEET_GPU_HOT_PATH";

/// Whether the environment leaves the warp path on. A device asks when it starts, so that a wrong value is not taken for a type without code.
///
/// # Errors
/// [`CudaError::Setting`].
pub fn wants_hot_path() -> Result<bool, CudaError> {
    match super::safe_mode::switch(HOT_PATH_VARIABLE) {
        None => Ok(true),
        Some(value) if value == "on" || value == "off" => Ok(value == "on"),
        Some(value) => Err(CudaError::Setting {
            variable: HOT_PATH_VARIABLE,
            value: value.display().to_string(),
            allowed: "on or off",
        }),
    }
}

/// The device code of a type.
///
/// # Errors
/// [`CudaError::NoDeviceCode`] with the file and line of what cannot be translated, or [`CudaError::Setting`].
pub fn device_type(ty: &TypeDescriptor) -> Result<DeviceType, CudaError> {
    let made = ty.program().and_then(|program| {
        let code = ringfleet_ir::cuda::device_code(&program)?;
        let made = DeviceType { layout_hash: ty.layout_hash, ..code.into() };
        Ok(made.with_combiners(&ty.combiners(&program)).with_handled_combiners(&ty.handled_combiners()))
    });
    let made = if wants_hot_path()? { made } else { made.map(DeviceType::without_hot_path) };
    made.map_err(|error| CudaError::NoDeviceCode {
        name: ty.name,
        at: format!("{}:{}", ty.code.file, error.line),
        text: error.text,
    })
}

/// The code of those types that have any, in their order: what a device process has.
#[must_use]
pub fn runnable(types: impl IntoIterator<Item = &'static TypeDescriptor>) -> Vec<DeviceType> {
    types.into_iter().filter_map(|ty| device_type(ty).ok()).collect()
}

/// The device code of these types, in their order: the n-th is type number n of the device.
///
/// # Errors
/// [`CudaError::NoDeviceCode`] for the first type that has none.
pub fn device_types(types: &[&'static TypeDescriptor]) -> Result<Vec<DeviceType>, CudaError> {
    types.iter().map(|ty| device_type(ty)).collect()
}
