//! The image of a shard: its actors and timers as bytes that every kind of device reads and writes (C6, C7, C8).
//!
//! ```text
//!              Capture: the image is put into `Images`
//!   open ───────────────────────────────────────────────> closed: resident, and without actors.
//!     ^                                                      │    What is sent to it is answered `not_resident`.
//!     └──────────────────────────────────────────────────────┘
//!              Restore: of a shard that is closed, or that no message has reached yet
//! ```
//!
//! Neither changes who owns a shard: that is `Assign` and `Release` (C2). So a target gets ready by an assignment, and a move that is given up
//! is a restore where the capture was made. A driver moves a shard that works in these steps:
//!
//! 1. Route it to the egress, on source and target, commit, push nothing more to it. Wait for `RouteFlushed` and for `ingress_done`: no message
//!    for it is unread, and what is sent to it from now on comes to the driver, which keeps it in order. What the shard has refused goes first:
//!    its gate is not in the image (C3).
//! 2. Capture.
//! 3. Commit once more, with no route on hold, wait for `RouteFlushed`, and drain the egress. Wait until what was drained for other shards has been
//!    handled. Now nothing that its actors send from the new worker can overtake what they sent from the old one (C3). A device that is fenced
//!    flushes nothing: an image with handlings whose messages were never published gets no further than here (C2).
//! 4. Restore at the target. Its timers run from then on, so this comes behind the commit of the move.
//! 5. Push what was kept.
//! 6. For a direct route: hold, flush, push what has come, wait for `ingress_done`, route to the worker.
//!
//! ```text
//!   Head | Actor x actors, by key | PendingTimer x timers, in the order of firing | state x actors | digest      little-endian
//! ```
//!
//! Nothing in it says where it lay, so the same actors make the same bytes on every device. A timer has what was left of its delay: it fires
//! up to 2 ms late, and never early. The driver takes the time in an image off the delays, and a timer with none left fires before any
//! actor of its worker expires. The digest (XXH64) finds damage, not forgery.
//!
//! **Room for timers is not reserved**, neither by the assignment nor at the source. A restore may thus be refused `no_room` until other timers of
//! the worker have fired, and for good where the image has more than a worker holds. The image stays, and fits a worker with more room.
//!
//! An image has no unread messages or duplicate filters, which the driver has.
//!
//! Version 2 of the format stores why an actor failed in place of its restart window. An image without failed actors is written as version 1.

mod convert;
mod migration;
mod pieces;
#[doc(hidden)]
pub mod shadow;
#[doc(hidden)]
pub mod staged;
mod stamps;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytemuck::{Pod, Zeroable, bytes_of, cast_slice, pod_read_unaligned};
use ringfleet_abi::limits::{HLC_AHEAD_MS_MAX, STATE_ALIGN, WIDE_STATE_BYTES_MAX};
use ringfleet_abi::{ActorKey, Envelope, Failure, Flags, Hlc, KeySpace, SetId, ShardId, ShardIndex, TransferError};
use ringfleet_runs::image_buffers;
use twox_hash::XxHash64;

pub use self::pieces::Piece;

/// Magic and version of the format.
const MAGIC: [u8; 8] = *b"RFSHARD1";
const MAGIC_WITH_FAILURES: [u8; 8] = *b"RFSHARD2";
const DIGEST_BYTES: usize = size_of::<u64>();

const _: () = assert!(cfg!(target_endian = "little"), "images are written as they lie in memory");

/// Whose an image is. It is restored only where all of this is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Pod, Zeroable)]
#[repr(C)]
pub struct Schema {
    layout_hash: u64,
    /// Of a dense set; 0: hashed.
    key_count: u64,
    state_bytes: u64,
    tag: u32,
    shards: u16,
    index: u16,
}

