//! Random sequences of administrative operations, and a model of what sinks, loads, collectors and the gateway must then show.
//!
//! `sim model` does this for all that runs in the simulator. `docs/internals/testing.md` describes both.

mod ledger;
mod notes;
mod readers;
mod site;
mod traces;

use anyhow::{Context as _, Result};
use ringfleet_env::Env;
use ringfleet_seed::Rng;

use self::site::Site;
use crate::support::run;

/// Names the operations to draw from, with commas between.
const OPS_VARIABLE: &str = "RINGFLEET_MODEL_OPS";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Op {
    /// Deletes the set that publishes, without a checkpoint before.
    Set,
    /// Replaces it with one whose keys make another column.
    Schema,
    Topic,
    /// Goes back to any checkpoint that the tenant has taken.
    Restore,
    /// Gives the name `shop` to a new team. Without this and `Grant`, only `default` works.
    Tenant,
    /// Kills the sinks, which then lag until the next audit.
    Lag,
    /// Starts the sinks with the other of two certificates, of which one is limited to the topic.
    Limit,
    /// The webhook keeps its next request and answers it with an error.
    Repeat,
    /// Kills a node or the coordinator.
    Kill,
    /// Publishes through the gateway, with an OIDC token.
    Gateway,
    /// Loads a file that ends in the middle of a line, with `--whole-lines`.
    Grow,
    /// The same without that flag, and again when the line is whole.
    Tear,
    /// Changes a row that was loaded.
    Edit,
    /// Loads more than `max_actors`, which a later step raises.
    Overfill,
    /// Exports spans to a collector that rejects some.
    Export,
    /// Uses everyday commands while another tenant's set is granted.
    Grant,
}

fn chosen_ops() -> Result<Vec<Op>> {
    use Op::*;
    let all = [
        Set, Schema, Topic, Restore, Tenant, Lag, Limit, Repeat, Kill, Gateway, Grow, Tear, Edit, Overfill, Export,
        Grant,
    ];
    let Ok(names) = std::env::var(OPS_VARIABLE) else { return Ok(all.to_vec()) };
    let named = |name: &str| all.into_iter().find(|op| format!("{op:?}").eq_ignore_ascii_case(name));
    names
        .split(',')
        .map(|name| named(name).with_context(|| format!("{OPS_VARIABLE}: `{name}` is not in {all:?}")))
        .collect()
}

impl Site {
    async fn apply(&mut self, op: Op, team: usize) -> Result<()> {
        match op {
            Op::Set => self.delete(team, notes::SET).await,
            Op::Schema => self.change_schema(team).await,
            Op::Topic => self.delete_topic(team).await,
            Op::Restore => self.restore(team).await,
            Op::Tenant => self.replace_shop().await,
            Op::Lag => self.kill_sinks(team).await,
            Op::Limit => self.change_certificate(team).await,
            Op::Repeat => {
                self.webhook.fail_next();
                Ok(())
            }
            Op::Kill => self.kill().await,
            Op::Gateway => self.publish_by_gateway(team).await,
            Op::Grow => self.grow(team, true).await,
            Op::Tear => self.grow(team, false).await,
            Op::Edit => self.edit(team).await,
            Op::Overfill => self.overfill(team).await,
            Op::Export => self.export_spans(team).await,
            Op::Grant => self.grant().await,
        }
    }

    async fn audit(&mut self) -> Result<()> {
        println!("audit");
        for team in 0..self.teams.len() {
            self.audit_notes(team).await?;
            self.audit_ledger(team).await?;
        }
        Ok(())
    }

    /// Each round has every operation once, so that a short run misses none.
    async fn play(&mut self, ops: &[Op], rounds: usize) -> Result<()> {
        for round in 0..rounds {
            let mut left = ops.to_vec();
            while !left.is_empty() {
                let (op, team) = (left.swap_remove(self.pick(left.len())), self.pick(self.teams.len()));
                println!("round {round}: {op:?}");
                if ![Op::Gateway, Op::Grow, Op::Tear, Op::Edit, Op::Overfill, Op::Export, Op::Grant].contains(&op) {
                    self.publish(team).await?;
                }
                self.apply(op, team).await.with_context(|| format!("{op:?} in round {round}"))?;
                if self.pick(4) == 0 || left.is_empty() {
                    self.audit().await.with_context(|| format!("the audit after {op:?} in round {round}"))?;
                }
            }
        }
        Ok(())
    }
}

/// The draws of each cluster go on where those of the last have ended.
async fn explore(env: Env, clusters: usize, rounds: usize) -> Result<()> {
    let (ops, mut rng) = (chosen_ops()?, Rng::seeded());
    for _ in 0..clusters {
        let has_shop = ops.contains(&Op::Tenant) || ops.contains(&Op::Grant);
        let mut site = Site::start(&env, rng, has_shop).await?;
        if let Err(error) = site.play(&ops, rounds).await {
            println!("{}", site.last_logs());
            return Err(error);
        }
        rng = site.stop().await?;
    }
    Ok(())
}

#[test]
fn sinks_loads_and_collectors_agree_with_the_model() {
    run(async |env| explore(env, 1, 1).await);
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_sinks_loads_and_collectors_agree_with_the_model_for_longer() {
    run(async |env| explore(env, 3, 4).await);
}
