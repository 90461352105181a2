//! Runtime descriptions of actor types and messages, and the registry of a binary's types.

use std::collections::BTreeMap;
use std::fmt;

use ringfleet_abi::Envelope;

use crate::code::Code;
use crate::ctx::Ctx;
use crate::fault::Fault;
use crate::plain::{FieldDescriptor, fnv};

/// How many GPU threads work on one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    /// One thread.
    Lane,
    /// A warp runs the handlers' parallel loops.
    Warp,
    /// A thread block runs them.
    Block,
}

impl fmt::Display for Width {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Width::Lane => "lane",
            Width::Warp => "warp",
            Width::Block => "block",
        })
    }
}

/// The runtime description of a message type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KindDescriptor {
    /// The struct's name.
    pub name: &'static str,
    /// The type's ID, which envelopes carry.
    pub kind: u16,
    /// The size of the encoded message.
    pub bytes: usize,
    /// Its fields, in the order of their offsets.
    pub fields: &'static [FieldDescriptor],
}

/// Runs the handler of one message. The slice holds the state, aligned to 16 bytes and at least `state_bytes` long. On
/// `Err` nothing may be sent; on [`Fault::BadMessage`] the state is untouched, on any other fault it may be half changed,
/// and is zeroed if the type is wide.
pub type HandleFn = fn(state: &mut [u8], incoming: &Envelope, ctx: &mut Ctx<'_>) -> Result<(), Fault>;

/// The runtime description of an actor type.
#[derive(Clone, Copy, Debug)]
pub struct TypeDescriptor {
    /// Its name, such as `flights.carrier`.
    pub name: &'static str,
    /// How many GPU threads work on one message.
    pub width: Width,
    /// Bytes of an actor's state: at most 4096, or 1 MiB if the type is wide.
    pub state_bytes: usize,
    /// The most messages that one handler invocation may send.
    pub max_sends: u32,
    /// A hash of the source of the struct and its handlers, and of the messages' layouts. [`TypeDescriptor::code_hash`] also covers constants.
    pub text_hash: u64,
    /// A hash of the names, types and offsets of the state's fields. Types with equal hashes can read each other's state.
    pub layout_hash: u64,
    /// The fields of the state, in the order of their offsets.
    pub state: &'static [FieldDescriptor],
    /// The message types that it handles.
    pub kinds: &'static [KindDescriptor],
    /// The sent messages whose types the handlers' text names. [`TypeDescriptor::sent_messages`] has all.
    pub sends: &'static [KindDescriptor],
    /// Writes the state of a newly activated actor. The slice is as for [`HandleFn`].
    pub init: fn(state: &mut [u8]),
    /// Runs a handler.
    pub handle: HandleFn,
    /// The parsed handlers, from which GPU code is generated.
    pub code: Code,
}

impl TypeDescriptor {
    /// The message of this name that the type handles.
    #[must_use]
    pub fn kind_by_name(&self, name: &str) -> Option<&'static KindDescriptor> {
        self.kinds.iter().find(|kind| kind.name == name)
    }

    /// The message type with this ID, if the actor type handles or sends it.
    #[must_use]
    pub fn kind(&self, kind: u16) -> Option<&'static KindDescriptor> {
        self.kinds.iter().chain(self.sends).find(|known| known.kind == kind)
    }
}

/// For generated code: the hash of a type's texts and of the messages it handles.
#[doc(hidden)]
#[must_use]
pub const fn text_hash(
    struct_text: u64,
    handlers_text: u64,
    kinds: &[KindDescriptor],
    sends: &[KindDescriptor],
) -> u64 {
    let mut hash = fnv(struct_text, &handlers_text.to_le_bytes());
    hash = hash_kinds(hash, kinds);
    hash_kinds(hash, sends)
}

const fn hash_kinds(mut hash: u64, kinds: &[KindDescriptor]) -> u64 {
    let mut at = 0;
    while at < kinds.len() {
        hash = fnv(hash, &kinds[at].kind.to_le_bytes());
        hash = fnv(hash, &crate::plain::layout_hash(kinds[at].fields).to_le_bytes());
        at += 1;
    }
    hash
}

/// An error from building a [`TypeRegistry`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TypeRegistryError {
    /// Two types have the same name.
    #[error("two actor types are named `{name}`; names are unique within a binary")]
    DuplicateName {
        /// The name.
        name: &'static str,
    },
}

/// The actor types that are linked into a binary.
#[derive(Clone, Debug, Default)]
pub struct TypeRegistry {
    types: BTreeMap<&'static str, &'static TypeDescriptor>,
}

impl TypeRegistry {
    /// Builds a registry from the list that `types![..]` returns.
    ///
    /// # Errors
    /// [`TypeRegistryError::DuplicateName`].
    pub fn new(types: impl IntoIterator<Item = &'static TypeDescriptor>) -> Result<Self, TypeRegistryError> {
        let mut registry = Self::default();
        for ty in types {
            if registry.types.insert(ty.name, ty).is_some() {
                return Err(TypeRegistryError::DuplicateName { name: ty.name });
            }
        }
        Ok(registry)
    }

    /// The type of this name.
    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<&'static TypeDescriptor> {
        self.types.get(name).copied()
    }

    /// All types, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'static TypeDescriptor> {
        self.types.values().copied()
    }

    /// The number of types.
    #[must_use]
    pub fn len(&self) -> usize {
        self.types.len()
    }

    /// Whether the registry has no types.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.types.is_empty()
    }
}
