//! The dictionaries of a node's shards: clients name keys and look them up, and sweeps drop the texts of actors that are gone (C9).
//!
//! A sweep is a mark-and-sweep collection whose roots are the actors in a snapshot.
//! No message is checked against a dictionary. `docs/internals/messages.md` says why an acknowledged message still has its text.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ringfleet_abi::hash::fnv1a64;
use ringfleet_abi::{ActorKey, Epoch, SetId, ShardId};
use ringfleet_control::NodeView;
use ringfleet_proto::dictionary::{Dictionary, Found, texts};
use ringfleet_proto::limits::KEY_TEXT_LEASE_MS;
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::LinkId;
use ringfleet_proto::wire::key_texts::{Lookup, Refusal, Request, Response, keys};

use crate::effects::Effects;
use crate::limits::KEY_TEXT_BYTES_DEFAULT;
use crate::links::Links;
use crate::residence::{Residence, keeps_state, shard_of};
use crate::scans;
use crate::scans::{Scans, ShardRows};

/// A sweep copies its shard, so one whose keys do not change is swept only this often.
const SWEEP_IDLE_MS: u64 = 300_000;
/// The interval between two checks for shards whose sweep is due.
const CHECK_INTERVAL_MS: u64 = 1_000;
/// The gap between the end of a sweep and the start of the next.
const SWEEP_GAP_MS: u64 = 10;

/// The texts on one node, for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyTextStats {
    /// Texts, by set id.
    pub texts: BTreeMap<u16, u64>,
    /// The memory that the texts take.
    pub bytes: u64,
    /// The most memory that the texts may take.
    pub budget_bytes: u64,
    /// Texts that were refused because another has their hash.
    pub collisions: u64,
    /// Texts that were refused for lack of memory.
    pub full: u64,
}

#[derive(Debug)]
struct ShardTexts {
    dictionary: Dictionary,
    /// An epoch in which the shard had the state that the texts belong to.
    epoch: Epoch,
    swept_ns: u64,
    /// The number of texts above which a sweep is worth its copy of the shard.
    sweep_above: usize,
}

impl ShardTexts {
    fn new(dictionary: Dictionary, epoch: Epoch, now_ns: u64) -> Self {
        Self { dictionary, epoch, swept_ns: now_ns, sweep_above: 0 }
    }

    /// Whether the shard's next sweep is due. Sweeps are a lease apart, so a text outlasts its last use by a lease.
    fn is_due(&self, now_ns: u64) -> bool {
        let wait_ms = if self.dictionary.len() > self.sweep_above { KEY_TEXT_LEASE_MS } else { SWEEP_IDLE_MS };
        !self.dictionary.is_empty() && now_ns >= self.swept_ns + wait_ms * NS_PER_MS
    }
}

/// The parts of the node that the dictionaries borrow.
pub(crate) struct Context<'a> {
    pub now: Now,
    /// Whether a set is being recovered. Its dictionaries may not be loaded yet.
    pub is_recovering: &'a dyn Fn(SetId) -> bool,
    /// Whether a migration controls a shard. Its dictionary may be on its way to another node.
    pub is_migrating: &'a dyn Fn(ShardId) -> bool,
    pub links: &'a mut Links,
    pub residence: &'a mut Residence,
    pub scans: &'a mut Scans,
    pub effects: &'a mut Effects,
}

impl Context<'_> {
    /// The shard of a key and its epoch, if the view has it here.
    fn own_shard(&self, set: SetId, key: ActorKey) -> Option<(ShardId, Epoch)> {
        let entry = self.residence.set(set)?;
        let shard = shard_of(set, entry.keys, entry.shards, key)?;
        let placed = self.residence.placed(shard).filter(|it| it.incarnation == self.residence.incarnation())?;
        Some((shard, placed.epoch))
    }

    /// Asks for the snapshot of a sweep. Returns false if that is not possible now.
    fn begin_snapshot(&mut self, shard: ShardId) -> bool {
        let Self { now, residence, effects, .. } = self;
        self.scans.begin_sweep(shard, &mut scans::Context { now: *now, residence, effects })
    }
}

#[derive(Debug)]
pub(crate) struct Dictionaries {
    all: BTreeMap<ShardId, ShardTexts>,
    bytes: u64,
    budget_bytes: u64,
    collisions: u64,
    full: u64,
    /// The shard that the current pass of sweeps has reached.
    cursor: Option<ShardId>,
    /// Whether the snapshot of the shard at the cursor is awaited.
    is_sweeping: bool,
    check_ns: u64,
}

