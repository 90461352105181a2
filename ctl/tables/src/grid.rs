//! One array of numbers with its shape, for the sample applications.

use std::io::Cursor;

use crate::arrays::Container;
use crate::element::Number;
use crate::error::{Result, refuse};

/// The shape, and the values in C order, of the only array in a NumPy or safetensors file.
///
/// # Errors
/// The file is of another kind or damaged, or it has other than one array of at most `values_max` numbers.
pub fn import_grid(bytes: &[u8], values_max: usize) -> Result<(Vec<usize>, Vec<f32>)> {
    let Some(container) = Container::of(bytes) else {
        refuse!("it is not a NumPy or safetensors file; write the array with `numpy.save`")
    };
    let mut source = Cursor::new(bytes);
    let arrays = container.arrays(&mut source)?;
    let [array] = arrays.as_slice() else { refuse!("it has {} arrays instead of one", arrays.len()) };
    let member = match array.members.as_slice() {
        [member] if member.name.is_empty() => member,
        _ => refuse!("the array has records instead of numbers"),
    };
    if member.dtype.number(&[0], false).is_none() {
        refuse!("the array has the type {} instead of numbers", member.dtype);
    }
    if array.items() > values_max {
        refuse!("the array has {} values, and the limit is {values_max}", array.items());
    }
    let mut values = vec![0.0; array.items()];
    array.for_each_item(&mut source, &mut |at, item| {
        values[at] = match member.dtype.number(item, member.is_big_endian) {
            Some(Number::Int(value)) => value as f32,
            Some(Number::Float(value)) => value as f32,
            None => f32::NAN,
        };
        Ok(())
    })?;
    Ok((array.shape.clone(), values))
}
