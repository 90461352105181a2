//! Which array of a file fills which fields of a row.
//!
//! A field's path has a number for each array that it is in, as `layers.0.weight.3`. An array of the file is named by the path with the
//! first few of these numbers, as `layers.0.weight` or `layers.weight`, and its dimensions stand for the others.

use std::collections::BTreeMap;
use std::ops::Range;

use ringfleet_control::{Shape, TypedField};
use ringfleet_records::{floats, names};

use crate::arrays::{Array, Member, label};
use crate::element::Element;
use crate::error::{Result, refuse};

/// The name of the only field of a row that is not a struct.
const VALUE: &str = "value";

/// A value, or a list of them, in a row.
pub(crate) struct Field {
    path: Vec<String>,
    offset: usize,
    length: Option<usize>,
    element: Element,
}

impl Field {
    /// The fields of a row. A schema comes from another process, so they are checked to lie within it.
    pub(crate) fn all(typed: &[TypedField], row_bytes: usize) -> Result<Vec<Self>> {
        let mut fields = Vec::new();
        for field in typed {
            Self::add(&field.name, field.offset_bytes.into(), &field.shape, row_bytes, &mut fields)?;
        }
        Ok(fields)
    }

    fn add(name: &str, offset: usize, shape: &Shape, row_bytes: usize, fields: &mut Vec<Self>) -> Result<()> {
        if offset.saturating_add(shape.bytes()) > row_bytes {
            refuse!("the table's field `{name}` lies outside its row");
        }
        let is_value = |shape: &Shape| {
            !matches!(shape, Shape::Array { .. } | Shape::Struct { .. }) || floats::format_of(shape).is_some()
        };
        let path = name.split('.').map(str::to_owned).collect();
        match shape {
            _ if shape.bytes() == 0 => {}
            Shape::Array { element, len } if is_value(element) => {
                fields.push(Self { path, offset, length: Some((*len).into()), element: Element::new(element) });
            }
            Shape::Array { element, len } => {
                for at in 0..usize::from(*len) {
                    Self::add(&format!("{name}.{at}"), offset + at * element.bytes(), element, row_bytes, fields)?;
                }
            }
            Shape::Struct { fields: inner, .. } if !is_value(shape) => {
                for field in inner {
                    let offset = offset + usize::from(field.offset_bytes);
                    Self::add(&format!("{name}.{}", field.name), offset, &field.shape, row_bytes, fields)?;
                }
            }
            _ => fields.push(Self { path, offset, length: None, element: Element::new(shape) }),
        }
        Ok(())
    }

    /// The names that its array may have, each with the field's index in that array. The last has no numbers.
    fn spellings(&self) -> Vec<(String, Vec<usize>)> {
        let numbers: Vec<usize> = self.path.iter().filter_map(|part| part.parse().ok()).collect();
        let spell = |kept: usize| {
            let mut seen = 0;
            let parts = self.path.iter().map(String::as_str).filter(|part| {
                let is_number = part.parse::<usize>().is_ok();
                seen += usize::from(is_number);
                !is_number || seen <= kept
            });
            (parts.collect::<Vec<_>>().join("."), numbers[kept..].to_vec())
        };
        (0..=numbers.len()).rev().map(spell).collect()
    }
}

/// An array of a file, or a field of a structured one.
pub(crate) struct Column<'a> {
    pub name: String,
    pub shape: Vec<usize>,
    pub array: &'a Array,
    pub member: &'a Member,
}

impl<'a> Column<'a> {
    pub(crate) fn all(arrays: &'a [Array]) -> Vec<Self> {
        let column = |array: &'a Array, member: &'a Member| {
            let parts = [array.name.as_str(), &member.name];
            let name = if parts.contains(&"") { parts.concat() } else { parts.join(".") };
            Self { name, shape: [&array.shape[..], &member.shape].concat(), array, member }
        };
        arrays.iter().flat_map(|array| array.members.iter().map(move |member| column(array, member))).collect()
    }
}

/// A column and where its values go.
pub(crate) struct Binding<'a> {
    pub column: &'a Column<'a>,
    pub rows: usize,
    /// For each of a row's values in C order, its offset in the row and its type.
    pub targets: Vec<(usize, &'a Element)>,
}

/// The fields that one column fills, by their index in it.
struct Group<'a> {
    name: String,
    fields: BTreeMap<Vec<usize>, &'a Field>,
}

