//! Recognises optional values, tuples, dicts, sets and times by the names of their stored fields.
//!
//! `docs/internals/packages.md` has their layouts. A report flattens them like any struct, so their fields are gathered again.

use ringfleet_control::Scalar;

use crate::calendar::TimeKind;
use crate::layout::{Field, Kind, Layout};

/// No type nests deeper. It bounds the recursion, whatever a report says.
const DEPTH_MAX: usize = 64;

fn first_step(field: &Field) -> &str {
    field.name.split_once('.').map_or(&field.name, |(first, _)| first)
}

/// The runs of fields that have the same outer field.
fn groups(fields: &[Field]) -> impl Iterator<Item = &[Field]> {
    fields.chunk_by(|a, b| a.name.contains('.') && b.name.contains('.') && first_step(a) == first_step(b))
}

/// The fields of a group without their outer name. `None` for a plain field.
fn inner(group: &[Field]) -> Option<Vec<Field>> {
    group.iter().map(|field| Some(field.clone().named(field.name.split_once('.')?.1.to_owned()))).collect()
}

/// Makes one field of those of each such value. Other structs stay flattened.
pub(crate) fn gather(fields: Vec<Field>) -> Vec<Field> {
    let is_marked = |field: &Field| {
        let last = field.name.rsplit_once('.').map_or("", |(_, last)| last);
        matches!(last, "is_some" | "set_members" | "dict_entries" | "is_naive" | "date_days" | "timedelta_us")
            || field.name.contains(".tuple_0")
    };
    if !fields.iter().any(is_marked) || fields.iter().any(|field| field.name.matches('.').count() > DEPTH_MAX) {
        return fields;
    }
    let mut gathered = Vec::new();
    for group in groups(&fields) {
        match (whole(group), inner(group)) {
            (Some(field), _) if field.kind.is_composite() => gathered.push(field),
            (_, Some(inner)) => gathered.extend(gather(inner).into_iter().map(|field| {
                let name = format!("{}.{}", first_step(&group[0]), field.name);
                field.named(name)
            })),
            (_, None) => gathered.extend_from_slice(group),
        }
    }
    gathered
}

/// A group as one field. `None` if its offsets are not those of a struct.
fn whole(group: &[Field]) -> Option<Field> {
    let Some(inner) = inner(group) else { return group.first().cloned() };
    let start = group[0].range().start;
    let relative = |field: Field| {
        let offset = field.range().start.checked_sub(start)?;
        Some(field.moved_to(offset))
    };
    let mut members: Vec<Field> = groups(&inner).map(|group| whole(group).and_then(relative)).collect::<Option<_>>()?;
    let align = members.iter().map(|member| member.kind.align()).max()?;
    let bytes = members.iter().map(|member| member.range().end).max()?.checked_next_multiple_of(align)?;
    let default = members.iter().all(|member| member.default.is_some()).then(|| {
        let mut all = vec![0; bytes];
        for member in &members {
            all[member.range()].copy_from_slice(member.default.as_deref().unwrap_or_default());
        }
        all
    });
    // Those bytes are the default of the whole. They say nothing about a member of another value, and are zeroes for `None`.
    members.iter_mut().for_each(|member| member.default = None);
    let stride = members[0].kind.bytes();
    let is_item =
        |(at, it): (usize, &Field)| it.name == at.to_string() && it.range().start == stride.saturating_mul(at);
    let kind = if members.iter().enumerate().all(is_item) && stride.saturating_mul(members.len()) == bytes {
        Kind::Array { element: Box::new(members[0].kind.clone()), len: members.len() }
    } else {
        of_struct(Layout::new(members, bytes))
    };
    let mut field = Field::new(first_step(&group[0]), start, kind);
    field.default = default;
    Some(field)
}

/// The type of a struct with these fields.
pub(crate) fn of_struct(layout: Layout) -> Kind {
    recognise(&layout).filter(|kind| kind.bytes() == layout.stored_bytes()).unwrap_or(Kind::Struct(layout))
}

