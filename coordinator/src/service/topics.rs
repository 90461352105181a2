//! Requests about durable topics.

use super::node::odd;
use super::{Operation, Service};
use ringfleet_control::limits::WATCH_WAIT_MS_MAX;
use ringfleet_control::topics::{TopicAnswer, TopicChange, TopicVerb};
use ringfleet_control::{Failure, SetChange};
use ringfleet_coordinator_core::{Command, CommandBody, Outcome};
use ringfleet_env::Instant;
use std::time::Duration;

impl Service {
    pub(super) async fn topic_request(
        &self,
        operation: &Operation,
        verb: TopicVerb,
        deadline: Instant,
    ) -> Result<TopicAnswer, Failure> {
        let command = match &verb {
            TopicVerb::List => {
                self.confirm(deadline, "topics").await?;
                return Ok(TopicAnswer::Topics(self.group.published().state().topic_infos()));
            }
            TopicVerb::Log { name, offset, wait_ms } => {
                self.confirm(deadline, "topics").await?;
                self.await_messages(name, *offset, *wait_ms).await?;
                return Ok(TopicAnswer::Log(self.group.published().state().topic_log(name).map(Box::new)));
            }
            // Commits are frequent, and safe to repeat.
            TopicVerb::Commit { .. } => Command::plain(CommandBody::Topic(verb)),
            _ => operation.command(CommandBody::Topic(verb)),
        };
        match self.propose(command, deadline).await? {
            Outcome::Requested { index } => Ok(TopicAnswer::Accepted(index)),
            Outcome::Set { change: SetChange::Created, .. } => Ok(TopicAnswer::Applied(TopicChange::Created)),
            Outcome::Set { change: SetChange::Changed, .. } => Ok(TopicAnswer::Applied(TopicChange::Changed)),
            Outcome::Set { .. } => Ok(TopicAnswer::Applied(TopicChange::Unchanged)),
            other => Err(odd(&other)),
        }
    }

    /// Waits while a topic ends at `offset`. Each commit of a checkpoint changes the view.
    async fn await_messages(&self, name: &str, offset: u64, wait_ms: u32) -> Result<(), Failure> {
        let until = self.env.now() + Duration::from_millis(wait_ms.min(WATCH_WAIT_MS_MAX).into());
        loop {
            let (end, index) = {
                let state = self.group.published().state();
                (state.topic_end(name), state.view_index())
            };
            let left_ms = (until - self.env.now()).as_millis() as u32;
            if end != Some(offset) || left_ms == 0 || !self.is_younger(index, self.watch_end(left_ms)).await? {
                return Ok(());
            }
        }
    }
}