/// Finds a column for every field. `renames` has the names of those that are not named as their field.
///
/// Of the row's `defaults`, those remain that stand in for absent columns.
pub(crate) fn bind<'a>(
    fields: &'a [Field],
    columns: &'a [Column<'a>],
    renames: &[(String, String)],
    defaults: &mut Vec<(&str, Range<usize>, &[u8])>,
) -> Result<Vec<Binding<'a>>> {
    let spellings: Vec<_> = fields.iter().map(Field::spellings).collect();
    let is_spelt = |name: &str| spellings.iter().flatten().any(|(spelling, _)| spelling == name);
    if let Some((field, _)) = renames.iter().find(|(field, _)| !is_spelt(field)) {
        refuse!("the table has no field `{field}`");
    }
    let free: Vec<usize> = (0..columns.len()).filter(|at| !is_spelt(&columns[*at].name)).collect();
    let named = |name: &str| (0..columns.len()).filter(|at| columns[*at].name == name).collect::<Vec<_>>();
    let alike = |name: &str| free.iter().copied().filter(|at| names::alike(&columns[*at].name, name)).collect();
    let bare = |spellings: &[(String, Vec<usize>)]| spellings[spellings.len() - 1].clone();
    let is_lone = matches!(columns, [column] if renames.is_empty() && spellings.iter().all(|own| {
        bare(own).0 == VALUE || column.name.is_empty() && bare(own).0 == bare(&spellings[0]).0
    }));

    let (mut groups, mut missing) = (BTreeMap::new(), Vec::new());
    for (field, own) in fields.iter().zip(&spellings) {
        let search = |find: &dyn Fn(&str) -> Vec<usize>| {
            own.iter().map(|spelling| (spelling.clone(), find(&spelling.0))).find(|(_, found)| !found.is_empty())
        };
        let renamed = own.iter().find_map(|it| Some((it, &renames.iter().find(|(field, _)| *field == it.0)?.1)));
        let ((name, index), found) = match renamed {
            _ if is_lone => (bare(own), vec![0]),
            Some((spelling, column)) => (spelling.clone(), named(column)),
            None => search(&named).or_else(|| search(&alike)).unwrap_or_else(|| (bare(own), Vec::new())),
        };
        if !found.is_empty() || renamed.is_some() {
            defaults.retain(|(_, place, _)| !place.contains(&field.offset));
        }
        match found[..] {
            [] => missing.push((field.offset, renamed.map_or(name, |(_, column)| column.clone()))),
            [at] => {
                let group = groups.entry((at, name.clone())).or_insert_with(|| Group { name, fields: BTreeMap::new() });
                group.fields.insert(index, field);
            }
            [a, b, ..] => refuse!("arrays `{}` and `{}` both match `{name}`", columns[a].name, columns[b].name),
        }
    }
    // Only an array says how many rows there are.
    missing.retain(|(offset, _)| groups.is_empty() || !defaults.iter().any(|(_, place, _)| place.contains(offset)));
    if !missing.is_empty() {
        let mut missing = Vec::from_iter(missing.into_iter().map(|(_, name)| name));
        missing.sort();
        missing.dedup();
        let (missing, found) = (names::list(&missing), columns.iter().map(|column| &column.name).collect::<Vec<_>>());
        match &found[..] {
            [] => refuse!("no array {missing}; the file has none"),
            [name] if name.is_empty() => {
                refuse!("a lone array cannot fill {missing}; save a structured array, or one per field")
            }
            _ => refuse!("no array {missing}; the arrays are {}", names::list(&found)),
        }
    }
    groups.into_iter().map(|((at, _), group)| group.bind(&columns[at])).collect()
}

impl<'a> Group<'a> {
    fn bind(self, column: &'a Column<'a>) -> Result<Binding<'a>> {
        let (field, array, dtype) = (&self.name, label(&column.name), &column.member.dtype);
        let mut dimensions = Vec::new();
        if let Some((index, last)) = self.fields.last_key_value() {
            dimensions.extend(index.iter().map(|at| at.saturating_add(1)).chain(last.length));
        }
        let mut targets = Vec::new();
        for Field { offset, length, element, .. } in self.fields.values() {
            if !element.takes(dtype) {
                refuse!("{array} is of type {dtype}, which cannot fill field `{field}` of type {element}");
            }
            targets.extend((0..length.unwrap_or(1)).map(|at| (offset + at * element.bytes, element)));
        }
        if dimensions.iter().try_fold(1_usize, |all, length| all.checked_mul(*length)) != Some(targets.len()) {
            refuse!("{array} cannot fill only a part of field `{field}`");
        }
        let rows = match column.shape.split_first() {
            _ if column.shape == dimensions => 1,
            Some((rows, rest)) if rest == dimensions => *rows,
            _ => {
                let rest: String = dimensions.iter().map(|length| format!(", {length}")).collect();
                let single = if rest.is_empty() { String::new() } else { format!(", or {dimensions:?} for one row") };
                refuse!("{array} has shape {:?}, but field `{field}` needs [rows{rest}]{single}", column.shape)
            }
        };
        Ok(Binding { column, rows, targets })
    }
}