fn recognise(layout: &Layout) -> Option<Kind> {
    let is_entry = |kind: &Kind| matches!(kind, Kind::Struct(entry) if entry.fields.iter().map(|it| it.name.as_str()).eq(["key", "value"]));
    let is_part = |(at, field): (usize, &Field)| field.name == format!("tuple_{at}");
    let fields = Vec::from_iter(layout.fields.iter().map(|it| (it.name.as_str(), it.range().start, &it.kind)));
    Some(match fields[..] {
        [("some", 0, value), ("is_some", flag, Kind::Bool)] if flag == value.bytes() => {
            Kind::Optional { value: Box::new(value.clone()), bytes: layout.stored_bytes() }
        }
        [("set_members", 0, vector @ Kind::Vector { .. })] => Kind::Set(Box::new(vector.clone())),
        [("dict_entries", 0, vector @ Kind::Vector { element, .. })] if is_entry(element) => {
            Kind::Dict(Box::new(vector.clone()))
        }
        [
            ("utc_us", 0, Kind::Number(Scalar::I64)),
            ("offset_s", 8, Kind::Number(Scalar::I32)),
            ("is_naive", 12, Kind::Bool),
        ] => Kind::Time(TimeKind::DateTime),
        [("date_days", 0, Kind::Number(Scalar::I32))] => Kind::Time(TimeKind::Date),
        [("timedelta_us", 0, Kind::Number(Scalar::I64))] => Kind::Time(TimeKind::Duration),
        [_, ..] if layout.fields.iter().enumerate().all(is_part) => Kind::Tuple(layout.clone()),
        _ => return None,
    })
}

impl Kind {
    /// Whether it is one of these values, or an array of them.
    fn is_composite(&self) -> bool {
        match self {
            Self::Array { element, .. } => element.is_composite(),
            _ => matches!(self, Self::Optional { .. } | Self::Time(_) | Self::Tuple(_) | Self::Set(_) | Self::Dict(_)),
        }
    }

    fn align(&self) -> usize {
        match self {
            Self::Number(_) | Self::Narrow(_) | Self::Enum { .. } => self.bytes(),
            Self::Time(_) => self.bytes().min(8),
            _ => self.parts().map(Self::align).max().unwrap_or(1),
        }
    }

    /// The type of its value, whether that is optional or not.
    #[inline]
    pub fn required(&self) -> &Self {
        if let Self::Optional { value, .. } = self { value } else { self }
    }

    /// The types directly inside it.
    pub fn parts(&self) -> impl Iterator<Item = &Self> {
        let (one, fields) = match self {
            Self::Array { element: it, .. } | Self::Vector { element: it, .. } => (Some(&**it), &[][..]),
            Self::Optional { value: it, .. } | Self::Set(it) | Self::Dict(it) => (Some(&**it), &[][..]),
            Self::Struct(layout) | Self::Tuple(layout) => (None, &layout.fields[..]),
            _ => (None, &[][..]),
        };
        one.into_iter().chain(fields.iter().map(|field| &field.kind))
    }

    /// Whether it or any type inside it passes the test.
    pub fn contains(&self, test: fn(&Self) -> bool) -> bool {
        test(self) || self.parts().any(|part| part.contains(test))
    }

    /// Gives the members inside it their own defaults. Only the fields of records, tuples and a dict's entries are steps of a path.
    pub fn set_member_defaults(&mut self, path: &str, default_of: &dyn Fn(&str) -> Option<Vec<u8>>) {
        match self {
            Self::Array { element: it, .. } | Self::Vector { element: it, .. } => {
                it.set_member_defaults(path, default_of)
            }
            Self::Optional { value: it, .. } | Self::Set(it) | Self::Dict(it) => {
                it.set_member_defaults(path, default_of)
            }
            Self::Struct(layout) | Self::Tuple(layout) => {
                for field in &mut layout.fields {
                    field.set_defaults(&format!("{path}.{}", field.name), default_of);
                }
            }
            _ => {}
        }
    }

    /// Visits each enum in it, in the order of the fields.
    pub fn visit_enums(&mut self, visit: &mut dyn FnMut(&mut Self)) {
        match self {
            Self::Enum { .. } => visit(self),
            Self::Array { element: it, .. } | Self::Vector { element: it, .. } => it.visit_enums(visit),
            Self::Optional { value: it, .. } | Self::Set(it) | Self::Dict(it) => it.visit_enums(visit),
            Self::Struct(layout) | Self::Tuple(layout) => {
                layout.fields.iter_mut().for_each(|field| field.kind.visit_enums(visit));
            }
            _ => {}
        }
    }
}
