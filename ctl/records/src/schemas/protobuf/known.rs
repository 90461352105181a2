//! Message types that stand for one value, and the files that registries have built in and never list as references.

use prost_reflect::{EnumDescriptor, MessageDescriptor};

use crate::names;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Known {
    /// Seconds and nanoseconds, as fields 1 and 2.
    Time,
    /// Its field 1.
    Wrapper,
    /// Confluent's: the digits as field 1, and the scale as field 3.
    PackedDecimal,
    /// Google's: the text as field 1.
    TextDecimal,
    Date,
    TimeOfDay,
}

impl Known {
    pub(super) fn of(message: &MessageDescriptor) -> Option<Self> {
        const WRAPPED: [&str; 9] = ["Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes"];
        Some(match (message.package_name(), message.name()) {
            ("google.protobuf", "Timestamp" | "Duration") => Self::Time,
            ("google.protobuf", name) if name.strip_suffix("Value").is_some_and(|it| WRAPPED.contains(&it)) => {
                Self::Wrapper
            }
            ("confluent.type", "Decimal") => Self::PackedDecimal,
            ("google.type", "Decimal") => Self::TextDecimal,
            ("google.type", "Date") => Self::Date,
            ("google.type", "TimeOfDay") => Self::TimeOfDay,
            _ => return None,
        })
    }
}

/// Whether a value such as `RULE_ROUND_TRIP` of the enum `Rule` is meant by `RoundTrip`, or by its own name.
pub(super) fn is_variant(of: &EnumDescriptor, value: &str, variant: &str) -> bool {
    names::alike(value, variant) || names::letters(value).eq(names::letters(of.name()).chain(names::letters(variant)))
}

pub(super) fn source(name: &str) -> Option<&'static str> {
    macro_rules! file {
        ($package:literal, $body:literal) => {
            concat!("syntax = 'proto3'; package ", $package, "; ", $body)
        };
    }
    Some(match name {
        "confluent/type/decimal.proto" | "confluent/types/decimal.proto" => {
            file!("confluent.type", "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }")
        }
        "confluent/meta.proto" => file!(
            "confluent",
            "import 'google/protobuf/descriptor.proto';
            message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
            extend google.protobuf.FileOptions { Meta file_meta = 1088; }
            extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
            extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
            extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
            extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"
        ),
        "google/type/decimal.proto" => file!("google.type", "message Decimal { string value = 1; }"),
        "google/type/date.proto" => {
            file!("google.type", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }")
        }
        "google/type/timeofday.proto" => file!(
            "google.type",
            "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"
        ),
        "google/type/money.proto" => {
            file!("google.type", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }")
        }
        "google/type/latlng.proto" => {
            file!("google.type", "message LatLng { double latitude = 1; double longitude = 2; }")
        }
        _ => return None,
    })
}
