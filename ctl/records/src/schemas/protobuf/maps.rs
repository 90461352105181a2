//! What `prost-reflect` does not check about maps: the form of an entry's type, and the wire type of a map field.

use std::collections::BTreeSet;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Cardinality, DescriptorPool, Kind, MessageDescriptor};

use crate::error::Error;
use crate::schemas::{damaged, invalid};

/// A schema may mark any message as an entry. The library's decoder would panic on it, or recurse without a limit.
pub(super) fn check_entries(pool: &DescriptorPool) -> Result<(), Error> {
    let is_sound = |entry: &MessageDescriptor| {
        let single = |tag| entry.get_field(tag).filter(|it| it.cardinality() != Cardinality::Repeated);
        let is_key =
            |kind| !matches!(kind, Kind::Double | Kind::Float | Kind::Bytes | Kind::Message(_) | Kind::Enum(_));
        // The library skips any further field, so it would not limit the depth that `check` finds there.
        let count = entry.fields().len() + entry.extensions().len();
        count == 2 && single(1).is_some_and(|key| is_key(key.kind())) && single(2).is_some()
    };
    let Some(entry) = pool.all_messages().find(|it| it.is_map_entry() && !is_sound(it)) else { return Ok(()) };
    let needs = "a single integer, bool or string as field 1, a single value as field 2, and no other field";
    Err(invalid(format_args!("`{}` is not a map's entry: that has {needs}", entry.full_name())))
}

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

/// The library reads a map's length whatever the wire type says, and then takes other bytes for fields.
///
/// Reads to the end of `bytes`, or of the group with this tag. The library must have decoded the record, which limits its depth.
pub(super) fn check(message: &MessageDescriptor, group: Option<u32>, bytes: &mut &[u8]) -> Result<(), Error> {
    while !bytes.is_empty() {
        let (tag, wire_type) = decode_key(bytes).map_err(damaged)?;
        let kind = message.get_field(tag).map(|it| it.kind()).or_else(|| Some(message.get_extension(tag)?.kind()));
        match (kind, wire_type) {
            (_, WireType::EndGroup) if group == Some(tag) => break,
            (Some(Kind::Message(inner)), WireType::LengthDelimited) => {
                let count = decode_varint(bytes).map_err(damaged)?;
                let taken = usize::try_from(count).ok().and_then(|count| bytes.split_off(..count));
                check(&inner, None, &mut taken.ok_or_else(|| damaged("it ends early"))?)?;
            }
            (Some(Kind::Message(inner)), _) if inner.is_map_entry() => {
                return Err(damaged(format_args!("field {tag} has another type than in its schema")));
            }
            (Some(Kind::Message(inner)), WireType::StartGroup) => check(&inner, Some(tag), bytes)?,
            _ => skip_field(wire_type, tag, bytes, DecodeContext::default()).map_err(damaged)?,
        }
    }
    Ok(())
}
