//! Whether this coordinator belongs to the group: founding it, joining it, having been removed from it (C1).
//!
//! A coordinator's number in the group is drawn when its data folder is made, and stays with the folder. So a number is never reused: a
//! coordinator that has lost its data has another number, no message of the group is addressed to it, and it cannot vote a second time
//! in a term in which it has voted.
//!
//! ```text
//!   empty folder --all of --peers answer, all are empty, this name is the first--> found the group with all of them
//!                --a leader has this name under another number--------------------> stop: remove it, and add it anew
//!                --a leader does not have this name------------------------------> wait for `ringfleet coordinators add`
//!                --no leader answers, others have data---------------------------> wait, and say the same by their list
//!   used folder  --a leader's younger list of members does not have its number---> stop: it has been removed
//! ```
//! A group is founded only when every coordinator of the first list has answered: one that cannot be reached may have been there
//! before. Only who says that it leads convicts; the list of anybody else may be old.

use crate::config::Peer;
use crate::raft::{Group, Introduction};
use ringfleet_env::{BoxFuture, Env};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Between two looks, at least.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long the others may take to say who they are.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);
/// How long a coordinator may hear nothing of a leader before it asks where it stands, and is not ready.
pub const UNHEARD_MAX: Duration = Duration::from_secs(2);

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stand {
    /// Nothing: it belongs, or nobody can say.
    Go,
    /// Nothing yet, for this reason.
    Wait(String),
    /// Found the group with these members.
    Found(BTreeMap<u64, Peer>),
    /// Stop, for this reason.
    Stop(String),
}

/// Where `own` stands, given what the others of its list said, `None` for who did not answer.
#[must_use]
pub fn stand(own: &Introduction, others: &[(Peer, Option<Introduction>)]) -> Stand {
    let answers = || others.iter().filter_map(|(_, answer)| answer.as_ref());
    let (name, addr) = (&own.name, &own.addr);
    let not_added = || {
        Stand::Wait(format!(
            "coordinator `{name}` is not a member of the cluster yet; run `ringfleet coordinators add {name} {addr}`"
        ))
    };
    let lost_data = |id: u64| {
        format!(
            "the cluster has a coordinator `{name}` with other data (number {id:x}, this folder has {:x}), and one that has lost its data must not vote again; run `ringfleet coordinators remove {name}`, start it with an empty data folder, and run `ringfleet coordinators add {name} {addr}`",
            own.id
        )
    };
    if let Some(leader) = answers().filter(|answer| answer.leads).max_by_key(|answer| answer.members_index) {
        if leader.members.iter().any(|(id, _)| *id == own.id) {
            return Stand::Go;
        }
        // A leader that was cut off goes on believing that it leads; its list may be older than this one's.
        if own.initialized && leader.members_index <= own.members_index {
            return Stand::Go;
        }
        if own.initialized {
            return Stand::Stop(format!(
                "coordinator `{name}` has been removed from the cluster; to add it again, start it with an empty data folder and run `ringfleet coordinators add {name} {addr}`"
            ));
        }
        if let Some((id, _)) = leader.members.iter().find(|(_, known)| known == name) {
            return Stand::Stop(lost_data(*id));
        }
        return not_added();
    }
    if own.initialized {
        return Stand::Go;
    }
    if let Some(old) = answers().filter(|answer| answer.initialized).max_by_key(|answer| answer.members_index) {
        // Perhaps one leads that was added later, and that this coordinator's list does not name.
        return match old.members.iter().find(|(_, known)| known == name) {
            None => not_added(),
            Some((id, _)) if *id != own.id => Stand::Wait(lost_data(*id)),
            Some(_) => Stand::Wait(format!(
                "coordinator `{}` has data, and no coordinator leads; waiting for a leader",
                old.name
            )),
        };
    }
    let silent: Vec<&str> =
        others.iter().filter(|(_, answer)| answer.is_none()).map(|(peer, _)| peer.name.as_str()).collect();
    if !silent.is_empty() {
        return Stand::Wait(format!("bootstrap needs all coordinators; waiting for {}", silent.join(", ")));
    }
    if let Some(other) = answers().find(|answer| answer.started_with != own.started_with) {
        return Stand::Wait(format!(
            "coordinator `{}` was started with the coordinators {}, this one with {}; give all the same list",
            other.name,
            other.started_with.join(", "),
            own.started_with.join(", ")
        ));
    }
    if let Some(first) = answers().map(|answer| &answer.name).min().filter(|first| *first < name) {
        return Stand::Wait(format!("coordinator `{first}` is bootstrapping the cluster"));
    }
    let all = answers().chain([own]);
    Stand::Found(all.map(|who| (who.id, Peer { name: who.name.clone(), addr: who.addr.clone() })).collect())
}

/// Kept by a task without which a coordinator must not go on: its end, also by a panic, is a reason to stop the process.
pub(crate) struct Ends {
    /// Which task.
    pub(crate) what: &'static str,
    /// Where the reason goes.
    pub(crate) fatal: watch::Sender<Option<String>>,
}

impl Drop for Ends {
    fn drop(&mut self) {
        // A reason that was given is the better one.
        self.fatal.send_if_modified(|reason| {
            let first = reason.is_none();
            reason.get_or_insert_with(|| format!("its {} ended", self.what));
            first
        });
    }
}

/// The loop.
pub struct Standing {
    /// Timers.
    pub env: Env,
    /// The group.
    pub group: Arc<Group>,
    /// Where a reason to stop the process goes.
    pub fatal: watch::Sender<Option<String>>,
}

impl Standing {
    /// Runs until the process must stop.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let _ends = Ends { what: "watch over its place in the group", fatal: self.fatal.clone() };
            let mut told = String::new();
            loop {
                if let Some(reason) = self.group.rolled_back.get() {
                    self.fatal.send_replace(Some(reason.clone()));
                    return;
                }
                // A leader without a quorum belongs to the group, too.
                if !self.group.leadership().leads && self.group.is_unheard(UNHEARD_MAX) {
                    let others = self.group.ask_around(ANSWER_LIMIT).await;
                    let stand = stand(&self.group.introduction(), &others);
                    let waits = match stand {
                        Stand::Go => String::new(),
                        Stand::Wait(why) => why,
                        Stand::Found(members) => {
                            tracing::info!(members = members.len(), "bootstrapping the cluster");
                            self.group.found(members).await.err().map(|e| e.to_string()).unwrap_or_default()
                        }
                        Stand::Stop(why) => {
                            self.fatal.send_replace(Some(why));
                            return;
                        }
                    };
                    if waits != told && !waits.is_empty() {
                        tracing::info!(reason = waits, "not a cluster member yet");
                    }
                    told.clone_from(&waits);
                    self.group.set_waiting(waits);
                    self.env.sleep(LOOK_EVERY).await;
                } else {
                    self.group.set_waiting(String::new());
                    // No earlier look could find it unheard.
                    self.env.sleep(self.group.until_unheard(UNHEARD_MAX).max(LOOK_EVERY)).await;
                }
            }
        })
    }
}