impl Schema {
    /// Of shard `index` of the set whose name has this tag, with states of this layout and size.
    #[must_use]
    pub fn new(tag: u32, keys: KeySpace, shards: u16, index: ShardIndex, layout_hash: u64, state_bytes: usize) -> Self {
        let key_count = if let KeySpace::Dense { count } = keys { count } else { 0 };
        let state_bytes = state_bytes.max(1).next_multiple_of(STATE_ALIGN) as u64;
        Self { layout_hash, key_count, state_bytes, tag, shards, index: index.0 }
    }

    /// Bytes of a state in an image: whole words of 16 bytes, one at least.
    #[inline]
    #[must_use]
    pub fn state_bytes(&self) -> usize {
        self.state_bytes as usize
    }

    /// The first key of a dense shard; `None` of a hashed one.
    #[must_use]
    pub fn first_key(&self) -> Option<ActorKey> {
        (self.key_count != 0).then(|| self.keys().keys_per_shard(self.shards).saturating_mul(self.index.into()))
    }

    fn keys(&self) -> KeySpace {
        if self.key_count == 0 { KeySpace::Hashed } else { KeySpace::Dense { count: self.key_count } }
    }

    fn has(&self, key: ActorKey) -> bool {
        self.keys().shard_of(self.shards, key) == Some(ShardIndex(self.index))
    }
}

#[derive(Clone, Copy, Debug, Pod, Zeroable)]
#[repr(C)]
struct Head {
    magic: [u8; 8],
    schema: Schema,
    floor: u64,
    actors: u32,
    timers: u32,
}

/// What a device keeps of an actor beside its state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Pod, Zeroable)]
#[repr(C)]
pub struct Actor {
    /// Which.
    pub key: ActorKey,
    /// Its last stamp, not 0, and [`Actor::FAILED`].
    pub stamp: u64,
    /// Random numbers that it has drawn.
    pub drawn: u64,
    /// Its restarts, see [`ringfleet_abi::RestartBudget::take`]. Of a failed actor: its packed [`Failure`].
    pub window: u64,
}

impl Actor {
    /// In the stamp: it has failed, and stays so.
    pub const FAILED: u64 = 1 << 63;

    /// Its last stamp (C6).
    #[inline]
    #[must_use]
    pub fn hlc(&self) -> u64 {
        self.stamp & !Self::FAILED
    }

    /// Why and where it failed, if it has. Both are 0 in an image of version 1.
    #[inline]
    #[must_use]
    pub fn failure(&self) -> Option<Failure> {
        (self.stamp & Self::FAILED != 0).then(|| Failure::unpack(self.window))
    }
}

/// A timer that has not been handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Pod, Zeroable)]
#[repr(C)]
pub struct PendingTimer {
    envelope: [u64; 8],
    /// What was left of its delay.
    pub delay_ms: u32,
    is_orphan: u32,
}

impl PendingTimer {
    /// The generation that an orphan is restored with: no actor has it.
    pub const NO_GENERATION: u64 = u64::MAX;

    /// A timer that tells this. Delays are cut at 2^32 ms, which no handler can ask for.
    #[must_use]
    pub fn new(envelope: Envelope, delay_ms: u64, is_orphan: bool) -> Self {
        let envelope = bytemuck::cast(Envelope { to_set: 0, from_set: 0, from_key: 0, ..envelope });
        Self { envelope, delay_ms: delay_ms.try_into().unwrap_or(u32::MAX), is_orphan: is_orphan.into() }
    }

    /// What it tells where its set has this id: a message of an actor to itself.
    #[must_use]
    pub fn envelope(&self, set: SetId) -> Envelope {
        let envelope: Envelope = bytemuck::cast(self.envelope);
        Envelope { to_set: set.0, from_set: set.0, from_key: envelope.to_key, ..envelope }
    }

    /// Whether its actor has stopped, failed or restarted since. It still counts as in flight, and ends as `actor_gone` when it is due (C7).
    #[must_use]
    pub fn is_orphan(&self) -> bool {
        self.is_orphan != 0
    }
}

