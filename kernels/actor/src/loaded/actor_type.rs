//! A linked or a loaded actor type.

use std::sync::Arc;

use ringfleet_ir::{Error, Program};

use super::{Loaded, combiner_of};
use crate::{Combiner, KindDescriptor, TableDescriptor, TypeDescriptor};

/// Its methods are those of [`TypeDescriptor`], whose own know nothing of packages.
#[derive(Clone, Debug)]
pub enum ActorType {
    Linked(&'static TypeDescriptor),
    Loaded(Arc<Loaded>),
}

impl ActorType {
    /// For its name, its layouts and its limits.
    #[must_use]
    pub fn descriptor(&self) -> &'static TypeDescriptor {
        self.either(|ty| ty, Loaded::descriptor)
    }

    fn either<'a, T>(
        &'a self,
        linked: impl FnOnce(&'static TypeDescriptor) -> T,
        loaded: impl FnOnce(&'a Loaded) -> T,
    ) -> T {
        match self {
            Self::Linked(ty) => linked(ty),
            Self::Loaded(ty) => loaded(ty),
        }
    }

    #[must_use]
    pub fn loaded(&self) -> Option<&Arc<Loaded>> {
        if let Self::Loaded(loaded) = self { Some(loaded) } else { None }
    }

    /// Whether its descriptor lists every field, which one that was written by hand may not.
    #[must_use]
    pub fn is_described(&self) -> bool {
        self.either(|ty| !ty.code.tree.is_empty(), |_| true)
    }

    #[must_use]
    pub fn code_hash(&self) -> u64 {
        self.either(TypeDescriptor::code_hash, |ty| ty.code_hash)
    }

    #[must_use]
    pub fn sent_messages(&self) -> Vec<KindDescriptor> {
        self.either(TypeDescriptor::sent_messages, |ty| ty.descriptor.sends.to_vec())
    }

    #[must_use]
    pub fn tables(&self) -> Vec<TableDescriptor> {
        self.either(TypeDescriptor::tables, |ty| ty.tables.clone())
    }

    #[must_use]
    pub fn topics(&self) -> Vec<(&str, u16)> {
        self.either(|ty| ty.topics(), |ty| ty.package.topics.iter().map(|(name, kind)| (&**name, *kind)).collect())
    }

    #[must_use]
    pub fn source_files(&self) -> Vec<&str> {
        self.either(|ty| ty.source_files(), |ty| ty.package.program.files())
    }

    #[must_use]
    pub fn may_broadcast(&self) -> bool {
        let broadcasts =
            |ty: &Loaded| ["broadcast", "__broadcast_members"].iter().any(|it| ty.package.program.calls(it));
        self.either(TypeDescriptor::may_broadcast, broadcasts)
    }

    /// # Errors
    /// A linked type has none.
    pub fn program(&self) -> Result<Program, Error> {
        self.either(TypeDescriptor::program, |ty| Ok(ty.package.program.clone()))
    }

    #[must_use]
    pub fn combiners(&self, program: &Program) -> Vec<(u16, Combiner)> {
        self.either(|ty| ty.combiners(program), |ty| merging(ty, ty.descriptor.sends))
    }

    #[must_use]
    pub fn handled_combiners(&self) -> Vec<(u16, Combiner)> {
        self.either(TypeDescriptor::handled_combiners, |ty| merging(ty, ty.descriptor.kinds))
    }

    /// The state of a new actor.
    #[must_use]
    pub fn initial(&self) -> Vec<u8> {
        self.either(|ty| crate::testing::StateSlot::new(ty).bytes().to_vec(), |ty| ty.package.program.initial.clone())
    }
}

fn merging(ty: &Loaded, kinds: &[KindDescriptor]) -> Vec<(u16, Combiner)> {
    let all = kinds.iter().map(|it| (it.kind, combiner_of(&ty.package, it.kind)));
    all.filter(|(_, combiner)| combiner.is_some()).collect()
}
