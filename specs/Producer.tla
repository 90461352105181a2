------------------------------ MODULE Producer ------------------------------
(* C5: exactly-once input from one partition of a replayable source into two shards of a `snapshot` set. See docs/internals/producers.md.

   Sessions open the same name one after the other, and an earlier one may go on for ever. Each shard records its part of a cut at its
   own time. A position is the number of the first record that is not known to be applied.                                          *)
EXTENDS Naturals, Sequences

CONSTANTS N, Sessions, Cuts, Rollbacks, Mutant
Is(m) == Mutant = m
Shards == {1, 2}
Owner(r) == IF r = 2 THEN 2 ELSE 1
Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a < b THEN b ELSE a

VARIABLES
  shard,     \* by shard: the name's holder, its position, and the records that the actors have handled
  accepted,  \* by shard: records that a worker has yet to handle
  group,     \* the last cut, the last commit, the rollbacks, and the last cut that each shard has recorded
  part,      \* by shard: what it has recorded
  stored,    \* the committed checkpoint
  session,   \* a sequence; `got` is 0 until a shard answers the claim, and `told` has a position and the cut in its answer
  durable    \* the highest position that a producer has called durable
vars == <<shard, accepted, group, part, stored, session, durable>>

Init == /\ shard = [s \in Shards |-> [holder |-> 0, next |-> 1, handled |-> <<>>]]
        /\ accepted = [s \in Shards |-> <<>>]
        /\ group = [cut |-> 0, committed |-> 0, rollbacks |-> 0, cutting |-> FALSE, seen |-> [s \in Shards |-> 0]]
        /\ part = shard /\ stored = shard /\ session = <<>> /\ durable = 1

-----------------------------------------------------------------------------
\* Producers. A rollback gives every shard a new epoch, and a session that sees it stops.

IsCurrent(p) == session[p].rollbacks = group.rollbacks \/ Is("outlives_rollback")
Holds(p, s) == IsCurrent(p) /\ (shard[s].holder = p \/ Is("not_fenced"))

Open ==
    /\ Len(session) < Sessions
    /\ session' = Append(session, [rollbacks |-> group.rollbacks, cursor |-> 0, got |-> [s \in Shards |-> 0],
                                   wire |-> [s \in Shards |-> <<>>], told |-> [s \in Shards |-> [next |-> 1, cut |-> 0]]])
    /\ UNCHANGED <<shard, accepted, group, part, stored, durable>>

Fence(p, s) ==
    /\ IsCurrent(p) /\ shard[s].holder < p /\ session[p].got[s] = 0
    /\ shard' = [shard EXCEPT ![s].holder = p]
    /\ UNCHANGED <<accepted, group, part, stored, session, durable>>

Claim(p, s) ==
    /\ IsCurrent(p) /\ shard[s].holder = p /\ session[p].got[s] = 0
    /\ accepted[s] = <<>> \/ Is("claim_before_drain")
    /\ session' = [session EXCEPT ![p].got[s] = shard[s].next]
    /\ UNCHANGED <<shard, accepted, group, part, stored, durable>>

Resume(p) ==
    /\ session[p].cursor = 0 /\ \A s \in Shards : session[p].got[s] > 0
    /\ LET got == session[p].got
       IN session' = [session EXCEPT ![p].cursor = IF Is("resumes_at_highest") THEN Max(got[1], got[2]) ELSE Min(got[1], got[2])]
    /\ UNCHANGED <<shard, accepted, group, part, stored, durable>>

\* A client may leave out what it knows to be a repeat, but need not.
Send(p) ==
    LET r == session[p].cursor IN
    /\ r \in 1..N /\ IsCurrent(p)
    /\ \E isLeftOut \in {FALSE, r < session[p].got[Owner(r)]} :
         session' = [session EXCEPT ![p].cursor = r + 1, ![p].wire[Owner(r)] = IF isLeftOut THEN @ ELSE Append(@, r)]
    /\ UNCHANGED <<shard, accepted, group, part, stored, durable>>