/// An image that is being made.
#[derive(Debug)]
pub struct Builder {
    schema: Schema,
    floor: u64,
    /// With the number of its state.
    actors: Vec<(Actor, usize)>,
    states: Vec<u8>,
}

impl Builder {
    /// Without actors.
    #[must_use]
    pub fn new(schema: Schema) -> Self {
        Self { schema, floor: 0, actors: Vec::new(), states: Vec::new() }
    }

    /// An actor that has stopped had this stamp (C6).
    pub fn raise_floor(&mut self, hlc: u64) {
        self.floor = self.floor.max(hlc);
    }

    /// One more, in any order. Its state is filled up with zeroes to [`Schema::state_bytes`].
    pub fn push(&mut self, actor: Actor, state: &[u8]) {
        self.actors.push((actor, self.actors.len()));
        self.states.extend_from_slice(state);
        self.states.resize(self.actors.len() * self.schema.state_bytes(), 0);
    }

    /// Actors pushed since the last piece was taken.
    #[must_use]
    pub fn actors(&self) -> usize {
        self.actors.len()
    }

    /// The image, with these timers in the order of firing.
    #[must_use]
    pub fn finish(mut self, timers: &[PendingTimer]) -> Image {
        self.take_piece(Piece::WHOLE, timers)
    }

    /// Takes the actors out, as a piece. The floor stays.
    #[must_use]
    pub fn take_piece(&mut self, piece: Piece, timers: &[PendingTimer]) -> Image {
        self.actors.sort_unstable_by_key(|(actor, _)| actor.key);
        let bytes = self.schema.state_bytes();
        let actors = self.actors.iter().map(|&(actor, number)| (actor, &self.states[number * bytes..][..bytes]));
        let image = assemble(self.schema, self.floor, piece, actors, timers);
        self.actors.clear();
        self.states.clear();
        image
    }
}

/// An image or a piece of actors that are in the order of their keys. States are filled up with zeroes to [`Schema::state_bytes`].
pub fn assemble<'a>(
    schema: Schema,
    floor: u64,
    piece: Piece,
    actors: impl ExactSizeIterator<Item = (Actor, &'a [u8])> + Clone,
    timers: &[PendingTimer],
) -> Image {
    let mut head = Head { magic: MAGIC, schema, floor, actors: actors.len() as u32, timers: timers.len() as u32 };
    let length = head.states_at() + actors.len() * schema.state_bytes() + DIGEST_BYTES;
    let mut bytes = if piece.is_whole() { Vec::new() } else { image_buffers::take(length) };
    bytes.reserve_exact(length);
    bytes.extend_from_slice(bytes_of(&head));
    for (actor, _) in actors.clone() {
        if actor.failure().is_some() {
            head.magic = MAGIC_WITH_FAILURES;
        }
        bytes.extend_from_slice(bytes_of(&actor));
    }
    bytes[..MAGIC.len()].copy_from_slice(&if piece.is_whole() { head.magic } else { piece.magic() });
    bytes.extend_from_slice(cast_slice(timers));
    for (_, state) in actors {
        let end = bytes.len() + schema.state_bytes();
        bytes.extend_from_slice(state);
        bytes.resize(end, 0);
    }
    seal(bytes)
}

fn seal(mut bytes: Vec<u8>) -> Image {
    bytes.extend(XxHash64::oneshot(0, &bytes).to_le_bytes());
    bytes.into()
}

impl Head {
    #[inline]
    fn timers_at(&self) -> usize {
        size_of::<Head>() + self.actors as usize * size_of::<Actor>()
    }

    #[inline]
    fn states_at(&self) -> usize {
        self.timers_at() + self.timers as usize * size_of::<PendingTimer>()
    }
}

/// The bytes of an image, as they are stored and sent: not checked. A clone shares them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Image(Arc<Vec<u8>>);

impl From<Vec<u8>> for Image {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Arc::new(bytes))
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Image({} bytes, {:016x})", self.0.len(), self.digest())
    }
}

