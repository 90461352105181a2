//! Converts an image to another state layout of its actor type.

use std::ops::Range;

use bytemuck::bytes_of;

use super::{DIGEST_BYTES, Head, Image, STATE_ALIGN, Schema, WIDE_STATE_BYTES_MAX, seal};

#[doc(hidden)]
impl Image {
    /// The state layout that the header claims.
    #[must_use]
    pub fn layout_hash(&self) -> Option<u64> {
        Some(self.unchecked_head()?.schema.layout_hash)
    }

    /// The same actors and timers under `layout_hash`. Each state starts as `initial` and receives `fields`: bytes of the old state, with
    /// their offset in the new one. `None` if the image is corrupt or a field lies outside a state.
    #[must_use]
    pub fn converted(&self, layout_hash: u64, initial: &[u8], fields: &[(Range<usize>, usize)]) -> Option<Self> {
        self.with_states(layout_hash, initial.len(), |_, before, state| {
            state[..initial.len()].copy_from_slice(initial);
            for (from, to) in fields {
                state.get_mut(*to..to + from.len())?.copy_from_slice(before.get(from.clone())?);
            }
            Some(())
        })
    }

    /// The same actors and timers under `layout_hash`. `convert` gets each key, its old state and a zeroed new one. `None` if it gives
    /// that, or the image is corrupt.
    #[must_use]
    pub fn with_states(
        &self,
        layout_hash: u64,
        state_bytes: usize,
        mut convert: impl FnMut(u64, &[u8], &mut [u8]) -> Option<()>,
    ) -> Option<Self> {
        let old = self.unchecked_head().filter(|head| head.schema.state_bytes() <= WIDE_STATE_BYTES_MAX)?;
        // The device that restores the result checks the timestamps.
        let contents = self.clone().open_piece(&old.schema, u64::MAX).ok()?;
        let stride = state_bytes.max(1).next_multiple_of(STATE_ALIGN);
        let head = Head { schema: Schema { layout_hash, state_bytes: stride as u64, ..old.schema }, ..old };
        let mut bytes = Vec::with_capacity(old.states_at() + contents.actors().len() * stride + DIGEST_BYTES);
        bytes.extend_from_slice(bytes_of(&head));
        bytes.extend_from_slice(&self.0[size_of::<Head>()..old.states_at()]);
        for (actor, before) in contents.actors() {
            let at = bytes.len();
            bytes.resize(at + stride, 0);
            convert(actor.key, before, &mut bytes[at..])?;
        }
        Some(seal(bytes))
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{KeySpace, ShardIndex};

    use super::super::{Actor, Builder};
    use super::*;

    fn image(layout_hash: u64, state_of: impl Fn(u8) -> Vec<u8>) -> Image {
        let mut builder =
            Builder::new(Schema::new(7, KeySpace::Hashed, 1, ShardIndex(0), layout_hash, state_of(0).len()));
        for key in 1..4 {
            builder.push(Actor { key: key.into(), stamp: 5, drawn: 6, window: 0 }, &state_of(key));
        }
        builder.finish(&[])
    }

    #[test]
    fn fields_move_new_bytes_take_defaults_and_corruption_is_not_resealed() {
        let (old, fields) = (image(1, |key| vec![key, 20, 30]), [(0..1, 17), (1..3, 0)]);
        let new = image(2, |key| [&[20, 30][..], &[9; 15], &[key]].concat());
        assert_eq!(old.converted(2, &[9; 18], &fields), Some(new));
        assert_eq!(old.converted(2, &[9; 4], &fields), None);
        for at in 0..old.bytes().len() {
            let mut bytes = old.bytes().to_vec();
            bytes[at] ^= 1;
            assert_eq!(Image::from(bytes).converted(2, &[9; 18], &fields), None);
        }
    }
}
