//! Compares the messages that a program links with those of a set's type, once for each directory.
//!
//! An envelope has only a kind and a size, and a set that was created again may have other fields under both. Such a message is sent under
//! a kind that the set does not handle, so it ends as any unhandled one does. The types come with the directory, so no call waits for a
//! coordinator.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_abi::hash::mix64;
use ringfleet_abi::limits::MESSAGE_BYTES_MAX;
use ringfleet_actor::plain::layout_hash;
use ringfleet_actor::{AnyMessage, KindDescriptor};
use ringfleet_describe::layout_of;
use ringfleet_proto::control::layouts::MessageLayout;
use ringfleet_proto::control::{Directory, TypeReport};

use crate::error::TellError;
use crate::new_sets::CATCH_UP_LIMIT;
use crate::session::Session;
use crate::single::BulkReply;

/// How to send a typed message to a set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    pub set: SetId,
    /// The message's own, unless the set would misread it.
    pub kind: u16,
    /// Whether the set's reply of the expected kind and size has other fields.
    pub misreads_reply: bool,
}

/// Stands for a message and its reply.
const fn fingerprint<M: AnyMessage, R: AnyMessage>() -> u64 {
    let kinds = (M::DESCRIPTOR.kind as u64) << 16 | R::DESCRIPTOR.kind as u64;
    mix64(mix64(layout_hash(M::DESCRIPTOR.fields) ^ kinds) ^ layout_hash(R::DESCRIPTOR.fields))
}

/// Whether one of a type's layouts has the kind and size of a linked message, and other fields.
fn is_mistaken(ty: &TypeReport, linked: &KindDescriptor, layouts: impl IntoIterator<Item = MessageLayout>) -> bool {
    let own = layout_of(linked);
    let theirs = layouts.into_iter().find(|it| own.is_mistaken_for(it));
    theirs
        .inspect(|theirs| {
            tracing::error!(
                actor_type = ty.name,
                "this program has the message {own}, and the set has {theirs}; rebuild the program"
            );
        })
        .is_some()
}

/// Whether a reply is no `R` as it is. Only wide types have bulk replies, and those cannot be uploaded.
pub(crate) fn may_have_grown<R: AnyMessage>(reply: &BulkReply) -> bool {
    size_of::<R>() <= MESSAGE_BYTES_MAX && reply.message::<R>().is_none()
}

/// This is apart from the ask's future, because an unoptimised build keeps each copy of a bulk reply on the stack.
pub(crate) fn decode_reply<R: AnyMessage>(reply: &BulkReply, narrowed: Option<&[u8]>, is_misread: bool) -> Option<R> {
    match narrowed {
        _ if is_misread => None,
        Some(bytes) => R::from_payload(bytes),
        None => reply.message(),
    }
}

impl Session {
    /// The address of the set with this tag, for a message `M` with a reply `R`. [`Session::set_by_tag`] has the arguments.
    pub(crate) async fn address<M: AnyMessage, R: AnyMessage>(
        &self,
        tag: u32,
        name: &str,
        limit: Duration,
    ) -> Result<Address, TellError> {
        let key = (tag, const { fingerprint::<M, R>() });
        if let Some(&address) = self.shared.lock().addresses.get(&key) {
            return Ok(address);
        }
        Ok(self.compare(self.set_by_tag(tag, name, limit).await?, key, &M::DESCRIPTOR, &R::DESCRIPTOR))
    }

    /// Whether a set would misread an `M`. One that is gone would not.
    pub(crate) async fn misreads<M: AnyMessage>(&self, set: SetId) -> bool {
        let directory = self.directory();
        let Some(view) = directory.sets.iter().find(|it| it.set == set.0) else { return false };
        let address = self.address::<M, M>(view.tag, &view.name, CATCH_UP_LIMIT).await;
        address.is_ok_and(|it| it.set == set && it.kind != M::DESCRIPTOR.kind)
    }

    fn compare(&self, set: SetId, key: (u32, u64), message: &KindDescriptor, reply: &KindDescriptor) -> Address {
        let (directory, mut address) = (self.directory(), Address { set, kind: message.kind, misreads_reply: false });
        if let Some(ty) = self.known_type(&directory, set) {
            if is_mistaken(&ty, message, ty.layouts().into_iter().filter(|it| it.is_read)) {
                let is_unhandled = |kind: &u16| ty.handles.iter().all(|it| it.kind != *kind);
                address.kind = (1..=u16::MAX).rev().find(is_unhandled).unwrap_or(u16::MAX);
            }
            address.misreads_reply = is_mistaken(&ty, reply, ty.replies.iter().map(|it| ty.layout_of(it)));
        }
        // A younger directory may have emptied the addresses meanwhile.
        let mut state = self.shared.lock();
        if state.tags.get(&key.0) == Some(&set) && Arc::ptr_eq(&directory, &self.directory()) {
            state.addresses.insert(key, address);
        }
        address
    }

    /// A set's type, in a later version if no node runs the one in the directory.
    fn known_type(&self, directory: &Directory, set: SetId) -> Option<Arc<TypeReport>> {
        let (view, state) = (directory.sets.iter().find(|it| it.set == set.0)?, self.shared.lock());
        let versions = state.types.iter().filter(|ty| ty.name == view.actor_type);
        versions.max_by_key(|ty| ty.code_hash == view.code_hash).cloned()
    }

    /// The bytes that a reply has as the `linked` message, if a later version of the set's type has added fields to that.
    pub(crate) fn narrowed(&self, set: SetId, reply: &BulkReply, linked: &KindDescriptor) -> Option<Vec<u8>> {
        let payload = reply.payload();
        if reply.kind != linked.kind || payload.len() < linked.bytes {
            return None;
        }
        let (own, layouts) = (layout_of(linked), self.known_type(&self.directory(), set)?.layouts());
        // The session may not have heard of the reply's layout yet. A put accepts a new one only if the earlier ones are part of it.
        let mut known = layouts.iter().filter(|it| it.mark() == (reply.kind, payload.len()));
        if layouts.iter().all(|it| !it.is_same(&own)) || known.any(|it| !own.is_part_of(it)) {
            return None;
        }
        let mut bytes = vec![0; linked.bytes];
        for field in &own.fields {
            let range = usize::from(field.offset_bytes)..usize::from(field.offset_bytes) + field.shape.bytes();
            bytes.get_mut(range.clone())?.copy_from_slice(payload.get(range)?);
        }
        Some(bytes).filter(|_| !own.fields.is_empty())
    }
}