impl Image {
    /// All of it.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The digest that it claims to have.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.0.last_chunk().map_or(0, |digest| u64::from_le_bytes(*digest))
    }

    /// Reads all of it by the schema in its header, for a reader that does not restore it.
    ///
    /// # Errors
    /// `Damaged`, or `Mismatch` for an unknown version.
    pub fn read(self) -> Result<Contents, TransferError> {
        let is_possible = |head: &Head| head.schema.shards != 0 && head.schema.state_bytes() <= WIDE_STATE_BYTES_MAX;
        let head = self.unchecked_head().filter(is_possible).ok_or(TransferError::Damaged)?;
        self.open(&head.schema, u64::MAX)
    }

    /// Reads all of it, for a shard of this schema on a device whose wall clock says `wall_ms`.
    ///
    /// # Errors
    /// `Damaged`, `Mismatch` or `StampAhead`.
    pub fn open(self, schema: &Schema, wall_ms: u64) -> Result<Contents, TransferError> {
        let contents = self.open_piece(schema, wall_ms)?;
        if contents.piece().is_whole() { Ok(contents) } else { Err(TransferError::Mismatch) }
    }

    /// [`Image::open`] that also takes a [`Piece`].
    ///
    /// # Errors
    /// `Damaged`, `Mismatch` or `StampAhead`.
    pub fn open_piece(self, schema: &Schema, wall_ms: u64) -> Result<Contents, TransferError> {
        let (body, _) = self.0.split_last_chunk::<DIGEST_BYTES>().ok_or(TransferError::Damaged)?;
        let head: Head = pod_read_unaligned(body.get(..size_of::<Head>()).ok_or(TransferError::Damaged)?);
        if XxHash64::oneshot(0, body) != self.digest() {
            return Err(TransferError::Damaged);
        }
        let is_known = [MAGIC, MAGIC_WITH_FAILURES].contains(&head.magic) || Piece::of_magic(head.magic).is_some();
        if !is_known || head.schema != *schema {
            return Err(TransferError::Mismatch);
        }
        if body.len() != head.states_at() + head.actors as usize * schema.state_bytes() {
            return Err(TransferError::Damaged);
        }
        let contents = Contents { image: self, head };
        let (mut is_sound, mut are_windows_sound) = (head.timers == 0 || contents.piece().is_last, true);
        let (mut before, mut newest) = (None, head.floor);
        for (actor, _) in contents.actors() {
            // The keys of a dense shard are a range, so its first and last stand for all.
            let is_checked = schema.key_count == 0 || before.is_none();
            is_sound &= before < Some(actor.key) && actor.hlc() != 0 && (!is_checked || schema.has(actor.key));
            // A window of restarts begins at a stamp of its actor.
            are_windows_sound &= actor.failure().is_some() || Hlc(actor.window).wall_ms() <= Hlc(actor.hlc()).wall_ms();
            (before, newest) = (Some(actor.key), newest.max(actor.hlc()));
        }
        for envelope in contents.timers().map(|timer| timer.envelope(SetId(1))) {
            is_sound &= schema.has(envelope.to_key) && is_message(&envelope);
            newest = newest.max(envelope.hlc);
        }
        if !is_sound || before.is_some_and(|last| !schema.has(last)) {
            return Err(TransferError::Damaged);
        }
        if Hlc(newest).wall_ms() > wall_ms.saturating_add(HLC_AHEAD_MS_MAX) {
            return Err(TransferError::StampAhead);
        }
        if !are_windows_sound {
            return Err(TransferError::Damaged);
        }
        Ok(contents)
    }
}

fn is_message(envelope: &Envelope) -> bool {
    envelope.check().is_ok() && !envelope.is_control() && !envelope.flags().has(Flags::MARKER)
}

/// An image that is whole and fits its shard: no key is there twice, and none is another shard's.
#[derive(Debug)]
pub struct Contents {
    image: Image,
    head: Head,
}

