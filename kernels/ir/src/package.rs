//! A package: an actor type as a file, which a running cluster can take. See `docs/internals/packages.md`.
//!
//! The program is the only description of layouts, so no part of a package can contradict another.

mod adapters;
mod bounds;
mod check;
mod conversion;
mod declarations;
mod identity;
mod messages;
mod names;
mod plan;
mod work;

use serde::{Deserialize, Serialize};

pub use self::adapters::{Adapter, Move};
pub use self::bounds::{BYTES_MAX, STATEMENTS_MAX};
pub use self::conversion::Conversion;
pub use self::identity::UpgradeIdentity;
pub use self::messages::{Defaults, Sending};
pub use self::plan::{Fate, Options, Plan, Problem, Upgrade, changed_message};
use crate::Error;
use crate::program::{Message, Program, TypeId};

const MAGIC: &[u8; 4] = b"RFPK";
/// The format that is written. It includes that of programs, and the order of [`CALLS`](crate::ctx::CALLS).
pub const FORMAT: u16 = 1;
/// The name of the message whose handler converts the state of an earlier version. Nobody can send it.
pub const UPGRADE: &str = "Upgrade";

/// An actor type with all that a node needs to run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Package {
    /// Its code and layouts.
    pub program: Program,
    /// The kinds of messages that merge, in ascending order, each with the bits of its combiner.
    pub combiners: Vec<(u16, u32)>,
    /// The topics that it publishes to, each with the kind of its message.
    pub topics: Vec<(String, u16)>,
    /// The tables and models that it reads, in the order of their tags.
    pub tables: Vec<Table>,
    /// Source files, each after its path. Nothing is compiled from them.
    pub sources: Vec<(String, String)>,
}

/// A shared table or model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// Its name.
    pub name: String,
    /// What it holds.
    pub holds: Holds,
}

/// The contents of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holds {
    /// Rows of this type.
    Rows(TypeId),
    /// A model.
    Model {
        /// How many features it scores.
        features: u32,
        /// The most scores that it may give.
        outputs: u32,
        /// Empty, or each feature's name. A categorical one has its categories, or an empty list if it is passed by value.
        named: Vec<(String, Option<Vec<String>>)>,
    },
}

impl Package {
    /// The contents of its file.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        // It is made of numbers, texts and lists: there is nothing that cannot be written.
        [MAGIC, &FORMAT.to_le_bytes()[..], &postcard::to_vec(self).unwrap_or_default()].concat()
    }

    /// Reads and [checks](Self::check) bytes from anywhere.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        bounds::check_size(bytes.len())?;
        let Some((format, rest)) = bytes.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk) else {
            return refuse("it is not the package of an actor type");
        };
        let format = u16::from_le_bytes(*format);
        if format != FORMAT {
            return refuse(format!("it has package format {format}, and this release reads format {FORMAT}"));
        }
        match postcard::take_from_bytes::<Self>(rest) {
            Ok((package, [])) => package.check().map(|()| package),
            Ok(_) => refuse("it is damaged: bytes follow its end"),
            Err(error) => refuse(format!("it is damaged: {error}")),
        }
    }

    /// The messages that others may send to it.
    pub fn handled(&self) -> impl Iterator<Item = &Message> {
        self.with_handlers().filter(|message| message.name != UPGRADE && !message.is_earlier())
    }

    /// The earlier layouts of those, for which it has [adapters](Adapter).
    pub fn adapted(&self) -> impl Iterator<Item = &Message> {
        self.with_handlers().filter(|message| message.is_earlier())
    }

    /// The message [`UPGRADE`], if it has a handler.
    #[must_use]
    pub fn upgrade(&self) -> Option<&Message> {
        self.with_handlers().find(|message| message.name == UPGRADE)
    }

    /// Whether both have no message [`UPGRADE`], or the same.
    #[must_use]
    pub fn upgrades_like(&self, other: &Self) -> bool {
        let spelt = |it: &Self| it.upgrade().map(|message| conversion::spell_fields(&it.program, message.ty));
        spelt(self) == spelt(other)
    }

    /// Whether its state has a field of this name.
    #[must_use]
    pub fn has_field(&self, name: &str) -> bool {
        conversion::fields(&self.program, self.program.state).iter().any(|field| field.0 == name)
    }

    fn with_handlers(&self) -> impl Iterator<Item = &Message> {
        self.program.handlers.iter().map(|handler| &self.program.messages[handler.message as usize])
    }

    /// Whether its actors must leave their devices to change to `next`. A GPU keeps more of an actor that draws random numbers, and its
    /// code finds tables by position.
    #[must_use]
    pub fn pauses_for(&self, next: &Self) -> bool {
        let traits =
            |it: &Self| (conversion::spell_fields(&it.program, it.program.state), it.draws(), it.program.table_tags());
        traits(self) != traits(next)
    }

    /// Whether its handlers draw random numbers.
    #[must_use]
    pub fn draws(&self) -> bool {
        self.program.calls("random") || self.program.calls("random_below")
    }
}

fn refuse<T>(text: impl Into<String>) -> Result<T, Error> {
    Err(Error::new(0, text))
}
