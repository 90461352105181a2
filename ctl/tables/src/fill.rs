//! Rows from the arrays of a file. Only the rows are held in memory.

use ringfleet_control::TypedField;
use ringfleet_control::tables::TABLE_BYTES_MAX;
use ringfleet_records::{Layout, names};

use crate::arrays::{Container, Source, label};
use crate::element::Dtype;
use crate::error::{Result, of_io, refuse};
use crate::fields::{self, Binding, Column, Field};

/// The rows, and warnings.
pub(crate) fn rows(
    container: Container,
    source: &mut dyn Source,
    (typed, layout): (&[TypedField], &Layout),
    renames: &[(String, String)],
) -> Result<(Vec<u8>, Vec<String>)> {
    let (row_bytes, mut defaults) = (layout.bytes(), Vec::from_iter(layout.defaults()));
    let (arrays, fields) = (container.arrays(source)?, Field::all(typed, row_bytes)?);
    let columns = Column::all(&arrays);
    let bindings = fields::bind(&fields, &columns, renames, &mut defaults)?;
    let Some(first) = bindings.first() else { refuse!("the table has no fields") };
    if let Some(other) = bindings.iter().find(|other| other.rows != first.rows) {
        let (a, b) = (label(&first.column.name), label(&other.column.name));
        refuse!("the number of rows is {} in {a}, but {} in {b}", first.rows, other.rows);
    }
    let (mut bytes, size) = (Vec::new(), first.rows.saturating_mul(row_bytes));
    reserve(&mut bytes, size)?;
    bytes.resize(size, 0);
    for (_, place, default) in &defaults {
        (0..first.rows).for_each(|row| bytes[row * row_bytes..][place.clone()].copy_from_slice(default));
    }

    for array in &arrays {
        let own: Vec<_> = bindings.iter().filter(|binding| std::ptr::eq(binding.column.array, array)).collect();
        match own[..] {
            [] => {}
            [binding] if binding.is_verbatim(row_bytes) => {
                array.read(source, &mut |data| data.read_exact(&mut bytes).map_err(of_io))?;
            }
            _ => array.for_each_item(source, &mut |position, item| {
                own.iter().try_for_each(|binding| binding.put(position, item, row_bytes, &mut bytes))
            })?,
        }
    }
    let is_unused = |column: &&Column<'_>| bindings.iter().all(|binding| binding.column.name != column.name);
    let unused: Vec<_> = columns.iter().filter(is_unused).map(|column| &column.name).collect();
    let warning = (!unused.is_empty()).then(|| format!("no field takes {}", names::list(&unused)));
    let absent = Vec::from_iter(defaults.iter().map(|(name, ..)| *name));
    let absent =
        (!absent.is_empty()).then(|| format!("no array {}, so every row gets its default", names::list(&absent)));
    Ok((bytes, warning.into_iter().chain(absent).collect()))
}

/// Makes room for more bytes of a table.
pub(crate) fn reserve(bytes: &mut Vec<u8>, more: usize) -> Result<()> {
    let size = bytes.len().saturating_add(more);
    if size as u64 > TABLE_BYTES_MAX {
        refuse!("its rows take more than the {} GiB that a table may have", TABLE_BYTES_MAX >> 30);
    }
    if bytes.try_reserve(more).is_err() && bytes.try_reserve_exact(more).is_err() {
        refuse!("there is not enough memory for {size} bytes of rows");
    }
    Ok(())
}

impl Binding<'_> {
    /// Whether the array's bytes are the table's.
    fn is_verbatim(&self, row_bytes: usize) -> bool {
        let Column { array, member, .. } = self.column;
        let size = member.dtype.bytes();
        !array.is_fortran
            && !member.is_big_endian
            && member.name.is_empty()
            && self.targets.len() * size == row_bytes
            && self
                .targets
                .iter()
                .enumerate()
                .all(|(at, target)| target.0 == at * size && target.1.dtype == member.dtype)
    }

    /// Writes the column's values of one item of its array.
    fn put(&self, position: usize, item: &[u8], row_bytes: usize, rows: &mut [u8]) -> Result<()> {
        let Column { name, member, .. } = self.column;
        let (dtype, count) = (&member.dtype, member.shape.iter().product::<usize>());
        let size = dtype.bytes();
        for inner in 0..count {
            let (at, value) = (position * count + inner, &item[member.offset + inner * size..][..size]);
            let (row, (offset, element)) = (at / self.targets.len(), self.targets[at % self.targets.len()]);
            let into = &mut rows[row * row_bytes + offset..][..element.bytes];
            if element.dtype == *dtype && !member.is_big_endian {
                into.copy_from_slice(value);
            } else if element.put(dtype, value, member.is_big_endian, into).is_none() {
                let (value, index) = (dtype.show(value, member.is_big_endian), self.index(at));
                let is_rounding = matches!(element.dtype, Dtype::Narrow(_));
                let advice = if is_rounding { " exactly; round the array to that type first" } else { "" };
                refuse!(
                    "{} of type {dtype} has {value} at {index:?}, which {element} cannot hold{advice}",
                    label(name)
                );
            }
        }
        Ok(())
    }

    /// The index of the value at this position in C order.
    fn index(&self, position: usize) -> Vec<usize> {
        let shape = &self.column.shape;
        (0..shape.len()).map(|at| position / shape[at + 1..].iter().product::<usize>() % shape[at]).collect()
    }
}
