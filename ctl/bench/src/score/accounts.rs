//! The set of accounts that a row runs on, the events for it, and the check of their scores.

use std::collections::BTreeMap;
use std::ops::Range;

use ringfleet_abi::hash::mix64;
use ringfleet_client::Session;
use ringfleet_client::tables::NewTable;
use ringfleet_commands::cmd::apply::apply;
use ringfleet_commands::query;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_proto::control::{ActorSet, Keys};

use super::actors::{Profile, Spending, Tally, TallyTaken, count, fresh, observe};
use super::{ATTEMPT, ScoreArgs, failed};
use crate::cluster::ask_all;
use crate::testbed::Testbed;

/// The event with this number, for one of these accounts.
#[inline]
pub(super) fn event(accounts: &Range<u64>, id: u32) -> (u64, Spending) {
    let bits = mix64((accounts.start << 32) | u64::from(id));
    let key = accounts.start + (((bits >> 32) * (accounts.end - accounts.start)) >> 32);
    (key, Spending { id, cents: bits as u16, category: (bits >> 16) as u16 })
}

/// A set that is named like its type, with every account active.
pub(super) struct Accounts<'a> {
    pub(super) bed: &'a Testbed,
    pub(super) args: &'a ScoreArgs,
    pub(super) session: Session,
    pub(super) name: &'static str,
    pub(super) is_on_gpu: bool,
}

impl<'a> Accounts<'a> {
    pub(super) async fn create(bed: &'a Testbed, args: &'a ScoreArgs, name: &'static str) -> CtlResult<Self> {
        let nodes = query::nodes(&bed.cluster).await?;
        // A shard for each worker balances them, and makes the runs of messages as long as they can be.
        let workers = nodes.iter().flat_map(|node| &node.devices).map(|device| device.workers).sum();
        let mut set = ActorSet::new(name, name);
        set.spec.keys = Keys::Dense { count: args.accounts.into() };
        set.spec.shards = args.accounts.min(args.shards.unwrap_or(workers).into()) as u16;
        apply(&bed.cluster, set, "bench score", true).await?;
        let accounts = Self { bed, args, session: bed.session().await?, name, is_on_gpu: bed.has_gpu() };
        accounts.take().await?;
        bed.wait_for_final_code().await?;
        Ok(accounts)
    }

    /// Returns the new version.
    pub(super) async fn put(&self, table: NewTable<'_>) -> CtlResult<u32> {
        Ok(self.bed.cluster.client.put_table(table, self.args.timeout).await.map_err(failed)?.version)
    }

    /// What each account has counted since the last call.
    pub(super) async fn take(&self) -> CtlResult<Vec<Tally>> {
        ask_all(&self.session, self.name, self.args.accounts.into(), &TallyTaken {}, self.args.timeout).await
    }
}

pub(super) fn total(tallies: &[Tally], field: fn(&Tally) -> u32) -> u64 {
    tallies.iter().map(field).map(u64::from).sum()
}

/// Checks that some accounts have the bits that `score` gives here. `events` has all events of those accounts, in order.
pub(super) fn check_scores(tallies: &[Tally], events: &[(u64, Spending)], score: impl Fn(&[f32]) -> f32) -> CtlResult {
    let fault = |fault| CtlError::failed(ATTEMPT, format!("the serial computation failed: {fault:?}"));
    let mut profiles = BTreeMap::<u64, Profile>::new();
    for (key, event) in events {
        let profile = profiles.entry(*key).or_insert(fresh(*key).run().map_err(fault)?);
        observe(profile, event.cents, event.category).run().map_err(fault)?;
        let score = score(&profile.features);
        count(profile, score).run().map_err(fault)?;
    }
    match profiles.iter().find(|(key, profile)| tallies[**key as usize].digest != profile.tally.digest) {
        Some((key, _)) => {
            Err(CtlError::failed("checking the scores", format!("those of account {key} differ from serial ones")))
        }
        None => Ok(()),
    }
}
