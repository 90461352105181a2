//! Cells of a message that `prost-reflect` has decoded.

use std::borrow::Cow;
use std::collections::BTreeMap;

use prost_reflect::{DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, ReflectMessage, Value};
use serde_json::Map;

use super::known::{Known, is_optional, is_structured_time, is_variant};
use crate::cell::Cell;
use crate::error::{Error, ErrorKind};
use crate::layout;
use crate::schemas::connect::{self, SECOND, Time};
use crate::schemas::damaged;
use crate::typed;

/// How an enum's value is given to its field.
#[derive(Clone)]
pub(super) enum Symbols {
    Numbers,
    /// The value's own name, unless it means one of these.
    Names(Vec<String>),
    /// No field takes the value, as in a probe. An enum's value has its own name, and a nested message is only known to be there.
    Untyped,
}

impl Symbols {
    pub(super) fn of(field: Option<&layout::Kind>) -> Self {
        fn variants(kind: &layout::Kind) -> Vec<String> {
            match kind {
                layout::Kind::Enum { variants, .. } => variants.iter().map(|it| it.0.clone()).collect(),
                other => other.parts().flat_map(variants).collect(),
            }
        }
        match field {
            Some(layout::Kind::Number(_)) => Self::Numbers,
            Some(layout::Kind::Struct(_) | layout::Kind::Tuple(_) | layout::Kind::Enum { .. }) => {
                Self::Names(field.map(variants).unwrap_or_default())
            }
            Some(outer) => outer.parts().next().map_or(Self::Names(Vec::new()), |part| Self::of(Some(part))),
            None => Self::Untyped,
        }
    }

    pub(super) fn cell(&self, of: &EnumDescriptor, number: i32) -> Result<Cell<'static>, Error> {
        let variants = match self {
            Self::Numbers => return Ok(Cell::Int(number.into())),
            Self::Names(variants) => &variants[..],
            Self::Untyped => &[],
        };
        // The same number may mean something else in the actor's enum.
        let unknown =
            || Error::new(ErrorKind::Value, format_args!("the enum {} has no value {number}", of.full_name()));
        let value = of.get_value(number).ok_or_else(unknown)?;
        let variant = variants.iter().find(|variant| is_variant(of, value.name(), variant));
        Ok(Cell::Text(variant.map_or(value.name(), String::as_str).to_owned().into()))
    }
}

/// The value at the end of `path`. It is null if that or a message on the way is unset and can tell.
pub(super) fn leaf(
    message: &DynamicMessage,
    path: &[FieldDescriptor],
    symbols: &Symbols,
) -> Result<Cell<'static>, Error> {
    let [field, rest @ ..] = path else { return whole(message, symbols) };
    let has_default = field.field_descriptor_proto().default_value.is_some();
    if field.supports_presence() && !has_default && !message.has_field(field) {
        return Ok(Cell::Null);
    }
    match &*message.get_field(field) {
        Value::Message(inner) => leaf(inner, rest, symbols),
        value => cell(value, &field.kind(), symbols),
    }
}

fn cell(value: &Value, kind: &Kind, symbols: &Symbols) -> Result<Cell<'static>, Error> {
    Ok(match value {
        Value::Bool(value) => Cell::Bool(*value),
        Value::I32(value) => Cell::Int((*value).into()),
        Value::I64(value) => Cell::Int((*value).into()),
        Value::U32(value) => Cell::Int((*value).into()),
        Value::U64(value) => Cell::Int((*value).into()),
        Value::F32(value) => Cell::Float((*value).into()),
        Value::F64(value) => Cell::Float(*value),
        Value::String(text) => Cell::Text(text.clone().into()),
        Value::Bytes(bytes) => typed::binary(bytes).into_owned(),
        Value::EnumNumber(number) => kind.as_enum().map_or(Ok(Cell::Null), |of| symbols.cell(of, *number))?,
        Value::Message(message) => whole(message, symbols)?,
        Value::List(items) => Cell::List(items.iter().map(|item| cell(item, kind, symbols)).collect::<Result<_, _>>()?),
        // The wire has no order.
        Value::Map(entries) => {
            let Some(values) = kind.as_message().map(|entry| entry.map_entry_value_field().kind()) else {
                return Ok(Cell::Binary);
            };
            let entry = |(key, value): (&MapKey, &Value)| {
                Ok((cell(&key.clone().into(), kind, symbols)?, cell(value, &values, symbols)?))
            };
            Cell::Map(BTreeMap::from_iter(entries).into_iter().map(entry).collect::<Result<_, Error>>()?)
        }
    })
}

