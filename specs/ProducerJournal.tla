-------------------------- MODULE ProducerJournal --------------------------
(* C3, C5: exactly-once input from one partition of a replayable source into two shards of a `journal` set. See docs/internals/producers.md.

   Unlike in Producer.tla, a session outlives a recovery: it resends what was not acknowledged. The shards are on different nodes, so a
   crash may keep one shard's records and lose the other's. A journal record is modelled as the state that its replay gives.          *)
EXTENDS Naturals, Sequences

CONSTANTS N, Sessions, Crashes, Mutant
Is(m) == Mutant = m
Shards == {1, 2}
Owner(r) == IF r = 2 THEN 2 ELSE 1
Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a < b THEN b ELSE a

VARIABLES
  shard,     \* by shard: the name's holder, its position, the handled records, and each session's duplicate filter
  accepted,  \* by shard: the messages that a worker has yet to handle
  unwritten, \* by shard: the journal records that are not durable yet, each with the answer that waits for it
  stored,    \* by shard: what a recovery gives
  session,   \* a sequence; by shard, `got` is the claim's answer or 0, `told` is the last advance's, and `asking` marks an open request
  crashes
vars == <<shard, accepted, unwritten, stored, session, crashes>>

Each(value) == [s \in Shards |-> value]

Init == /\ shard = Each([holder |-> 0, next |-> 1, handled |-> <<>>, filter |-> [p \in 1..Sessions |-> 0]])
        /\ accepted = Each(<<>>) /\ unwritten = Each(<<>>) /\ stored = shard /\ session = <<>> /\ crashes = 0

Answer(kind, p, value) == [kind |-> kind, p |-> p, value |-> value]
NoAnswer == Answer("none", 0, 0)
Record(state, answer) == [state |-> state, answer |-> answer]

Answered(s, a) ==
    CASE a.kind = "claim" -> [session EXCEPT ![a.p].got[s] = a.value, ![a.p].asking[s] = FALSE]
      [] a.kind = "advance" -> [session EXCEPT ![a.p].told[s] = a.value, ![a.p].asking[s] = FALSE]
      [] a.kind = "ack" -> [session EXCEPT ![a.p].acked[s] = a.value]
      [] OTHER -> session

\* Logs the change that a request made, and holds its answer back.
LogRequest(s, answer, isEarly) ==
    /\ unwritten' = [unwritten EXCEPT ![s] = Append(@, Record(shard'[s], IF isEarly THEN NoAnswer ELSE answer))]
    /\ session' = IF isEarly THEN Answered(s, answer) ELSE [session EXCEPT ![answer.p].asking[s] = TRUE]

-----------------------------------------------------------------------------
\* Producers.

Open ==
    /\ Len(session) < Sessions
    /\ session' = Append(session, [cursor |-> 0, got |-> Each(0), told |-> Each(1), asking |-> Each(FALSE),
                                   sent |-> Each(<<>>), acked |-> Each(0)])
    /\ UNCHANGED <<shard, accepted, unwritten, stored, crashes>>

Resume(p) ==
    /\ session[p].cursor = 0 /\ \A s \in Shards : session[p].got[s] > 0
    /\ session' = [session EXCEPT ![p].cursor = Min(session[p].got[1], session[p].got[2])]
    /\ UNCHANGED <<shard, accepted, unwritten, stored, crashes>>

Send(p) ==
    LET r == session[p].cursor IN
    /\ r \in 1..N
    /\ \E isLeftOut \in {FALSE, r < session[p].got[Owner(r)]} :
         session' = [session EXCEPT ![p].cursor = r + 1, ![p].sent[Owner(r)] = IF isLeftOut THEN @ ELSE Append(@, r)]
    /\ UNCHANGED <<shard, accepted, unwritten, stored, crashes>>

-----------------------------------------------------------------------------
\* Nodes.

\* The fence is only in memory until the claim is logged.
Fence(p, s) ==
    /\ shard[s].holder < p /\ session[p].got[s] = 0
    /\ shard' = [shard EXCEPT ![s].holder = p]
    /\ UNCHANGED <<accepted, unwritten, stored, session, crashes>>

Claim(p, s) ==
    /\ shard[s].holder = p /\ session[p].got[s] = 0 /\ ~session[p].asking[s] /\ accepted[s] = <<>>
    /\ UNCHANGED <<shard, accepted, stored, crashes>>
    /\ LogRequest(s, Answer("claim", p, shard[s].next), Is("claim_before_write"))