impl Default for Dictionaries {
    fn default() -> Self {
        let (all, budget_bytes) = (BTreeMap::new(), KEY_TEXT_BYTES_DEFAULT);
        Self { all, bytes: 0, budget_bytes, collisions: 0, full: 0, cursor: None, is_sweeping: false, check_ns: 0 }
    }
}

impl Dictionaries {
    pub fn of(&self, shard: ShardId) -> Option<&Dictionary> {
        self.all.get(&shard).map(|kept| &kept.dictionary)
    }

    /// The texts of a shard, for a checkpoint.
    pub fn list(&self, shard: ShardId) -> Arc<Vec<u8>> {
        self.of(shard).map(|dictionary| dictionary.list().clone()).unwrap_or_default()
    }

    /// The texts of a shard that its journal does not have yet.
    #[inline]
    pub fn take_unlogged(&mut self, shard: ShardId) -> &[u8] {
        self.all.get_mut(&shard).map(|kept| kept.dictionary.take_unlogged()).unwrap_or_default()
    }

    /// Takes the dictionary of a migrating shard, whatever the budget says.
    pub fn replace(&mut self, shard: ShardId, epoch: Epoch, dictionary: Dictionary, now_ns: u64) {
        self.bytes -= self.all.remove(&shard).map_or(0, |kept| kept.dictionary.bytes() as u64);
        if !dictionary.is_empty() {
            self.bytes += dictionary.bytes() as u64;
            self.all.insert(shard, ShardTexts::new(dictionary, epoch, now_ns));
        }
    }

    /// Takes the dictionary of a recovering shard, and keeps what clients have named meanwhile.
    pub fn restore(&mut self, shard: ShardId, epoch: Epoch, mut stored: Dictionary, now_ns: u64) {
        texts(&self.list(shard)).for_each(|text| stored.add(fnv1a64(text), text));
        self.replace(shard, epoch, stored, now_ns);
    }

    /// Drops the dictionaries of shards that have left incarnation `own`, or have started again without their state.
    pub fn handle_view(&mut self, view: &NodeView, own: u64) {
        self.all.retain(|&shard, kept| {
            let stays = keeps_state(view, own, shard, kept.epoch);
            self.bytes -= if stays { 0 } else { kept.dictionary.bytes() as u64 };
            stays
        });
    }

    /// A renewal may exceed the budget, because a client has already sent messages for its texts.
    fn name(
        &mut self,
        (shard, epoch): (ShardId, Epoch),
        key: ActorKey,
        text: &[u8],
        is_renewal: bool,
        now_ns: u64,
    ) -> Option<Refusal> {
        let kept = self.all.entry(shard).or_insert_with(|| ShardTexts::new(Dictionary::default(), epoch, now_ns));
        match kept.dictionary.touch(key, text) {
            Found::Same => None,
            Found::Other => {
                self.collisions += 1;
                Some(Refusal::Collision)
            }
            Found::Nothing if self.bytes >= self.budget_bytes.saturating_mul(1 + u64::from(is_renewal)) => {
                self.full += 1;
                kept.sweep_above = 0;
                Some(Refusal::Full)
            }
            Found::Nothing => {
                let before = kept.dictionary.bytes();
                kept.dictionary.add(key, text);
                self.bytes += (kept.dictionary.bytes() - before) as u64;
                None
            }
        }
    }

    /// A device has answered for a snapshot, which may be that of a sweep.
    pub fn handle_snapshot(&mut self, shard: ShardId, rows: Option<&dyn ShardRows>, now_ns: u64) {
        if !self.is_sweeping || self.cursor != Some(shard) {
            return;
        }
        (self.is_sweeping, self.check_ns) = (false, now_ns + SWEEP_GAP_MS * NS_PER_MS);
        let Some(kept) = self.all.get_mut(&shard) else { return };
        kept.swept_ns = now_ns;
        let Some(rows) = rows else { return };
        let before = kept.dictionary.bytes();
        let has_missed = kept.dictionary.sweep((0..rows.count()).map(|at| rows.row(at).key));
        kept.sweep_above = if has_missed { 0 } else { kept.dictionary.len() + kept.dictionary.len() / 4 };
        self.bytes -= (before - kept.dictionary.bytes()) as u64;
    }

