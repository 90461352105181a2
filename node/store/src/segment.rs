//! The body of a segment of a journal or a topic: its messages, in a journal one record after the other.
//!
//! ```text
//!   version 1   64-byte envelopes
//!   version 2   a list of blocks, as in a packed frame
//!   version 3   the same, and a block may be a long run
//! ```

use std::borrow::Cow;

use ringfleet_abi::SetId;
use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_runs::{BASE_BYTES, Forms, Queue, Run};

/// The version with packed runs.
pub(crate) const PACKED: u32 = 2;
/// The version with long runs. Only a segment with a message of several slots has it.
pub(crate) const LONG: u32 = 3;

/// Without the messages that a guard rejects: they reached no actor, and no replay checks them again.
pub(crate) fn executed(messages: &Queue) -> Cow<'_, Queue> {
    if messages.runs().all(Run::is_admitted) {
        return Cow::Borrowed(messages);
    }
    Cow::Owned(messages.iter().filter(|message| message.to_set != SetId::NONE.0).collect())
}

/// The version of a packed segment of these messages, for readers that take these forms.
pub(crate) fn packed_version<'a>(mut messages: impl Iterator<Item = &'a Queue>, forms: Forms) -> u32 {
    if forms != Forms::Short && messages.any(Queue::has_long) { LONG } else { PACKED }
}

fn forms_of(version: u32) -> Forms {
    if version < LONG { Forms::Short } else { Forms::Long }
}

/// About as many bytes as [`write`] appends.
pub(crate) fn bytes(messages: &Queue, version: u32) -> usize {
    if version < PACKED {
        return messages.len() * ENVELOPE_BYTES;
    }
    let packed: usize = messages.runs().map(|run| 4 + BASE_BYTES + run.messages() * run.layout().row_bytes()).sum();
    packed + messages.plain().count() * ENVELOPE_BYTES
}

pub(crate) fn write(messages: &Queue, version: u32, body: &mut Vec<u8>) {
    if version < PACKED {
        return messages.iter().for_each(|message| body.extend_from_slice(bytemuck::bytes_of(&message)));
    }
    messages.write_blocks(forms_of(version), body);
}

/// Takes `count` slots from the front of a packed body.
pub(crate) fn read(body: &mut &[u8], count: usize, version: u32) -> Option<Queue> {
    Queue::read_blocks(body, count, forms_of(version))
}
