//! The layouts of large states and bulk messages, whose offsets and lengths do not fit the 16 bits of a [`FieldReport`](super::FieldReport).
//!
//! [`TypeReport`] is released and takes no new field. So it lists no fields for them, and has their layouts under keys that no field can have:
//!
//! | Map | Key | Value |
//! |---|---|---|
//! | `enums` | `#` and the message's name, if any | `bytes` |
//! | `enums` | that, `::` and a field's name | `offset`, and the length of each dimension under its index |
//! | `shapes` | the same | The type of one element |
//!
//! Only this file knows those keys. Other crates read any state or message, small or large, as a [`RecordLayout`].

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use super::report::{MessageReport, TypeReport};
use super::shape::{Shape, TypedField};

/// A field of a large state or bulk message. Nested structs are flattened, except in arrays.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LargeField {
    /// The name.
    pub name: String,
    /// Where it begins.
    pub offset_bytes: usize,
    /// The lengths of its nested arrays, outermost first.
    pub lengths: Vec<usize>,
    /// The type inside them.
    pub element: Shape,
}

impl LargeField {
    /// A field with these parts.
    #[must_use]
    pub fn new(name: String, offset_bytes: usize, lengths: Vec<usize>, element: Shape) -> Self {
        Self { name, offset_bytes, lengths, element }
    }

    /// Where it lies.
    #[must_use]
    pub fn bytes(&self) -> Range<usize> {
        let len = self.lengths.iter().fold(self.element.bytes(), |bytes, len| bytes.saturating_mul(*len));
        self.offset_bytes..self.offset_bytes.saturating_add(len)
    }

    fn carries_over_to(&self, new: &Self) -> bool {
        self.lengths == new.lengths && self.element.carries_over_to(&new.element)
    }
}

/// Its type, as in Rust.
impl fmt::Display for LargeField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", "[".repeat(self.lengths.len()), self.element)?;
        self.lengths.iter().rev().try_for_each(|len| write!(f, "; {len}]"))
    }
}

/// The size and the fields of a state or a message, wherever its type's report has them. No format has this type, so it may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordLayout {
    /// The size.
    pub bytes: usize,
    /// The fields. Those of a small record have no `lengths`: their `element` is their whole type.
    pub fields: Vec<LargeField>,
    /// Whether it is a bulk message or a state of over 4 KiB.
    pub is_large: bool,
}

impl RecordLayout {
    /// The layout of the type's state.
    #[must_use]
    pub fn of_state(ty: &TypeReport) -> Self {
        Self::new(ty.state_bytes as usize, ty.state_fields(), ty.large_fields(None))
    }

    /// The layout of a message that the type handles, replies with or publishes.
    #[must_use]
    pub fn of_message(ty: &TypeReport, message: &MessageReport) -> Self {
        Self::new(ty.message_bytes(message), ty.message_fields(message), ty.large_fields(Some(&message.name)))
    }

    /// A report has either kind of fields.
    fn new(bytes: usize, small: Vec<TypedField>, large: Option<Vec<LargeField>>) -> Self {
        let widen = |field: TypedField| LargeField::new(field.name, field.offset_bytes.into(), Vec::new(), field.shape);
        let is_large = large.is_some();
        Self { bytes, fields: small.into_iter().map(widen).chain(large.into_iter().flatten()).collect(), is_large }
    }
}

type Mapping = Vec<(Range<usize>, usize)>;

fn key_of(message: Option<&str>) -> String {
    format!("#{}", message.unwrap_or_default())
}

impl TypeReport {
    /// Whether a warp or a block runs its handlers.
    #[must_use]
    pub fn is_wide(&self) -> bool {
        matches!(self.width.as_str(), "warp" | "block")
    }

    /// The size of a message. [`MessageReport::payload_bytes`] saturates.
    #[must_use]
    pub fn message_bytes(&self, message: &MessageReport) -> usize {
        let bytes = self.enums.get(&key_of(Some(&message.name))).and_then(|entry| entry.get("bytes"));
        bytes.map_or(message.payload_bytes.into(), |bytes| *bytes as usize)
    }

    /// The fields of the message of this name, or of the state, by offset. `None` unless it is a bulk message or a state of over 4 KiB.
    #[must_use]
    pub fn large_fields(&self, message: Option<&str>) -> Option<Vec<LargeField>> {
        self.enums.get(&key_of(message))?;
        let prefix = key_of(message) + "::";
        let field = |(path, element): (&String, &Shape)| {
            let (name, extent) = (path.strip_prefix(&prefix)?, self.enums.get(path)?);
            let lengths = (0..).map_while(|at: usize| extent.get(&at.to_string())).map(|len| *len as usize).collect();
            Some(LargeField::new(name.to_owned(), *extent.get("offset")? as usize, lengths, element.clone()))
        };
        let mut fields: Vec<_> = self.shapes.iter().filter_map(field).collect();
        fields.sort_by_key(|field| field.offset_bytes);
        Some(fields)
    }

