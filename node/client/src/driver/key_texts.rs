//! Names keys and looks them up at the owners of their shards.
//!
//! Texts take the data lane, and this runs before the messages of a turn are sent. So whichever node gets a message has got its text.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_abi::hash::fnv1a64;
use ringfleet_abi::{ActorKey, Incarnation, SetId, ShardId};
use ringfleet_env::Instant;
use ringfleet_proto::Now;
use ringfleet_proto::control::{Directory, ShardState};
use ringfleet_proto::dictionary::{push_text, texts};
use ringfleet_proto::wire::key_texts::{KEY_TEXTS_SINCE, Lookup, REQUEST_KEYS_MAX, Refusal, Request, Response};

use super::Driver;
use crate::error::TellError;
use crate::key_texts::{Call, KeyError};
use crate::recent_texts::{Place, Renewal, TURN_EVERY};

/// The pause after a node could not serve a key, or could not be reached.
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// Unanswered requests on one link. At the bound calls wait, and renewals that only time has caused are left out (C9).
const LINK_REQUESTS_MAX: usize = 32;

/// A call in progress. Its keys are known by their positions.
#[derive(Debug)]
struct Open {
    call: Call,
    unsent: Vec<usize>,
    /// They become unsent at the next retry.
    postponed: Vec<usize>,
    unanswered: usize,
    /// Of the first text that was refused.
    error: Option<KeyError>,
}

impl Open {
    fn refuse(&mut self, error: KeyError) {
        if self.error.as_ref().is_none_or(|first| error.position() < first.position()) {
            self.error = Some(error);
        }
    }
}

/// A request that a node has yet to answer.
#[derive(Debug)]
struct Sent {
    link: u64,
    at: Instant,
    set: SetId,
    about: About,
}

#[derive(Debug)]
enum About {
    /// A call, and the positions of these of its keys with the epochs of their shards.
    Call(u64, Vec<(usize, u64)>),
    Renewal(Vec<ActorKey>),
}

#[derive(Debug, Default)]
pub(super) struct KeyTexts {
    calls: BTreeMap<u64, Open>,
    requests: BTreeMap<u64, Sent>,
    /// Of calls and requests.
    last_id: u64,
    /// The directory and the links that were up at the last look.
    seen: (u64, Vec<u64>),
    /// A call may be able to go on.
    is_touched: bool,
    retry_at: Option<Instant>,
    /// The next turn of the recent texts, while there are any.
    turn_at: Option<Instant>,
    acked_at_turn: u64,
}

impl KeyTexts {
    fn has_room(&self, link: u64) -> bool {
        self.requests.values().filter(|sent| sent.link == link).count() < LINK_REQUESTS_MAX
    }
}

impl Driver {
    /// Sends the requests that are due. Returns when there are more without an event.
    pub(super) fn serve_key_texts(&mut self, now: Now) -> Option<Instant> {
        let (opened, state) = (std::mem::take(&mut self.shared.lock().key_calls), &mut self.key_texts);
        if opened.is_empty() && state.calls.is_empty() && state.turn_at.is_none() {
            return None;
        }
        for call in opened {
            let (unsent, unanswered) = ((0..call.keys.len()).collect(), call.keys.len());
            (state.last_id, state.is_touched) = (state.last_id + 1, true);
            state.calls.insert(state.last_id, Open { call, unsent, postponed: Vec::new(), unanswered, error: None });
        }
        let (now, directory) = (Instant::from_ns(now.mono_ns), self.shared.directory());
        if self.key_texts.seen.0 != directory.index || !self.up_links().eq(self.key_texts.seen.1.iter().copied()) {
            self.follow_places(now, &directory);
        }
        if self.key_texts.turn_at.is_some_and(|at| at <= now) {
            self.turn_recent(now);
        }
        let state = &mut self.key_texts;
        if state.retry_at.take_if(|at| *at <= now).is_some() {
            state.calls.values_mut().for_each(|open| open.unsent.append(&mut open.postponed));
            state.is_touched = true;
        }
        if std::mem::take(&mut state.is_touched) {
            self.advance_calls(now, &directory);
        }
        self.key_texts.retry_at.into_iter().chain(self.key_texts.turn_at).min()
    }