Advance(p, s) ==
    /\ Holds(p, s) /\ session[p].cursor > session[p].told[s].next
    /\ (session[p].wire[s] = <<>> /\ accepted[s] = <<>>) \/ Is("advances_unacknowledged")
    /\ shard' = [shard EXCEPT ![s].next = Max(@, session[p].cursor)]
    /\ session' = [session EXCEPT ![p].told[s] = [next |-> session[p].cursor, cut |-> group.seen[s]]]
    /\ UNCHANGED <<accepted, group, part, stored, durable>>

Commits(p) ==
    /\ IsCurrent(p)
    /\ \A s \in Shards : session[p].told[s].cut < group.committed + (IF Is("trusts_earlier_cut") THEN 1 ELSE 0)
    /\ durable' = Max(durable, Min(session[p].told[1].next, session[p].told[2].next))
    /\ UNCHANGED <<shard, accepted, group, part, stored, session>>

-----------------------------------------------------------------------------
\* Nodes and the log.

Accept(p, s) ==
    /\ Holds(p, s) /\ session[p].wire[s] # <<>>
    /\ LET r == Head(session[p].wire[s])
       IN accepted' = [accepted EXCEPT ![s] = IF r < shard[s].next /\ ~Is("keeps_repeats") THEN @ ELSE Append(@, r)]
    /\ session' = [session EXCEPT ![p].wire[s] = Tail(@)]
    /\ UNCHANGED <<shard, group, part, stored, durable>>

Handle(s) ==
    /\ accepted[s] # <<>>
    /\ shard' = [shard EXCEPT ![s].handled = Append(@, Head(accepted[s])), ![s].next = Max(@, Head(accepted[s]) + 1)]
    /\ accepted' = [accepted EXCEPT ![s] = Tail(@)]
    /\ UNCHANGED <<group, part, stored, session, durable>>

BeginCut ==
    /\ ~group.cutting /\ group.cut < Cuts
    /\ group' = [group EXCEPT !.cut = @ + 1, !.cutting = TRUE]
    /\ UNCHANGED <<shard, accepted, part, stored, session, durable>>

Record(s) ==
    /\ group.cutting /\ group.seen[s] < group.cut /\ accepted[s] = <<>>
    /\ part' = [part EXCEPT ![s] = shard[s]]
    /\ group' = [group EXCEPT !.seen[s] = group.cut]
    /\ UNCHANGED <<shard, accepted, stored, session, durable>>

Commit ==
    /\ group.cutting /\ \A s \in Shards : group.seen[s] = group.cut
    /\ stored' = part /\ group' = [group EXCEPT !.committed = group.cut, !.cutting = FALSE]
    /\ UNCHANGED <<shard, accepted, part, session, durable>>

Rollback ==
    /\ group.rollbacks < Rollbacks
    /\ shard' = stored /\ part' = stored /\ accepted' = [s \in Shards |-> <<>>]
    /\ group' = [group EXCEPT !.rollbacks = @ + 1, !.cutting = FALSE, !.seen = [s \in Shards |-> group.cut]]
    /\ UNCHANGED <<stored, session, durable>>

Next == \/ Open \/ BeginCut \/ Commit \/ Rollback
        \/ \E s \in Shards : Handle(s) \/ Record(s)
        \/ \E p \in DOMAIN session : \/ Resume(p) \/ Send(p) \/ Commits(p)
                                     \/ \E s \in Shards : Fence(p, s) \/ Claim(p, s) \/ Advance(p, s) \/ Accept(p, s)
Spec == Init /\ [][Next]_vars

Has(state, s, next) == \A r \in 1..N : Owner(r) = s /\ r < next => \E i \in DOMAIN state[s].handled : state[s].handled[i] = r

\* No record takes effect twice, or out of order.
C5_NoRepeat == \A s \in Shards : \A i, j \in DOMAIN shard[s].handled : i < j => shard[s].handled[i] < shard[s].handled[j]

\* A shard has every record below its position, so none is skipped.
C5_NoGap == \A s \in Shards : Has(shard, s, shard[s].next)

\* The source may drop what is durable: no rollback needs it again.
C5_DurableStays == \A s \in Shards : stored[s].next >= durable
=============================================================================
