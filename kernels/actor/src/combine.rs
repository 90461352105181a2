//! From `#[combine]` declarations to a [`Combiner`], and the combiners that device code needs.

use std::sync::Arc;

use ringfleet_abi::Combiner;
use ringfleet_abi::combine::Merge;
use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_ir::Externals;

use crate::message::AnyMessage;
use crate::plain::FieldType;

/// Whether `#[combine]` accepts a field of this type.
#[must_use]
pub const fn can_merge(ty: &FieldType) -> bool {
    match ty {
        FieldType::Array(element, _) => can_merge(element),
        other => matches!(other, FieldType::U32 | FieldType::I32 | FieldType::U64 | FieldType::I64),
    }
}

/// The combiner of these fields, each with its offset. It skips what the macro's assertions reject, so that a mistake gives one error.
#[must_use]
pub const fn combiner(fields: &[(Merge, usize, FieldType)]) -> Combiner {
    let (mut combiner, mut at) = (Combiner::NONE, 0);
    while at < fields.len() {
        let (merge, mut offset, mut ty) = fields[at];
        let end = offset + ty.bytes();
        while let FieldType::Array(element, _) = ty {
            ty = *element;
        }
        while can_merge(&ty) && offset < end && end <= PAYLOAD_BYTES_MAX {
            combiner = combiner.with(merge, offset, ty.bytes(), matches!(ty, FieldType::I32 | FieldType::I64));
            offset += ty.bytes();
        }
        at += 1;
    }
    combiner
}

/// The kind of a message type that a handler can reach, and its combiner.
#[derive(Clone, Copy)]
pub(crate) struct Declared(u16, Combiner);

/// Notes a message type, whether or not it merges.
pub fn push_combiner<M: AnyMessage>(externals: &mut Externals) {
    externals.origins.push(Arc::new(Declared(M::DESCRIPTOR.kind, M::COMBINER)));
}

/// The combiner of a kind. Device code knows a message only by its kind, so there is none if two types of that kind disagree.
pub(crate) fn of_kind(declared: &[Declared], kind: u16) -> Option<Combiner> {
    let mut found = declared.iter().filter(|it| it.0 == kind).map(|it| it.1);
    found.next().filter(|first| first.is_some() && found.all(|other| other == *first))
}

#[cfg(test)]
mod tests {
    use crate::prelude::*;

    use super::{Combiner, Merge};

    type Cents = i64;

    #[message]
    #[derive(Default)]
    pub struct Sample {
        #[combine(sum)]
        pub total: Cents,
        pub window: u8,
        #[combine(max)]
        pub peaks: [u32; 2],
        #[combine(min)]
        pub low: i32,
    }

    #[message]
    pub struct Flush {}

    /// The same text for both declarations of `Sample`.
    macro_rules! sender {
        () => {
            #[actor(name = "sender")]
            #[derive(Default)]
            pub struct Sender {
                pending: [Sample; 1],
            }

            #[handlers]
            impl Sender {
                fn on_flush(&mut self, _m: &Flush, ctx: &mut Ctx) {
                    ctx.reply(&self.pending[0])
                }
            }
        };
    }

    sender!();

    mod plain {
        use super::{Cents, Flush};
        use crate::prelude::*;

        #[message]
        #[derive(Default)]
        pub struct Sample {
            pub total: Cents,
            pub window: u8,
            pub peaks: [u32; 2],
            pub low: i32,
        }

        sender!();
    }

    #[actor(name = "both")]
    #[derive(Default)]
    pub struct Both {
        merging: Sample,
        plain: plain::Sample,
    }

    #[handlers]
    impl Both {
        fn on_flush(&mut self, _m: &Flush, ctx: &mut Ctx) {
            ctx.reply(&self.merging);
            ctx.reply(&self.plain)
        }
    }

    fn combiners(ty: &crate::TypeDescriptor) -> Vec<(u16, Combiner)> {
        ty.combiners(&ty.program().expect("valid IR"))
    }

    #[test]
    fn a_declaration_reaches_the_sender_and_its_code_hash_even_if_only_its_state_names_the_message() {
        let expected = Combiner::NONE
            .with(Merge::Sum, 0, 8, true)
            .with(Merge::Max, 12, 4, false)
            .with(Merge::Max, 16, 4, false)
            .with(Merge::Min, 20, 4, true);
        let (merging, plain) = (types![Sender][0], types![plain::Sender][0]);
        assert_eq!((combiners(merging), combiners(plain)), (vec![(Sample::KIND, expected)], vec![]));
        assert_eq!(merging.text_hash, plain.text_hash);
        assert_ne!(merging.code_hash(), plain.code_hash());
    }

    #[test]
    fn device_code_does_not_merge_a_kind_whose_types_disagree() {
        assert_eq!(combiners(types![Both][0]), []);
    }
}