    fn up_links(&self) -> impl Iterator<Item = u64> {
        self.peers.values().filter(|peer| peer.is_up).filter_map(|peer| Some(peer.link.as_ref()?.id()))
    }

    fn shard_of(&self, set: SetId, key: ActorKey) -> Option<ShardId> {
        let route = self.routes.get(&set.0)?;
        Some(ShardId::new(set, route.keys.shard_of(route.shards, key)?))
    }

    /// `None` while the shard has no owner, or the link to it is not up.
    pub(super) fn place_of(&self, directory: &Directory, shard: ShardId) -> Option<Place> {
        let at = directory.shards.binary_search_by_key(&(shard.set.0, shard.index.0), |it| (it.set, it.index)).ok()?;
        let view = Some(&directory.shards[at]).filter(|view| view.state == ShardState::Resident)?;
        let node = Incarnation(view.incarnation);
        let link = self.peers.get(&node).filter(|peer| peer.is_up)?.link.as_ref()?.id();
        Some(Place { epoch: view.epoch, node, link })
    }

    /// The directory or the links have changed.
    fn follow_places(&mut self, now: Instant, directory: &Directory) {
        let links: Vec<u64> = self.up_links().collect();
        let KeyTexts { calls, requests, .. } = &mut self.key_texts;
        requests.retain(|_, sent| {
            let is_up = links.contains(&sent.link);
            if !is_up
                && let About::Call(id, keys) = &sent.about
                && let Some(open) = calls.get_mut(id)
            {
                open.unsent.extend(keys.iter().map(|&(position, _)| position));
            }
            is_up
        });
        (self.key_texts.seen, self.key_texts.is_touched) = ((directory.index, links), true);
        let renewals = self.shared.recent().follow(now, |shard| self.place_of(directory, shard));
        self.renew(now, renewals);
    }

    fn turn_recent(&mut self, now: Instant) {
        let state = self.shared.lock();
        let (acked, is_full) = (state.counters.acked, state.slots() >= self.shared.window);
        drop(state);
        let is_stalled = std::mem::replace(&mut self.key_texts.acked_at_turn, acked) == acked && is_full;
        let mut recent = self.shared.recent();
        let mut renewals = recent.turn(now, is_stalled, |shard| {
            let left = self.outbound.left(shard);
            left..left + self.outbound.waiting(shard) as u64
        });
        self.key_texts.turn_at = (!recent.is_empty()).then(|| now + TURN_EVERY);
        drop(recent);
        let KeyTexts { seen: (_, links), .. } = &self.key_texts;
        let free: Vec<u64> = links.iter().copied().filter(|&link| self.key_texts.has_room(link)).collect();
        renewals.retain(|(_, place, _)| free.contains(&place.link));
        self.renew(now, renewals);
    }

    fn renew(&mut self, now: Instant, renewals: Vec<Renewal>) {
        let mut lists: BTreeMap<(Incarnation, SetId), Vec<u8>> = BTreeMap::new();
        for (shard, place, list) in renewals {
            lists.entry((place.node, shard.set)).or_default().extend(list);
        }
        for ((node, set), list) in lists {
            let mut rest = &list[..];
            while !rest.is_empty() {
                let taken = || texts(rest).take(REQUEST_KEYS_MAX);
                let (keys, bytes) = (taken().map(fnv1a64).collect(), taken().map(|text| 1 + text.len()).sum());
                let (body, later) = rest.split_at(bytes);
                self.send_request(now, (node, set), true, body, About::Renewal(keys));
                rest = later;
            }
        }
    }

