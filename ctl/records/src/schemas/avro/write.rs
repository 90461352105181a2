//! A message as a record of a given schema.

use apache_avro::schema::{RecordField, SchemaKind};
use apache_avro::types::Value as Avro;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Decimal, Schema, Uuid};
use serde_json::Value;

use super::Types;
use crate::error::Error;
use crate::names;
use crate::schemas::invalid;
use crate::schemas::output::{self, Found, Output, misfit, ticks};
use crate::schemas::wanted::join;

pub(super) fn record(types: &Types, output: &Output<'_>, bytes: &mut Vec<u8>) -> Result<(), Error> {
    let value = convert(types, &types.root, output, "", Found::Group)?;
    let writer =
        GenericDatumWriter::builder(&types.root).validate(false).schemata(types.all()).and_then(|it| it.build());
    writer.and_then(|writer| writer.write_value_ref(bytes, &value)).map(drop).map_err(invalid)
}

fn convert(types: &Types, schema: &Schema, output: &Output<'_>, path: &str, found: Found<'_>) -> Result<Avro, Error> {
    match (types.named.resolve(schema), found) {
        (Schema::Null, Found::Absent) => Ok(Avro::Null),
        (Schema::Union(union), _) => {
            // The first branch that holds the value. Only an absent one becomes null.
            let mut failure = None;
            for (number, branch) in (0..).zip(union.variants()) {
                if matches!(branch, Schema::Null) == matches!(found, Found::Absent) {
                    match convert(types, branch, output, path, found) {
                        Ok(value) => return Ok(Avro::Union(number, Box::new(value))),
                        Err(error) => failure = failure.or(Some(error)),
                    }
                }
            }
            Err(failure.unwrap_or_else(|| output.lacks(path)))
        }
        (Schema::Record(record), Found::Group) => {
            let fields =
                record.fields.iter().map(|it| Ok((it.name.clone(), field(types, it, output, &join(path, &it.name))?)));
            fields.collect::<Result<_, Error>>().map(Avro::Record)
        }
        (record @ Schema::Record(_), Found::Value(Value::Object(object), _)) => {
            convert(types, record, &Output::of_object(object), "", Found::Group).map_err(|error| error.at(path))
        }
        (Schema::Array(array), Found::Value(Value::Array(items), unit)) => {
            let items = items.iter().map(|item| convert(types, &array.items, output, path, Found::Value(item, unit)));
            items.collect::<Result<_, _>>().map(Avro::Array)
        }
        (schema, Found::Value(value, unit)) => scalar(schema, value, unit)
            .ok_or_else(|| misfit(path, value, format_args!("{:?}", SchemaKind::from(schema)))),
        (_, Found::Group) => Err(invalid(format_args!("the schema needs a record for the fields of `{path}`"))),
        (_, Found::Absent) => Err(output.lacks(path)),
    }
}

fn field(types: &Types, field: &RecordField, output: &Output<'_>, path: &str) -> Result<Avro, Error> {
    match (output.find(path)?, &field.default) {
        (Found::Absent, Some(default)) if !default.is_null() => Avro::try_from(default.clone())
            .and_then(|it| it.resolve_schemata(&field.schema, types.all()))
            .map_err(invalid),
        (found, _) => convert(types, &field.schema, output, path, found),
    }
}

fn scalar(schema: &Schema, value: &Value, unit: Option<i128>) -> Option<Avro> {
    Some(match schema {
        Schema::Boolean => Avro::Boolean(value.as_bool()?),
        Schema::Int => Avro::Int(output::integer(value)?),
        Schema::Long => Avro::Long(output::integer(value)?),
        Schema::Float => Avro::Float(output::single(value)?),
        Schema::Double => Avro::Double(output::double(value)?),
        Schema::String => Avro::String(output::text(value)?),
        Schema::Bytes => Avro::Bytes(value.as_str()?.into()),
        Schema::Uuid(_) => Avro::Uuid(Uuid::parse_str(value.as_str()?).ok()?),
        Schema::Enum(known) => {
            let (name, symbols) = (value.as_str()?, || (0..).zip(&known.symbols));
            let (number, symbol) =
                symbols().find(|it| it.1 == name).or_else(|| symbols().find(|it| names::alike(it.1, name)))?;
            Avro::Enum(number, symbol.clone())
        }
        Schema::Decimal(decimal) => {
            let packed = output::packed_decimal(value, decimal.scale);
            Avro::Decimal(
                Decimal::new(packed.filter(|(_, digits)| *digits as usize <= decimal.precision.get())?.0).ok()?,
            )
        }
        Schema::Date => Avro::Date(ticks(value, unit, 86_400_000_000_000)?),
        Schema::TimeMillis => Avro::TimeMillis(ticks(value, unit, 1_000_000)?),
        Schema::TimeMicros => Avro::TimeMicros(ticks(value, unit, 1_000)?),
        Schema::TimestampMillis => Avro::TimestampMillis(ticks(value, unit, 1_000_000)?),
        Schema::TimestampMicros => Avro::TimestampMicros(ticks(value, unit, 1_000)?),
        Schema::TimestampNanos => Avro::TimestampNanos(ticks(value, unit, 1)?),
        Schema::LocalTimestampMillis => Avro::LocalTimestampMillis(ticks(value, unit, 1_000_000)?),
        Schema::LocalTimestampMicros => Avro::LocalTimestampMicros(ticks(value, unit, 1_000)?),
        Schema::LocalTimestampNanos => Avro::LocalTimestampNanos(ticks(value, unit, 1)?),
        _ => return None,
    })
}
