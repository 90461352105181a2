//! The device code of actor types, made from the same text as their native functions.

use std::sync::Arc;

use ringfleet_actor::loaded::{ActorType, Loaded};
use ringfleet_actor::{Combiner, TypeDescriptor};
use ringfleet_ir::Program;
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
    translate(ty, ty.code.file, ty.program(), |program| [ty.combiners(program), ty.handled_combiners()])
}

/// The same of an uploaded type.
///
/// # Errors
/// As [`device_type`].
pub fn uploaded_device_type(code: &Arc<Loaded>) -> Result<DeviceType, CudaError> {
    let ty = ActorType::Loaded(code.clone());
    let file = &code.package().program.file;
    translate(code.descriptor(), file, ty.program(), |program| [ty.combiners(program), ty.handled_combiners()])
}

/// `combiners` gives those of the kinds that are sent, and of those that are handled.
fn translate(
    ty: &TypeDescriptor,
    file: &str,
    program: Result<Program, ringfleet_ir::Error>,
    combiners: impl FnOnce(&Program) -> [Vec<(u16, Combiner)>; 2],
) -> Result<DeviceType, CudaError> {
    let made = program.and_then(|program| {
        let (code, [sent, handled]) = (ringfleet_ir::cuda::device_code(&program)?, combiners(&program));
        Ok(DeviceType { layout_hash: ty.layout_hash, ..code.into() }
            .with_combiners(&sent)
            .with_handled_combiners(&handled))
    });
    let made = if wants_hot_path()? { made } else { made.map(DeviceType::without_hot_path) };
    made.map_err(|error| CudaError::NoDeviceCode {
        name: ty.name,
        at: format!("{file}:{}", error.line),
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