    /// `body` is a list of texts if it `is_naming`, and otherwise keys.
    fn send_request(
        &mut self,
        now: Instant,
        (node, set): (Incarnation, SetId),
        is_naming: bool,
        body: &[u8],
        about: About,
    ) {
        let peer = self.peers.get(&node).filter(|peer| peer.version >= KEY_TEXTS_SINCE);
        let Some(link) = peer.and_then(|peer| peer.link.as_ref()) else { return };
        self.key_texts.last_id += 1;
        let (id, placement_index) = (self.key_texts.last_id, self.directory_index);
        if is_naming {
            let is_renewal = matches!(about, About::Renewal(_));
            link.send(Request::Name { id, set, placement_index, is_renewal, list: body }.encode());
        } else {
            // A node does not read the data lane while its queues are full.
            link.request(Request::Lookup { id, set, keys: body }.encode());
        }
        self.key_texts.requests.insert(id, Sent { link: link.id(), at: now, set, about });
    }

    fn advance_calls(&mut self, now: Instant, directory: &Directory) {
        for (id, mut open) in std::mem::take(&mut self.key_texts.calls) {
            if open.call.done.is_closed() {
                continue;
            }
            // A send fails only if the caller has stopped waiting.
            if let Err(error) = self.send_unsent(now, directory, id, &mut open) {
                let _ = open.call.done.send(Err(error));
            } else if open.unanswered == 0 {
                let _ = open.call.done.send(open.error.map_or(Ok(open.call.found), Err));
            } else {
                if !open.unsent.is_empty() || !open.postponed.is_empty() {
                    self.key_texts.retry_at.get_or_insert(now + RETRY_AFTER);
                }
                self.key_texts.calls.insert(id, open);
            }
        }
    }

    fn send_unsent(&mut self, now: Instant, directory: &Directory, id: u64, open: &mut Open) -> Result<(), KeyError> {
        let Open { call: Call { set, keys, names, .. }, unsent, .. } = open;
        let (set, mut by_node) = (*set, BTreeMap::<(Incarnation, u64), Vec<(usize, u64)>>::new());
        // Of two texts with one hash, the earlier is to win.
        unsent.sort_unstable();
        for position in std::mem::take(unsent) {
            let shard = self.shard_of(set, keys[position]).ok_or(TellError::NoSuchSet { set })?;
            match self.place_of(directory, shard) {
                Some(Place { epoch, node, link }) => by_node.entry((node, link)).or_default().push((position, epoch)),
                None => {
                    unsent.push(position);
                    self.outbound.owner(shard).into_iter().for_each(|(_, owner)| self.want(owner));
                }
            }
        }
        for ((node, link), all) in by_node {
            if let Some(peer) = self.peers.get(&node).filter(|peer| peer.version < KEY_TEXTS_SINCE) {
                let (name, version) = (&peer.member.name, peer.version);
                let reason =
                    format!("the link to node {name} has data protocol {version}; text keys need {KEY_TEXTS_SINCE}");
                return Err(KeyError::Unavailable { reason });
            }
            for part in all.chunks(REQUEST_KEYS_MAX) {
                if !self.key_texts.has_room(link) {
                    unsent.extend(part.iter().map(|&(position, _)| position));
                    continue;
                }
                let mut body = Vec::new();
                for &(position, _) in part {
                    match names {
                        Some(names) => push_text(&mut body, names.get(position).as_bytes()),
                        None => body.extend(keys[position].to_le_bytes()),
                    }
                }
                self.send_request(now, (node, set), names.is_some(), &body, About::Call(id, part.to_vec()));
            }
        }
        Ok(())
    }

