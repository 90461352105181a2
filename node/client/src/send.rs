//! Tells that are queued all at once or not at all: the non-blocking ones, broadcasts, and the pieces of an import.

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, MESSAGE_SLOTS_MAX};
use ringfleet_abi::operation::import_slots;
use ringfleet_abi::slots::slots_for_payload;
use ringfleet_abi::{ActorId, ActorKey, Failure, Flags, SetId, ShardIndex};
use ringfleet_actor::{Accepts, AnyMessage};

use crate::columns::alike;
use crate::error::{TellError, TryTellError};
use crate::new_sets::CATCH_UP_LIMIT;
use crate::session::{Session, Shared, State, Tell, check};
use crate::typed::Address;

impl Session {
    /// Queues a message if the window has room, without waiting.
    ///
    /// # Errors
    /// [`TryTellError`]. The message was not queued.
    pub fn try_tell(&self, set: SetId, key: ActorKey, kind: u16, payload: &[u8]) -> Result<(), TryTellError> {
        self.try_tell_many(&[Tell { set, key, kind, payload }])
    }

    /// Queues all of these messages if the window has room for them, and otherwise none. It does not wait.
    ///
    /// # Errors
    /// [`TryTellError`]. No message was queued.
    pub fn try_tell_many(&self, tells: &[Tell<'_>]) -> Result<(), TryTellError> {
        let mut state = self.shared.lock();
        state.check_open()?;
        tells.iter().try_for_each(|tell| check(tell, state.route(tell.set)?))?;
        let slots = tells.iter().map(|tell| slots_for_payload(tell.payload)).sum();
        let window = self.shared.window as usize;
        if slots > window {
            return Err(TryTellError::TooLarge { slots, window });
        }
        if state.slots() as usize + slots > window {
            return Err(TryTellError::Busy);
        }
        let route = tells.first().and_then(|first| state.route(first.set).ok());
        match route.filter(|&route| tells.len() >= route.sorted_min() && alike(tells, route) == tells.len()) {
            Some(route) => {
                state.count_alike(&tells[0], tells.len());
                state.has_unflushed_tells = true;
                drop(state);
                self.shared.queue_tells(tells, route, None);
            }
            None => self.shared.queue_all(state, tells.iter().copied(), Flags::NONE),
        }
        Ok(())
    }

    /// Queues a message for every active actor of a set, and activates none. Each actor gets it after this session's earlier messages
    /// to it. It counts as one message per shard, and [`Session::flush`] waits until every actor has handled it.
    ///
    /// # Errors
    /// [`TellError`]. The message was not queued for any shard.
    pub async fn broadcast(&self, set: SetId, kind: u16, payload: &[u8]) -> Result<(), TellError> {
        self.wait_for_set(set).await?;
        while !self.shared.take_broadcast(set, kind, payload)? {
            self.wait_for_room().await;
        }
        Ok(())
    }

    /// [`Session::broadcast`] to the set of this name, checked at compile time.
    ///
    /// # Errors
    /// [`TellError`]. The message was not queued for any shard.
    pub async fn broadcast_to<A: Accepts<M>, M: AnyMessage>(&self, set: &str, message: &M) -> Result<(), TellError> {
        let Address { set, kind, .. } = self.address::<M, M>(fnv1a32(set.as_bytes()), set, CATCH_UP_LIMIT).await?;
        self.broadcast(set, kind, &message.with_payload(<[u8]>::to_vec)).await
    }

    /// Queues the slots that give an actor this state, whatever it had. They count as tells, and need the operator role.
    /// Unless all arrive and `layout_hash` is the set's, one is a dead letter, and the actor stays failed with [`Failure::IMPORTING`].
    ///
    /// # Errors
    /// [`TellError`].
    #[doc(hidden)]
    pub async fn import(
        &self,
        actor: ActorId,
        (layout_hash, state): (u64, &[u8]),
        failure: Option<Failure>,
    ) -> Result<(), TellError> {
        let slots = Vec::from_iter(import_slots(layout_hash, state, failure));
        for piece in slots.chunks(MESSAGE_SLOTS_MAX) {
            let tells =
                piece.iter().map(|(kind, payload)| Tell { set: actor.set, key: actor.key, kind: *kind, payload });
            let tells = Vec::from_iter(tells);
            while !self.shared.take_operations(&tells)? {
                self.wait_for_room().await;
            }
        }
        Ok(())
    }
}

impl Shared {
    /// Returns false if the window is full. Otherwise the broadcast may exceed it, so that a dropped future never leaves half of one.
    fn take_broadcast(&self, set: SetId, kind: u16, payload: &[u8]) -> Result<bool, TellError> {
        let state = self.lock();
        state.check_open()?;
        let route = state.route(set)?;
        if payload.len() > MESSAGE_BYTES_MAX {
            return Err(TellError::PayloadLength { bytes: payload.len() });
        }
        let keys = (0..route.shards).filter_map(|index| route.keys.key_in(route.shards, ShardIndex(index)));
        let tells = keys.map(|key| Tell { set, key, kind, payload });
        tells.clone().try_for_each(|tell| check(&tell, route))?;
        let has_room = state.slots() < self.window;
        if has_room {
            self.queue_all(state, tells, Flags::BROADCAST);
        }
        Ok(has_room)
    }

    /// Returns false if the window is full. Otherwise they may exceed it, as a long message does.
    fn take_operations(&self, tells: &[Tell<'_>]) -> Result<bool, TellError> {
        let state = self.lock();
        state.check_open()?;
        tells.iter().try_for_each(|tell| check(tell, state.route(tell.set)?))?;
        let has_room = state.slots() < self.window;
        if has_room {
            self.queue_all(state, tells.iter().copied(), Flags::OPERATION);
        }
        Ok(has_room)
    }

    /// Queues a short broadcast for the shards of these keys. It may exceed the window.
    pub(crate) fn queue_broadcast(&self, set: SetId, keys: &[u64], kind: u16, payload: &[u8]) {
        let state = self.lock();
        if state.check_open().is_ok() {
            self.queue_all(state, keys.iter().map(|&key| Tell { set, key, kind, payload }), Flags::BROADCAST);
        }
    }

    fn queue_all<'a>(
        &self,
        mut state: std::sync::MutexGuard<'_, State>,
        tells: impl Iterator<Item = Tell<'a>>,
        flags: Flags,
    ) {
        tells.for_each(|tell| state.push(ActorId::client(self.session, 0), &tell, flags));
        state.has_unflushed_tells = true;
        drop(state);
        self.work.notify_one();
    }
}
