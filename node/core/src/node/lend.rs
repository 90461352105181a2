//! Lends each part of the node the other parts that it needs, as openraft's engine does for its handlers. No part sees [`NodeProto`].
//!
//! A protocol gets a `Context` as an argument. A stage of the message path is a struct of borrows, with the stage's steps as its methods.

use super::NodeProto;
use crate::admission::AdmissionHandler;
use crate::backlog::BacklogHandler;
use crate::completion::Completion;
use crate::durability::Durable;
use crate::egress::Egress;
use crate::key_texts::Dictionaries;
use crate::migration::Migrations;
use crate::replies::Replier;
use crate::scans::Scans;
use crate::trunks::TrunkHandler;
use crate::{durability, flow, key_texts, migration, scans};

impl NodeProto {
    #[inline]
    pub(super) fn admission_handler(&mut self) -> AdmissionHandler<'_> {
        AdmissionHandler {
            now: self.now,
            config: &self.config,
            admission: &self.admission,
            lease: &self.lease,
            flow: &self.flow,
            backlog: &self.backlog,
            migrations: &mut self.migrations,
            links: &mut self.links,
            replies: &mut self.replies,
            buffers: &mut self.buffers,
            traffic: &mut self.traffic,
            dead_letters: &mut self.dead_letters,
            residence: &mut self.residence,
            inbound: &mut self.inbound,
            trunks: &mut self.trunks,
            durable: &mut self.durable,
            dictionaries: &mut self.dictionaries,
            producers: &mut self.producers,
            ledger: &mut self.ledger,
            effects: &mut self.effects,
        }
    }

    #[inline]
    pub(super) fn completion(&mut self) -> Completion<'_> {
        Completion {
            now: self.now,
            config: &self.config,
            residence: &mut self.residence,
            inbound: &mut self.inbound,
            trunks: &mut self.trunks,
            durable: &mut self.durable,
            dictionaries: &mut self.dictionaries,
            producers: &mut self.producers,
            ledger: &mut self.ledger,
            effects: &mut self.effects,
        }
    }

    #[inline]
    pub(super) fn egress(&mut self) -> Egress<'_> {
        Egress {
            now: self.now,
            config: &self.config,
            lease: &self.lease,
            outbound: &mut self.outbound,
            links: &mut self.links,
            replies: &mut self.replies,
            parked: &mut self.parked,
            acks: &mut self.acks,
            topics: &mut self.topics,
            backlog: &mut self.backlog,
            buffers: &mut self.buffers,
            traffic: &mut self.traffic,
            dead_letters: &mut self.dead_letters,
            residence: &mut self.residence,
            inbound: &mut self.inbound,
            trunks: &mut self.trunks,
            durable: &mut self.durable,
            dictionaries: &mut self.dictionaries,
            producers: &mut self.producers,
            ledger: &mut self.ledger,
            effects: &mut self.effects,
        }
    }

    #[inline]
    pub(super) fn backlog_handler(&mut self) -> BacklogHandler<'_> {
        BacklogHandler {
            now: self.now,
            config: &self.config,
            migrations: &self.migrations,
            backlog: &mut self.backlog,
            outbound: &mut self.outbound,
            flow: &mut self.flow,
            residence: &mut self.residence,
            inbound: &mut self.inbound,
            trunks: &mut self.trunks,
            durable: &mut self.durable,
            dictionaries: &mut self.dictionaries,
            producers: &mut self.producers,
            ledger: &mut self.ledger,
            effects: &mut self.effects,
        }
    }

    #[inline]
    pub(super) fn trunk_handler(&mut self) -> TrunkHandler<'_> {
        TrunkHandler {
            now: self.now,
            config: &self.config,
            durable: &self.durable,
            trunks: &mut self.trunks,
            residence: &mut self.residence,
            inbound: &mut self.inbound,
            effects: &mut self.effects,
        }
    }

    pub(super) fn with_migrations<T>(
        &mut self,
        call: impl FnOnce(&mut Migrations, &mut migration::Context<'_>) -> T,
    ) -> T {
        let Self { now, links, durable, residence, inbound, outbound, ledger, dead_letters, effects, .. } = self;
        let mut cx = migration::Context {
            now: *now,
            links,
            durable,
            residence,
            inbound,
            outbound,
            ledger,
            dead_letters,
            dictionaries: &mut self.dictionaries,
            producers: &mut self.producers,
            effects,
        };
        call(&mut self.migrations, &mut cx)
    }

    #[inline]
    pub(super) fn with_durable<T>(&mut self, call: impl FnOnce(&mut Durable, &mut durability::Context<'_>) -> T) -> T {
        let Self { now, flow, migrations, residence, inbound, outbound, ledger, effects, .. } = self;
        let mut cx = durability::Context {
            now: *now,
            pending_worker_max: self.config.pending_worker_max,
            flow,
            is_migrating: &|shard| migrations.controls(shard),
            residence,
            inbound,
            outbound,
            replier: Replier::new(*now, &self.lease, &mut self.replies, &mut self.links, &mut self.traffic),
            ledger,
            dictionaries: &mut self.dictionaries,
            producers: &mut self.producers,
            effects,
        };
        call(&mut self.durable, &mut cx)
    }

    pub(super) fn with_scans<T>(&mut self, call: impl FnOnce(&mut Scans, &mut scans::Context<'_>) -> T) -> T {
        let Self { now, residence, effects, .. } = self;
        call(&mut self.scans, &mut scans::Context { now: *now, residence, effects })
    }

    #[inline]
    pub(super) fn with_dictionaries<T>(
        &mut self,
        call: impl FnOnce(&mut Dictionaries, &mut key_texts::Context<'_>) -> T,
    ) -> T {
        let Self { now, durable, migrations, links, residence, scans, effects, .. } = self;
        let (is_recovering, is_migrating) = (&|set| durable.is_recovering(set), &|shard| migrations.controls(shard));
        let mut cx = key_texts::Context { now: *now, is_recovering, is_migrating, links, residence, scans, effects };
        call(&mut self.dictionaries, &mut cx)
    }

    /// Lets flow control evaluate the memory budget, unless the lease is over.
    pub(super) fn regulate(&mut self) {
        if self.is_fenced(self.now) {
            return;
        }
        let Self { now, residence, links, outbound, ledger, dead_letters, effects, .. } = self;
        let congested = [self.topics.congested(), self.durable.congested(), self.backlog.returned_by_set()];
        let mut cx = flow::Context { now: *now, residence, links, congested, outbound, ledger, dead_letters, effects };
        self.flow.hold_timers(self.durable.holds_timers());
        self.flow.regulate(&mut cx);
    }
}
