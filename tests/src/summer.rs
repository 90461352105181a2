//! A lane actor that takes part in a reduction, and a client that checks its rounds.

use anyhow::{Context as _, Result, ensure};
use ringfleet_actor::prelude::*;
use ringfleet_actor::reduction::{Reduction, fold, reduction};
use ringfleet_client::Session;

use crate::cluster::{PATIENCE, TestCluster};

/// The set, which is not named like its type.
pub const SET: &str = "summers";
/// Its members. The tree has four levels.
pub const MEMBERS: u32 = 50;

/// A member's value, or the sum of all.
#[reduction]
#[derive(Debug, Default, PartialEq)]
pub struct Portion {
    #[reduce(sum)]
    amount: f32,
    #[reduce(sum)]
    count: u32,
}

/// Asks for the sum of the results so far.
#[message]
pub struct ReadPortions {}

/// Contributes each [`Portion`], and adds up the results.
#[actor(name = "test.summer", max_sends = 1, init = zero)]
pub struct Summer {
    portions: Reduction<Portion>,
    result: Portion,
}

#[handlers]
impl Summer {
    fn on_portion(&mut self, m: &Portion, ctx: &mut Ctx) {
        self.portions.contribute(MEMBERS, m, ctx);
    }

    #[completes(portions)]
    fn summed(&mut self, all: &Portion, _ctx: &mut Ctx) {
        self.result.amount += all.amount;
        self.result.count += all.count;
    }

    fn on_read_portions(&mut self, _m: &ReadPortions, ctx: &mut Ctx) {
        ctx.reply(&self.result)
    }
}

/// The sum of these depends on its order.
fn portion(key: u32) -> Portion {
    Portion { amount: (key as f32 + 0.1) * [1e7, 1.0, -1e7][key as usize % 3], count: 1 }
}

/// Makes these members contribute, and waits until they have.
pub async fn contribute(session: &Session, keys: impl Iterator<Item = u32>) -> Result<()> {
    for key in keys {
        session.tell_to(Summer::in_set(SET, key.into()), &portion(key)).await?;
    }
    session.flush().await?;
    Ok(())
}

/// Waits until every member has got the result once, with the bits of [`fold`].
pub async fn check_result(cluster: &TestCluster, session: &Session) -> Result<()> {
    let expected = fold(&Vec::from_iter((0..MEMBERS).map(portion)))?;
    for key in 0..MEMBERS {
        let has_result = async || {
            let asked = session.ask_of(Summer::in_set(SET, key.into()), &ReadPortions {}, PATIENCE).await;
            let result: Portion = asked.context("asking a member")?;
            ensure!(result.count == 0 || result == expected, "member {key} has {result:?}, not {expected:?}");
            Ok(result.count != 0)
        };
        cluster.until("the result of the reduction", has_result).await?;
    }
    Ok(())
}