    /// A node has answered. The error is the reason to close its link.
    pub(super) fn handle_key_texts(
        &mut self,
        now: Now,
        node: Incarnation,
        response: Response<'_>,
    ) -> Result<(), String> {
        let link = self.peers.get(&node).and_then(|peer| Some(peer.link.as_ref()?.id()));
        let sent = self.key_texts.requests.get(&response.id()).filter(|sent| Some(sent.link) == link);
        let fits = sent.is_some_and(|sent| match (&sent.about, &response) {
            (About::Call(id, keys), _) => {
                let is_naming = self.key_texts.calls.get(id).map(|open| open.call.names.is_some());
                match &response {
                    Response::Named { .. } => is_naming != Some(false),
                    Response::Texts { found, .. } => is_naming != Some(true) && found.len() == keys.len(),
                }
            }
            (About::Renewal(_), response) => matches!(response, Response::Named { .. }),
        });
        let Some(sent) = fits.then(|| self.key_texts.requests.remove(&response.id())).flatten() else {
            return Err("an answer about keys that fits no request".to_owned());
        };
        self.key_texts.is_touched = true;
        match (&sent.about, response) {
            (About::Call(id, keys), response) => {
                let Some(mut open) = self.key_texts.calls.remove(id) else { return Ok(()) };
                match response {
                    Response::Named { refused, .. } => self.named(now, node, &sent, keys, &refused, &mut open),
                    Response::Texts { found, .. } => looked_up(keys, &found, &mut open),
                }
                self.key_texts.calls.insert(*id, open);
            }
            (About::Renewal(keys), Response::Named { refused, .. }) => self.renewed(sent.set, keys, &refused),
            (About::Renewal(_), Response::Texts { .. }) => {}
        }
        Ok(())
    }

    fn named(
        &mut self,
        now: Now,
        node: Incarnation,
        sent: &Sent,
        keys: &[(usize, u64)],
        refused: &[(u16, Refusal)],
        open: &mut Open,
    ) {
        let (directory, mut recent) = (self.shared.directory(), self.shared.recent());
        let mut refused = refused.iter().peekable();
        for (at, &(position, epoch)) in keys.iter().enumerate() {
            let refusal = refused.next_if(|(of, _)| usize::from(*of) == at).map(|&(_, refusal)| refusal);
            let (key, text) = (open.call.keys[position], open.call.names.as_ref().map_or("", |all| all.get(position)));
            let shard = self.shard_of(sent.set, key);
            let place = shard.and_then(|shard| self.place_of(&directory, shard));
            // The answer of a place that the shard has left since says nothing about the present one.
            let place = shard.zip(place.filter(|place| *place == Place { epoch, node, link: sent.link }));
            match (place, refusal) {
                (None, _) | (_, Some(Refusal::Retry)) => {
                    open.postponed.push(position);
                    continue;
                }
                (Some(place), None) => recent.add(place, key, text, sent.at),
                (_, Some(Refusal::Collision)) => {
                    let text = text.to_owned();
                    open.refuse(KeyError::Collision { position, text, other: None });
                }
                (_, Some(Refusal::Full)) => {
                    let node = self.members.get(&node).map(|member| member.name.clone()).unwrap_or_default();
                    open.refuse(KeyError::Full { position, node });
                }
            }
            open.unanswered -= 1;
        }
        let now = Instant::from_ns(now.mono_ns);
        let turn_at = self.key_texts.turn_at.unwrap_or(now + TURN_EVERY);
        self.key_texts.turn_at = Some(if recent.wants_turn() { now } else { turn_at });
    }

    /// A shard that has restarted may have given a hash to another text meanwhile.
    fn renewed(&self, set: SetId, keys: &[ActorKey], refused: &[(u16, Refusal)]) {
        let lost = refused.iter().filter(|(_, refusal)| *refusal != Refusal::Retry);
        let lost: Vec<ActorKey> = lost.filter_map(|&(at, _)| keys.get(usize::from(at)).copied()).collect();
        let Some(key) = lost.first() else { return };
        tracing::warn!(%set, key, count = lost.len(), "a node refused texts of keys that the cluster had accepted before");
        let mut recent = self.shared.recent();
        for key in lost {
            self.shard_of(set, key).into_iter().for_each(|shard| recent.forget(shard, key));
        }
    }
}

fn looked_up(keys: &[(usize, u64)], found: &[Lookup<'_>], open: &mut Open) {
    for (&(position, _), lookup) in keys.iter().zip(found) {
        match *lookup {
            Lookup::Retry => {
                open.postponed.push(position);
                continue;
            }
            Lookup::Unnamed => {}
            Lookup::Text(text) => open.call.found[position] = Some(text.to_owned()),
        }
        open.unanswered -= 1;
    }
}