impl Contents {
    /// C6: at least the last stamp of every actor that has stopped. Who is activated begins above it.
    #[must_use]
    pub fn floor(&self) -> u64 {
        self.head.floor
    }

    /// Which piece of its shard it is.
    #[must_use]
    pub fn piece(&self) -> Piece {
        Piece::of_magic(self.head.magic).unwrap_or(Piece::WHOLE)
    }

    /// The actors with their states, by key.
    pub fn actors(&self) -> impl ExactSizeIterator<Item = (Actor, &[u8])> {
        (0..self.head.actors).map(|number| self.actor(number))
    }

    /// One of [`Contents::actors`].
    ///
    /// # Panics
    /// If there are not so many.
    #[inline]
    #[must_use]
    pub fn actor(&self, number: u32) -> (Actor, &[u8]) {
        assert!(number < self.head.actors, "C9: beyond the actors of an image");
        let nth = |from: usize, bytes: usize| &self.image.0[from + number as usize * bytes..][..bytes];
        let mut actor: Actor = pod_read_unaligned(nth(size_of::<Head>(), size_of::<Actor>()));
        if self.head.magic == MAGIC && actor.failure().is_some() {
            actor.window = Failure::default().pack();
        }
        (actor, nth(self.head.states_at(), self.head.schema.state_bytes()))
    }

    /// The timers, in the order of firing.
    pub fn timers(&self) -> impl ExactSizeIterator<Item = PendingTimer> {
        let bytes = &self.image.0[self.head.timers_at()..self.head.states_at()];
        bytes.chunks_exact(size_of::<PendingTimer>()).map(pod_read_unaligned)
    }
}

/// Where a device and its driver hand images to each other: one for each shard at most (C9). A capture puts one here and a restore reads it;
/// only the driver takes it away, so a restore that fails loses nothing. A clone is the same place.
#[derive(Clone, Debug, Default)]
pub struct Images(Arc<Mutex<BTreeMap<ShardId, Image>>>, Arc<Mutex<shadow::Reads>>);

impl Images {
    /// In place of the one that the shard had.
    pub fn put(&self, shard: ShardId, image: Image) {
        self.lock().insert(shard, image);
    }

    /// Takes the shard's away.
    pub fn take(&self, shard: ShardId) -> Option<Image> {
        self.lock().remove(&shard)
    }