fn whole(message: &DynamicMessage, symbols: &Symbols) -> Result<Cell<'static>, Error> {
    let descriptor = message.descriptor();
    let part = |number| message.get_field_by_number(number).unwrap_or(Cow::Owned(Value::Bool(false)));
    let int = |number| part(number).as_i64().or_else(|| part(number).as_i32().map(i64::from)).unwrap_or(0);
    let fields = Vec::from_iter(descriptor.fields());
    let clock =
        |at: u32| i128::from(int(at) * 3600 + int(at + 1) * 60 + int(at + 2)) * SECOND + i128::from(int(at + 3));
    let date = || {
        let midnight = connect::midnight(int(1).into(), int(2).into(), int(3).into());
        midnight.ok_or_else(|| damaged("a date is incomplete or impossible"))
    };
    let is_untyped = matches!(symbols, Symbols::Untyped);
    Ok(match (Known::of(&descriptor), &fields[..]) {
        (Some(Known::Time), _) => Cell::Nanos(i128::from(int(1)) * SECOND + i128::from(int(2))),
        (Some(Known::TimeOfDay), _) => Cell::Nanos(clock(1)),
        (Some(Known::Date), _) => Cell::Moment(date()?, None),
        (Some(Known::DateTime), [.., offset, zone]) => {
            let zone = leaf(message, std::slice::from_ref(zone), symbols)?.into_json();
            if zone["id"].as_str().is_some_and(|id| !["UTC", "Etc/UTC"].contains(&id)) {
                return Err(Error::new(
                    ErrorKind::Value,
                    "a DateTime needs its offset from UTC instead of a named zone",
                ));
            }
            let local = date()? + clock(4);
            match leaf(message, std::slice::from_ref(offset), symbols)? {
                Cell::Nanos(offset) => connect::zoned(local - offset, (offset / SECOND).try_into().unwrap_or(i32::MAX)),
                _ if zone.is_object() => Cell::Nanos(local),
                _ => Cell::Moment(local, None),
            }
        }
        (Some(Known::VariableDecimal), _) => part(2).as_bytes().map_or(Cell::Binary, |it| connect::decimal(it, int(1))),
        (Some(Known::PackedDecimal), _) => {
            let decimal = part(1).as_bytes().and_then(|digits| typed::packed_decimal(digits, int(3)));
            decimal.ok_or_else(|| damaged("a decimal has over 64 bytes or 127 places"))?
        }
        // An empty one is zero.
        (Some(Known::TextDecimal), _) => {
            Cell::Decimal(part(1).as_str().filter(|it| !it.is_empty()).unwrap_or("0").to_owned().into())
        }
        (Some(Known::Wrapper), [_]) => leaf(message, &fields, symbols)?,
        // A list of lists needs such a message around each inner list.
        (_, [only]) if (only.is_list() && !is_untyped) || is_optional(&descriptor) => leaf(message, &fields, symbols)?,
        _ if is_untyped && !is_structured_time(&descriptor) => Cell::Nested(Cow::Owned(Map::new().into())),
        _ => {
            let symbols = if let Symbols::Numbers = symbols { &Symbols::Names(Vec::new()) } else { symbols };
            let member = |field: &[FieldDescriptor]| {
                let name = field[0].name();
                Ok((name.to_owned(), connect::member(name, leaf(message, field, symbols)?)))
            };
            let members = fields.chunks(1).map(member).collect::<Result<Map<_, _>, Error>>()?;
            let cell = Cell::Nested(Cow::Owned(members.into()));
            if is_structured_time(&descriptor) { Time::Structured.read(cell) } else { cell }
        }
    })
}
