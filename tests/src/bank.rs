//! A durable `bank` under load, and the audit that finds any lost or repeated deposit or transfer (C5).

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use ringfleet::app::Cluster;
use ringfleet::cmd::apply;
use ringfleet_actors::bank::{
    Account, Audit, Chain, Credit, Debit, OPENING_BALANCE, Open, Receipt, Totals, TotalsAsked,
};
use ringfleet_client::{Client, Session};
use ringfleet_env::Env;
use ringfleet_link::Role;
use ringfleet_proto::control::durability::GroupInfo;
use ringfleet_proto::control::{ActorSet, AdminAnswer, AdminVerb, Durability, Keys, Manifest};
use ringfleet_seed::Rng;

use crate::cluster::{PATIENCE, TestCluster};

const ACCOUNTS: u32 = 240;
/// Transfers that one client message starts. They keep messages between actors in flight.
const ROUNDS: u32 = 12;
/// The longest pause of a client between two deposits.
const PAUSE_MS_MAX: u64 = 20;
/// A deposit may wait for several recoveries in a row.
const DEPOSIT_PATIENCE: Duration = Duration::from_secs(180);

/// What clients have been told is done.
pub struct Bank {
    env: Env,
    sessions: [Session; 2],
    deposited: Cell<i64>,
    chains: Cell<u32>,
    rng: RefCell<Rng>,
}

/// The manifest of the set.
#[must_use]
pub fn manifest(durability: Durability, interval_ms: u32) -> Manifest {
    let mut set = ActorSet::new("bank", "bank").with_policy(Default::default());
    (set.spec.keys, set.spec.shards) = (Keys::Dense { count: ACCOUNTS.into() }, 12);
    (set.spec.durability, set.spec.recovery.interval_ms) = (durability, Some(interval_ms));
    set
}

/// The only recovery group of a cluster.
pub async fn group(client: &Client) -> Result<GroupInfo> {
    match client.call(AdminVerb::Groups, PATIENCE).await? {
        AdminAnswer::Groups(mut groups) => groups.pop().context("there is no group"),
        other => bail!("asked for groups, got {other:?}"),
    }
}

/// The id of the last recovery, finished or not; 0 before the first.
pub async fn last_recovery(client: &Client) -> Result<u64> {
    Ok(group(client).await?.recovery.map_or(0, |recovery| recovery.id))
}

/// Waits until a recovery later than `before` has finished.
pub async fn recovered(cluster: &TestCluster, before: u64) -> Result<GroupInfo> {
    let mut last = group(&cluster.client).await?;
    let is_done = async || {
        last = group(&cluster.client).await?;
        Ok(last.serving && last.recovery.as_ref().is_some_and(|recovery| recovery.id > before))
    };
    cluster.until("a recovery", is_done).await.with_context(|| format!("{last:?}"))?;
    Ok(last)
}

impl Bank {
    /// Applies the set and opens every account.
    pub async fn open(cluster: &TestCluster, manifest: Manifest) -> Result<Self> {
        let operator = Cluster::of(&cluster.env, &cluster.local.context(Role::Operator), PATIENCE)?;
        let (set, policy) = manifest.split();
        apply::apply_with_policy(&operator, set, policy, "the test", true).await?;
        let sessions = [cluster.session().await?, cluster.session().await?];
        sessions[0].tell_to(Account::at(0), &Open { accounts: ACCOUNTS.into() }).await?;
        let (env, rng) = (cluster.env.clone(), RefCell::new(Rng::seeded()));
        let bank = Self { env, sessions, deposited: Cell::new(0), chains: Cell::new(0), rng };
        bank.audit().await?;
        Ok(bank)
    }

    /// The same, and waits for a checkpoint after it. A replay of the opening would race with the deposits, and reset their accounts.
    pub async fn open_for_recoveries(cluster: &TestCluster, manifest: Manifest) -> Result<Self> {
        let bank = Self::open(cluster, manifest).await?;
        let opened_ms = cluster.env.wall_ms();
        let is_later =
            async || Ok(group(&cluster.client).await?.checkpoints.iter().any(|it| it.checkpoint.time_ms > opened_ms));
        cluster.until("a checkpoint of the opened bank", is_later).await?;
        Ok(bank)
    }