    /// The shard's image, if it claims this digest.
    ///
    /// # Errors
    /// `NoImage`.
    pub fn find(&self, shard: ShardId, digest: u64) -> Result<Image, TransferError> {
        self.lock().get(&shard).filter(|image| image.digest() == digest).cloned().ok_or(TransferError::NoImage)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, Image>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL_MS: u64 = 1_000;

    /// Keys 10 to 19.
    fn schema() -> Schema {
        Schema::new(7, KeySpace::Dense { count: 30 }, 3, ShardIndex(1), 99, 3)
    }

    fn actor(key: u64) -> Actor {
        Actor { key, stamp: 5, ..Actor::default() }
    }

    fn told(to_key: u64) -> Envelope {
        Envelope { to_key, kind: 1, ..Envelope::default() }
    }

    fn image(actors: &[Actor], told: Envelope) -> Image {
        let mut builder = Builder::new(schema());
        actors.iter().for_each(|actor| builder.push(*actor, &[actor.key as u8; 3]));
        builder.finish(&[PendingTimer::new(told, 20, false)])
    }

    fn refusal(image: Image) -> Option<TransferError> {
        image.open(&schema(), WALL_MS).err()
    }

    #[test]
    fn the_order_in_which_actors_were_found_leaves_no_trace() {
        let made = image(&[actor(19), actor(10)], told(10));
        assert_eq!(made, image(&[actor(10), actor(19)], told(10)));
        let contents = made.open(&schema(), WALL_MS).expect("whole");
        assert_eq!((contents.actor(1).0, &contents.actor(1).1[..4]), (actor(19), &[19, 19, 19, 0][..]));
    }

    #[test]
    fn both_versions_open_and_only_the_second_says_why_an_actor_failed() {
        let stored = |version| {
            let path = format!("{}/../../tests/fixtures/images/{version}.bin", env!("CARGO_MANIFEST_DIR"));
            Image::from(std::fs::read(path).expect("a fixture"))
        };
        let (active, failure) = (Actor { window: 1, ..actor(10) }, Failure { fault: 3, site: 42 });
        for (version, failure) in [(1, Failure::default()), (2, failure)] {
            let contents = stored(version).open(&schema(), WALL_MS).expect("whole");
            assert_eq!((contents.actor(0).0, contents.actor(1).0.failure()), (active, Some(failure)));
            assert_eq!((contents.actor(1).1[2], contents.timers().len()), (19, 1));
        }
        let failed = Actor { stamp: 5 | Actor::FAILED, window: failure.pack(), ..actor(19) };
        assert_eq!(image(&[active, failed], told(10)), stored(2));
        assert!(image(&[active], told(10)).bytes().starts_with(&MAGIC));
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        let whole = image(&[actor(10), actor(19)], told(10));
        for bit in 0..whole.bytes().len() * 8 {
            let mut bytes = whole.bytes().to_vec();
            assert_eq!(refusal(bytes[..bit / 8].to_vec().into()), Some(TransferError::Damaged));
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(refusal(bytes.into()), Some(TransferError::Damaged), "bit {bit}");
        }
    }

    #[test]
    fn what_no_device_captures_is_refused_though_its_digest_is_right() {
        let mut marker = told(10);
        marker.set_flags(Flags::MARKER);
        for wrong in [
            image(&[actor(10), actor(10)], told(10)),
            image(&[actor(20)], told(10)),
            image(&[Actor { stamp: Actor::FAILED, ..actor(10) }], told(10)),
            image(&[Actor { window: 1 << 16 | 1, ..actor(10) }], told(10)),
            image(&[actor(10)], told(9)),
            image(&[actor(10)], marker),
        ] {
            assert_eq!(refusal(wrong), Some(TransferError::Damaged));
        }
    }

    #[test]
    fn a_stamp_that_is_too_far_ahead_is_not_merged() {
        let [last, ahead] = [0, 1].map(|more| Hlc::from_wall_ms(WALL_MS + HLC_AHEAD_MS_MAX + more).0);
        assert_eq!(refusal(image(&[Actor { stamp: last | Actor::FAILED, ..actor(10) }], told(10))), None);
        let mut stopped = Builder::new(schema());
        stopped.raise_floor(ahead);
        for wrong in [
            image(&[Actor { stamp: ahead, ..actor(10) }], told(10)),
            image(&[actor(10)], Envelope { hlc: ahead, ..told(10) }),
            stopped.finish(&[]),
        ] {
            assert_eq!(refusal(wrong), Some(TransferError::StampAhead), "C6");
        }
    }

    /// Random bytes would end at the digest, so a whole image is changed and sealed again.
    #[test]
    fn fuzz_image() {
        let whole = image(&[actor(10), actor(19)], told(10));
        let body = &whole.bytes()[..whole.bytes().len() - DIGEST_BYTES];
        ringfleet_seed::fuzz!(inputs: 100_000, max_len: 48, |plan| {
            let mut bytes = body.to_vec();
            for &[what, low, high, byte] in plan.as_chunks().0 {
                let at = usize::from(u16::from_le_bytes([low, high])) % bytes.len();
                match what % 8 {
                    0 => bytes.truncate(at + 1),
                    1 => bytes.extend_from_within(at..),
                    2 => bytes.insert(at, byte),
                    _ => bytes[at] = byte,
                }
            }
            let image = seal(bytes);
            let _ = image.clone().read();
            if let Ok(contents) = image.open(&schema(), WALL_MS) {
                assert!(contents.actors().all(|(actor, state)| (10..20).contains(&actor.key) && state.len() == 16));
            }
        });
    }
}
