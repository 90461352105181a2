//! Checks the wire type of map fields. `prost-reflect` reads a length whatever that type says, and then takes other bytes for fields.

use std::collections::BTreeSet;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};

use crate::error::Error;
use crate::schemas::damaged;

/// Whether a record of this type can hold a map, at any depth.
pub(super) fn occur_in(message: &MessageDescriptor) -> bool {
    let (mut open, mut seen) = (vec![message.clone()], BTreeSet::new());
    while let Some(message) = open.pop() {
        if message.is_map_entry() {
            return true;
        }
        if seen.insert(message.full_name().to_owned()) {
            let kinds = message.fields().map(|it| it.kind()).chain(message.extensions().map(|it| it.kind()));
            open.extend(kinds.filter_map(|kind| kind.as_message().cloned()));
        }
    }
    false
}

/// Reads to the end of `bytes`, or of the group. The library must have decoded the record: that limits its depth, and pairs its groups.
pub(super) fn check(message: &MessageDescriptor, bytes: &mut &[u8]) -> Result<(), Error> {
    while !bytes.is_empty() {
        let (tag, wire_type) = decode_key(bytes).map_err(damaged)?;
        let kind = message.get_field(tag).map(|it| it.kind()).or_else(|| Some(message.get_extension(tag)?.kind()));
        match (kind, wire_type) {
            (Some(Kind::Message(inner)), WireType::LengthDelimited) => {
                let count = decode_varint(bytes).map_err(damaged)?;
                let taken = usize::try_from(count).ok().and_then(|count| bytes.split_off(..count));
                check(&inner, &mut taken.ok_or_else(|| damaged("it ends early"))?)?;
            }
            (Some(Kind::Message(inner)), _) if inner.is_map_entry() => {
                return Err(damaged(format_args!("field {tag} has another type than in its schema")));
            }
            (Some(Kind::Message(inner)), WireType::StartGroup) => check(&inner, bytes)?,
            (_, WireType::EndGroup) => break,
            _ => skip_field(wire_type, tag, bytes, DecodeContext::default()).map_err(damaged)?,
        }
    }
    Ok(())
}