    /// Continues with new sessions, in the same cluster or in another.
    pub async fn reconnect(&mut self, cluster: &TestCluster) -> Result<()> {
        self.sessions = [cluster.session().await?, cluster.session().await?];
        Ok(())
    }

    /// The session that audits.
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.sessions[0]
    }

    fn random_below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    fn chain(&self) -> Chain {
        Chain { until_ms: u64::MAX, seed: self.chains.get(), rounds: ROUNDS, accounts: ACCOUNTS, skew: 0.0 }
    }

    /// Amounts are random, so that a lost deposit and a repeated one do not cancel out.
    fn credit(&self) -> Credit {
        let amount = 1 + self.random_below(1 << 32).cast_signed();
        self.deposited.set(self.deposited.get() + amount);
        Credit { chain: self.chain(), amount }
    }

    /// Starts a chain of transfers, tells a deposit, and asks for another. Returns when all three are acknowledged.
    pub async fn deposit(&self, client: usize) -> Result<()> {
        let (session, any) = (&self.sessions[client], || Account::at(self.random_below(ACCOUNTS.into())));
        self.chains.set(self.chains.get() + 1);
        session.tell_to(any(), &Debit { chain: self.chain() }).await?;
        session.tell_to(any(), &self.credit()).await?;
        let _: Receipt = session.ask_of(any(), &self.credit(), DEPOSIT_PATIENCE).await.context("a deposit")?;
        self.env.timeout(DEPOSIT_PATIENCE, session.flush()).await?.context("the tells of a deposit")?;
        Ok(())
    }

    /// Tells a deposit to each of so many accounts, spread over all shards. Returns when all are acknowledged.
    pub async fn tell_deposits(&self, count: u32) -> Result<()> {
        for at in 0..count {
            self.session().tell_to(Account::at((at * ACCOUNTS / count).into()), &self.credit()).await?;
        }
        Ok(self.env.timeout(DEPOSIT_PATIENCE, self.session().flush()).await??)
    }

    /// Runs `faults` while two clients deposit. No client may see an error.
    pub async fn during(&self, faults: impl Future<Output = Result<()>>) -> Result<()> {
        let is_over = Cell::new(false);
        let load = async |client| {
            while !is_over.get() {
                self.deposit(client).await?;
                self.env.sleep(Duration::from_millis(self.random_below(PAUSE_MS_MAX))).await;
            }
            anyhow::Ok(())
        };
        tokio::try_join!(load(0), load(1), async { faults.await.map(|()| is_over.set(true)) })?;
        Ok(())
    }

    /// Waits until the clients have started so many more chains.
    pub async fn served(&self, chains: u32) {
        let goal = self.chains.get() + chains;
        while self.chains.get() < goal {
            self.env.sleep(Duration::from_millis(5)).await;
        }
    }

    async fn totals(&self) -> Result<Totals> {
        let (session, deadline) = (self.session(), self.env.now() + PATIENCE);
        session.tell_to(Account::at(0), &Audit { accounts: ACCOUNTS.into() }).await?;
        loop {
            let totals: Totals = session.ask_of(Account::at(0), &TotalsAsked {}, PATIENCE).await?;
            if totals != Totals::default() {
                return Ok(totals);
            }
            ensure!(self.env.now() < deadline, "C5: an audit does not end");
            self.env.sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits for every chain to end, then checks the money and the transfers. Returns the number of deposits.
    pub async fn audit(&self) -> Result<u32> {
        let (chains, deadline) = (self.chains.get(), self.env.now() + PATIENCE);
        while self.totals().await?.finished < chains && self.env.now() < deadline {}
        // An audit is no snapshot: only one that begins after the last transfer is exact.
        let found = self.totals().await?;
        let expected = Totals {
            balance: i64::from(ACCOUNTS) * OPENING_BALANCE + self.deposited.get(),
            transfers: u64::from(chains) * u64::from(ROUNDS),
            accounts: ACCOUNTS,
            finished: chains,
            last_ms: found.last_ms,
        };
        ensure!(found == expected, "C5: the bank has {found:?}, and its clients were told {expected:?}");
        Ok(2 * chains)
    }
}