    /// Moves the cursor to the next shard that is due, or ends the pass.
    fn next_due(&mut self, now_ns: u64) -> Option<ShardId> {
        let rest = (self.cursor.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.cursor = self.all.range(rest).find(|(_, kept)| kept.is_due(now_ns)).map(|(&shard, _)| shard);
        self.cursor
    }

    pub fn due_ns(&self) -> Option<u64> {
        (!self.all.is_empty()).then_some(self.check_ns)
    }
}

impl Dictionaries {
    /// Sets the memory for the texts of keys. At the bound new texts are refused (C9).
    pub fn set_budget(&mut self, bytes: u64) {
        self.budget_bytes = bytes;
    }

    /// The size of the dictionaries, and the counts of refused texts.
    #[must_use]
    pub fn stats(&self) -> KeyTextStats {
        let Dictionaries { ref all, bytes, budget_bytes, collisions, full, .. } = *self;
        let mut texts = BTreeMap::new();
        for (shard, kept) in all {
            *texts.entry(shard.set.0).or_default() += kept.dictionary.len() as u64;
        }
        KeyTextStats { texts, bytes, budget_bytes, collisions, full }
    }

    pub fn handle_request(&mut self, link: LinkId, request: Request<'_>, cx: &mut Context<'_>) {
        let mut frame = cx.effects.spare_frame();
        match request {
            Request::Name { id, set, is_renewal, list, .. } => {
                // A client without access gets the answer for a set that does not exist.
                let set = if cx.links.may_send(link, set) { set } else { SetId::NONE };
                Response::Named { id, refused: self.name_keys(set, list, is_renewal, cx) }.encode(&mut frame);
            }
            Request::Lookup { id, set, keys: wanted } => {
                // A guest learns no text, and shows the hashes.
                let is_guest = cx.links.is_guest(link, set);
                let set = if is_guest || cx.links.may_read(link, set) { set } else { SetId::NONE };
                let found = keys(wanted).map(|key| if is_guest { Lookup::Unnamed } else { self.look_up(set, key, cx) });
                Response::Texts { id, found: found.collect() }.encode(&mut frame);
            }
        }
        cx.effects.answer(link, frame);
    }

    /// Returns the positions of the texts that are refused.
    ///
    /// During a migration or a recovery the dictionary here may not be the one that counts, so the client must ask again. The text is
    /// kept all the same: a message that follows it may be accepted before then.
    fn name_keys(&mut self, set: SetId, list: &[u8], is_renewal: bool, cx: &Context<'_>) -> Vec<(u16, Refusal)> {
        let keys: Vec<_> = texts(list).map(fnv1a64).map(|key| (key, cx.own_shard(set, key))).collect();
        let dictionary = |&(key, place): &(ActorKey, Option<(ShardId, Epoch)>)| Some((key, self.of(place?.0)?));
        let lookups: Vec<_> = keys.iter().filter_map(dictionary).collect();
        lookups.into_iter().for_each(|(key, dictionary)| dictionary.prefetch(key));

        let (is_recovering, mut refused) = ((cx.is_recovering)(set), Vec::new());
        for ((text, (key, place)), position) in texts(list).zip(keys).zip(0..) {
            let refusal = place.map_or(Some(Refusal::Retry), |place| {
                let refusal = self.name(place, key, text, is_renewal, cx.now.mono_ns);
                if is_recovering || (cx.is_migrating)(place.0) { Some(Refusal::Retry) } else { refusal }
            });
            refused.extend(refusal.map(|refusal| (position, refusal)));
        }
        refused
    }

    fn look_up(&self, set: SetId, key: ActorKey, cx: &Context<'_>) -> Lookup<'_> {
        let Some((shard, _)) = cx.own_shard(set, key).filter(|_| !(cx.is_recovering)(set)) else {
            return Lookup::Retry;
        };
        let text = self.of(shard).and_then(|dictionary| str::from_utf8(dictionary.text(key)?).ok());
        text.map_or(Lookup::Unnamed, Lookup::Text)
    }

    /// Starts the snapshot of the next sweep. Returns whether it did.
    pub fn advance_sweeps(&mut self, cx: &mut Context<'_>) -> bool {
        let now_ns = cx.now.mono_ns;
        if self.due_ns().is_none_or(|due_ns| now_ns < due_ns) {
            return false;
        }
        self.check_ns = now_ns + CHECK_INTERVAL_MS * NS_PER_MS;
        if self.is_sweeping && self.cursor.is_some_and(|shard| cx.scans.is_exporting(shard, cx.residence)) {
            return false;
        }
        self.is_sweeping = false;
        while let Some(shard) = self.next_due(now_ns) {
            // A replay may have yet to activate the actors.
            if !(cx.is_recovering)(shard.set) && cx.begin_snapshot(shard) {
                self.is_sweeping = true;
                return true;
            }
        }
        false
    }
}