    /// Notes the size and the fields of the message of this name, or of the state.
    #[doc(hidden)]
    pub fn set_large_fields(&mut self, message: Option<&str>, bytes: usize, fields: Vec<LargeField>) {
        let key = key_of(message);
        for field in fields {
            let path = format!("{key}::{}", field.name);
            let lengths = field.lengths.iter().enumerate().map(|(at, len)| (at.to_string(), *len as u32));
            self.enums
                .insert(path.clone(), lengths.chain([("offset".to_owned(), field.offset_bytes as u32)]).collect());
            self.shapes.insert(path, field.element);
        }
        self.enums.insert(key, BTreeMap::from([("bytes".to_owned(), bytes as u32)]));
    }

    /// [`TypeReport::state_mapping`], if the state is large in either build.
    pub(super) fn large_state_mapping(&self, new: &Self) -> Option<Result<Mapping, String>> {
        let (before, after) = match (self.large_fields(None), new.large_fields(None)) {
            (None, None) => return None,
            (Some(before), Some(after)) => (before, after),
            _ => return Some(Err("the state has more than 4096 bytes in only one of the builds".to_owned())),
        };
        let map = |old: &LargeField| {
            let name = &old.name;
            match after.iter().find(|field| field.name == *name) {
                None => Err(format!("field `{name}` is missing")),
                Some(field) if old.carries_over_to(field) => Ok((old.bytes(), field.offset_bytes)),
                Some(field) => Err(format!("field `{name}` changes from {old} to {field}")),
            }
        };
        Some(before.iter().map(map).collect())
    }

    /// Checks that a message means the same in the build `new`, if it is a bulk message in either.
    pub(super) fn check_bulk_message(&self, new: &Self, message: &MessageReport) -> Result<(), String> {
        let [before, after] = [self, new].map(|ty| ty.large_fields(Some(&message.name)).unwrap_or_default());
        let is_same = |(old, new): (&LargeField, &LargeField)| {
            (&old.name, old.offset_bytes) == (&new.name, new.offset_bytes) && old.carries_over_to(new)
        };
        if (self.message_bytes(message), before.len()) == (new.message_bytes(message), after.len())
            && before.iter().zip(&after).all(is_same)
        {
            return Ok(());
        }
        Err(format!("the fields of the bulk message `{}` change", message.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scalar;

    fn build(fields: &[(&str, usize, &[usize])], message: Option<&str>) -> TypeReport {
        let field = |&(name, offset, lengths): &(&str, usize, &[usize])| {
            LargeField::new(name.to_owned(), offset, lengths.to_vec(), Shape::Scalar(Scalar::F32))
        };
        let fields: Vec<_> = fields.iter().map(field).collect();
        let frame = MessageReport { name: "Frame".to_owned(), kind: 1, payload_bytes: u16::MAX, fields: Vec::new() };
        let mut ty = TypeReport { handles: vec![frame], ..TypeReport::default() };
        ty.set_large_fields(message, fields.last().map_or(0, |last| last.bytes().end), fields.clone());
        assert_eq!(ty.large_fields(message), Some(fields));
        ty
    }

    #[test]
    fn small_and_large_records_have_the_same_kind_of_layout() {
        let mut ty = build(&[("data", 0, &[16_400])], Some("Frame"));
        ty.state_bytes = 8;
        ty.state = vec![crate::FieldReport { name: "sum".into(), scalar: Scalar::F32, offset_bytes: 4, count: 0 }];
        let extent = |layout: RecordLayout| (layout.is_large, layout.bytes, layout.fields[0].bytes());
        assert_eq!(extent(RecordLayout::of_state(&ty)), (false, 8, 4..8));
        assert_eq!(extent(RecordLayout::of_message(&ty, &ty.handles[0])), (true, 65_600, 0..65_600));
    }

    #[test]
    fn a_large_state_carries_over_by_name_and_a_bulk_message_only_unchanged() {
        let old = build(&[("z", 0, &[300, 200]), ("a", 240_000, &[])], None);
        let moved = build(&[("a", 0, &[]), ("new", 4, &[70_000]), ("z", 280_004, &[300, 200])], None);
        assert_eq!(old.state_mapping(&moved), Ok(vec![(0..240_000, 280_004), (240_000..240_004, 0)]));
        let turned = build(&[("z", 0, &[200, 300])], None);
        let expected = "field `z` changes from [[f32; 200]; 300] to [[f32; 300]; 200]";
        assert_eq!(old.state_mapping(&turned), Err(expected.to_owned()));
        assert!(old.state_mapping(&TypeReport::default()).is_err());

        let [old, new] = [16_400, 16_401].map(|len| build(&[("data", 0, &[len])], Some("Frame")));
        assert_eq!((old.message_bytes(&old.handles[0]), old.large_fields(None)), (65_600, None));
        assert_eq!(old.check_successor(&old), Ok(()));
        assert_eq!(old.check_successor(&new), Err("the fields of the bulk message `Frame` change".to_owned()));
    }
}