Advance(p, s) ==
    /\ shard[s].holder = p /\ ~session[p].asking[s] /\ session[p].cursor > session[p].told[s]
    /\ session[p].acked[s] = Len(session[p].sent[s])
    /\ shard' = [shard EXCEPT ![s].next = Max(@, session[p].cursor)]
    /\ LogRequest(s, Answer("advance", p, session[p].cursor), Is("advance_before_write"))
    /\ UNCHANGED <<accepted, stored, crashes>>

\* The filter lets only the channel's next message through, and the client keeps only those that are not acknowledged.
Accept(p, s) ==
    LET seq == shard[s].filter[p] + Len(SelectSeq(accepted[s], LAMBDA m : m.p = p)) + 1 IN
    /\ shard[s].holder = p /\ seq \in (session[p].acked[s] + 1)..Len(session[p].sent[s])
    /\ LET r == session[p].sent[s][seq]
       IN accepted' = [accepted EXCEPT ![s] = Append(@, [p |-> p, seq |-> seq, r |-> r, isRepeat |-> r < shard[s].next /\ ~Is("keeps_repeats")])]
    /\ UNCHANGED <<shard, unwritten, stored, session, crashes>>

\* One record has the message, its sequence number and the position.
Handle(s) ==
    /\ accepted[s] # <<>>
    /\ LET m == Head(accepted[s])
           before == shard[s]
           after == [before EXCEPT !.handled = IF m.isRepeat THEN @ ELSE Append(@, m.r), !.next = Max(@, m.r + 1), !.filter[m.p] = m.seq]
           ack == Answer("ack", m.p, m.seq)
           torn == CASE Is("position_after_message") -> <<Record([after EXCEPT !.next = before.next], NoAnswer)>>
                     [] Is("position_before_message") -> <<Record([before EXCEPT !.next = after.next], NoAnswer)>>
                     [] OTHER -> <<>>
       IN /\ shard' = [shard EXCEPT ![s] = after]
          /\ unwritten' = [unwritten EXCEPT ![s] = Append(@ \o torn, Record(after, ack))]
          /\ session' = IF Is("ack_before_write") THEN Answered(s, ack) ELSE session
    /\ accepted' = [accepted EXCEPT ![s] = Tail(@)]
    /\ UNCHANGED <<stored, crashes>>

\* The answer may be lost if a crash follows at once.
Write(s) ==
    /\ unwritten[s] # <<>>
    /\ stored' = [stored EXCEPT ![s] = Head(unwritten[s]).state]
    /\ unwritten' = [unwritten EXCEPT ![s] = Tail(@)]
    /\ \/ session' = Answered(s, Head(unwritten[s]).answer)
       \/ crashes < Crashes /\ UNCHANGED session
    /\ UNCHANGED <<shard, accepted, crashes>>

\* Every shard of the group recovers, and the open requests are made again.
Crash ==
    /\ crashes < Crashes /\ crashes' = crashes + 1
    /\ shard' = stored /\ accepted' = Each(<<>>) /\ unwritten' = Each(<<>>)
    /\ session' = [p \in DOMAIN session |-> [session[p] EXCEPT !.asking = Each(FALSE)]]
    /\ UNCHANGED stored

Next == \/ Open \/ Crash
        \/ \E s \in Shards : Handle(s) \/ Write(s)
        \/ \E p \in DOMAIN session : \/ Resume(p) \/ Send(p)
                                     \/ \E s \in Shards : Fence(p, s) \/ Claim(p, s) \/ Advance(p, s) \/ Accept(p, s)
Spec == Init /\ [][Next]_vars

\* Once a shard has answered a claim, no crash gives the name back to an earlier session.
C3_StaysFenced == \A p \in DOMAIN session, s \in Shards : session[p].got[s] > 0 => shard[s].holder >= p

\* No record takes effect twice, or out of order.
C5_NoRepeat == \A s \in Shards : \A i, j \in DOMAIN shard[s].handled : i < j => shard[s].handled[i] < shard[s].handled[j]

\* A shard has every record below its position, so none is skipped.
C5_NoGap == \A r \in 1..N : LET state == shard[Owner(r)] IN r < state.next => \E i \in DOMAIN state.handled : state.handled[i] = r

\* The source may drop what every shard has answered an advance for: no recovery needs it again.
C5_DurableStays == \A p \in DOMAIN session, s \in Shards : stored[s].next >= Min(session[p].told[1], session[p].told[2])
=============================================================================
