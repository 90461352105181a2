//! Why a set's clients wait, from the conditions that nodes send with their renewals. No part of the log.

use crate::placement::{Member, Members, SetRecord};
use crate::query::Liveness;
use crate::security::Security;
use ringfleet_abi::SessionId;
use ringfleet_abi::hash::fnv1a32;
use ringfleet_control::Conditions;
use ringfleet_control::tenants::split_session_owner;

/// A stalled subscriber comes first: full queues may only be its symptom.
pub(crate) fn reason(set: &SetRecord, members: &Members, security: &Security, live: &Liveness<'_>) -> Option<String> {
    let nodes =
        || members.alive().filter_map(|member| Some((member, live.leases.node(member.incarnation)?.load.conditions)));
    let queues = |(member, conditions): (&Member, Conditions)| {
        let node = &member.name;
        if conditions.waiting_set == Some(set.set) {
            return Some(format!(
                "clients wait: on node {node}, the set sends faster than its receivers or subscribers take (see `ringfleet top`)"
            ));
        }
        let is_half_full =
            conditions.waiting_set.is_some() && conditions.queue_bytes > conditions.queue_budget_bytes / 2;
        is_half_full.then(|| format!("clients wait: half of the queue memory of node {node} is in use"))
    };
    nodes()
        .find_map(|(member, conditions)| stalled_subscriber(set, member, conditions, security))
        .or_else(|| nodes().find_map(queues))
}

fn stalled_subscriber(set: &SetRecord, member: &Member, conditions: Conditions, security: &Security) -> Option<String> {
    let (tag, session) = (conditions.stalled_topic?, conditions.stalled_session?);
    let topics = &member.actor_type(&set.definition.actor_type)?.topics;
    let topic = match topics.iter().find(|topic| fnv1a32(topic.name.as_bytes()) == tag) {
        Some(topic) => topic.name.clone(),
        None if conditions.waiting_set == Some(set.set) => format!("{tag:#010x}"),
        None => return None,
    };
    let who = security.session(SessionId(session));
    // Each tenant has a topic of this tag.
    if who.is_some_and(|who| split_session_owner(&who.name).1 != set.tenant()) {
        return None;
    }
    let who = who.map(|who| format!(" of {} `{}`", who.role, who.name));
    Some(format!(
        "clients wait for a subscriber of topic {topic} that reads nothing, session {session}{} (end it, or let it skip)",
        who.unwrap_or_default()
    ))
}
