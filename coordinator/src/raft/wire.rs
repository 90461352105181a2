//! Two Raft messages whose released bytes differ from those of openraft's own types.

use super::types::{LogId, Types, Vote};
use openraft::raft::{AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub struct Candidacy {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader has told the candidate to stand, so that voters need not wait for the leader's lease to end.
    leadership_transfer: bool,
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

impl Candidacy {
    /// The request for a voter whose current vote is `own`.
    ///
    /// openraft wants to know which leader has ordered a transfer. A successor stands in the term after that leader's, and a term has
    /// only one leader. So it is the voter's leader exactly if the voter follows one in the term before.
    pub(super) fn for_voter(self, own: Vote) -> VoteRequest<Types> {
        let Self { vote, last_log_id, leadership_transfer } = self;
        let succeeds_own_leader = own.committed && vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
        let leadership_transfer_from = (leadership_transfer && succeeds_own_leader).then_some(own);
        VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

/// A follower's answer to an append.
#[derive(Debug, Serialize, Deserialize)]
pub enum Appended {
    /// The follower has all records of the request.
    Success,
    /// The follower has the records up to this one. No release sends this answer.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the record that comes before those of the request.
    Conflict,
    /// The follower knows a later term.
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for Appended {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl Appended {
    /// The result for the leader, which has sent the records after `previous`, up to `last`. `None` if the answer cannot belong to them.
    pub(super) fn for_leader(self, previous: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<Types>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::PartialSuccess(id) => (previous..=last).contains(&id).then_some(Ok(id)),
            Self::Conflict => previous.map(|log_id| Err(AppendError::Conflict { log_id, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::vote::RaftLeaderId;

    #[test]
    fn a_transfer_is_one_byte_and_overrides_only_the_lease_of_the_leader_that_ordered_it() {
        let (leader, vote) = (Vote::new_committed(3, 7), Vote::new(4, 8));
        let arrives = |leadership_transfer_from, own| {
            let sent = Candidacy::from(VoteRequest { vote, last_log_id: None, leadership_transfer_from });
            let bytes = postcard::to_vec(&sent).unwrap();
            assert_eq!(bytes, [4, 1, 8, 0, 0, u8::from(leadership_transfer_from.is_some())]);
            postcard::from_bytes::<Candidacy>(&bytes).unwrap().for_voter(own).leadership_transfer_from
        };
        assert_eq!(arrives(Some(leader), leader), Some(leader));
        assert_eq!(arrives(None, leader), None);
        for other in [Vote::new_committed(2, 9), Vote::new_committed(4, 9), Vote::new(3, 9)] {
            assert_eq!(arrives(Some(leader), other), None, "{other}");
        }
    }

    #[test]
    fn an_answer_that_cannot_belong_to_the_append_is_no_result() {
        let id = |index| Some(LogId::new(Vote::new_committed(3, 7).leader_id.to_committed(), index));
        assert_eq!(Appended::Success.for_leader(id(4), id(6)), Some(Ok(id(6))));
        assert_eq!(Appended::PartialSuccess(id(5)).for_leader(id(4), id(6)), Some(Ok(id(5))));
        assert_eq!(Appended::PartialSuccess(id(7)).for_leader(id(4), id(6)), None);
        assert_eq!(Appended::Conflict.for_leader(None, id(6)), None);
    }
}
