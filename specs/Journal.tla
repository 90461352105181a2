------------------------------ MODULE Journal ------------------------------
(* C5: checkpoints, the journal and recovery of one recovery group. See docs/internals/durability.md.

   A client sends 1..N to a relay shard and repeats each message until it is acknowledged. The relay appends it to its state and passes it
   on, over a channel, to a sink shard on another node. Each node takes its part of a checkpoint when it sees the cut, without waiting
   for the other. The relay's node journals what it has handled, one segment per message, and acknowledges what is durable.

   A run is the time between two rollbacks, and has its own journal stream. The relay of an earlier run may go on for ever: there are no
   leases here, so the seal alone must fence it. A node that crashes is one that takes no more steps. Frames are a set that only grows,
   so they can be late, repeated or lost. A write reaches the store in one step and its answer arrives in another, or never.           *)
EXTENDS Naturals, Sequences

CONSTANTS N, Cuts, Rollbacks, Mutant
Is(m) == Mutant = m
Runs == 0..Rollbacks

VARIABLES
  run, cut, cutting,  \* the Raft log: the current run, the last cut that began, and whether it is in progress
  checkpoint,         \* the Raft log: the two parts of the last committed checkpoint
  parts,              \* the last part that each node uploaded
  relay, sink,        \* run -> the relay's node; the sink's node in the current run
  frames,             \* [seq, value, index]; index is the last cut that the sender had seen
  stored, sealed,     \* run -> segments of its stream in the store; the runs whose stream is sealed
  acked               \* the highest message acknowledged to the client
raft == <<run, cut, cutting, checkpoint>>
store == <<stored, sealed>>
vars == <<raft, parts, relay, sink, frames, store, acked>>

Drop(s, n) == SubSeq(s, n + 1, Len(s))
Upto(n) == [i \in 1..n |-> i]

\* The relay's n-th handling sends sequence number n, so its channel holds Drop(state, base).
\* `journal` is what it has handled in this run, and `durable` how much of that it knows to be stored.
NoRelay == [up |-> FALSE, state |-> <<>>, filter |-> 0, base |-> 0, journal |-> <<>>, durable |-> 0, seen |-> 0, frozen |-> FALSE]
NoSink == [up |-> FALSE, state |-> <<>>, filter |-> 0, seen |-> 0]
Empty == [relay |-> [cut |-> 0, run |-> 0, from |-> 0, state |-> <<>>, filter |-> 0, base |-> 0, channel |-> <<>>],
          sink |-> [cut |-> 0, state |-> <<>>, filter |-> 0]]

Init == /\ run = 0 /\ cut = 0 /\ cutting = FALSE /\ checkpoint = Empty /\ parts = Empty
        /\ relay = [r \in Runs |-> [NoRelay EXCEPT !.up = (r = 0)]] /\ sink = [NoSink EXCEPT !.up = TRUE]
        /\ frames = {} /\ stored = [r \in Runs |-> 0] /\ sealed = {} /\ acked = 0

-----------------------------------------------------------------------------
\* The journal: execute, then log, then acknowledge.

Handle(r) == LET n == relay[r].filter + 1 IN
    /\ relay[r].up /\ ~relay[r].frozen /\ n <= N
    /\ relay' = [relay EXCEPT ![r].state = Append(@, n), ![r].filter = n, ![r].journal = Append(@, n)]
    /\ UNCHANGED <<raft, parts, sink, frames, store, acked>>

\* One create-only write is in flight at a time. A seal occupies the name of the next segment.
Write(r) ==
    /\ stored[r] = relay[r].durable /\ stored[r] < Len(relay[r].journal) /\ r \notin sealed
    /\ stored' = [stored EXCEPT ![r] = @ + 1]
    /\ UNCHANGED <<raft, parts, relay, sink, frames, sealed, acked>>

Written(r) ==
    /\ relay[r].durable < Len(relay[r].journal)
    /\ stored[r] > relay[r].durable \/ (Is("zombie_writer") /\ r \in sealed)
    /\ relay' = [relay EXCEPT ![r].durable = @ + 1]
    /\ UNCHANGED <<raft, parts, sink, frames, store, acked>>

Acknowledge(r) == LET held == IF Is("acknowledged_early") THEN 0 ELSE Len(relay[r].journal) - relay[r].durable IN
    /\ relay[r].filter - held > acked
    /\ acked' = relay[r].filter - held
    /\ UNCHANGED <<raft, parts, relay, sink, frames, store>>

-----------------------------------------------------------------------------
\* The channel from the relay to the sink.

Send == LET a == relay[run] IN
    /\ ~a.frozen \/ Is("sends_while_frozen")
    /\ frames' = frames \cup {[seq |-> n, value |-> a.state[n], index |-> a.seen] : n \in a.base + 1..Len(a.state)}
    /\ UNCHANGED <<raft, parts, relay, sink, store, acked>>

\* A frame from after a cut waits until the sink has seen that cut. A frame from before the sink's cut is refused.
Deliver == \E f \in frames :
    /\ sink.up /\ f.seq = sink.filter + 1
    /\ f.index <= sink.seen \/ Is("newer_frame_accepted")
    /\ f.index >= sink.seen \/ Is("older_frame_accepted")
    /\ sink' = [sink EXCEPT !.state = Append(@, f.value), !.filter = f.seq]
    /\ UNCHANGED <<raft, parts, relay, frames, store, acked>>

Delivered ==
    /\ relay[run].up /\ relay[run].base < sink.filter
    /\ relay' = [relay EXCEPT ![run].base = @ + 1]
    /\ UNCHANGED <<raft, parts, sink, frames, store, acked>>

-----------------------------------------------------------------------------
\* Checkpoints.

BeginCut ==
    /\ relay[run].up /\ sink.up /\ cut < Cuts  \* abandons a cut that is in progress
    /\ cut' = cut + 1 /\ cutting' = TRUE
    /\ UNCHANGED <<run, checkpoint, parts, relay, sink, frames, store, acked>>

Freeze ==
    /\ relay[run].up /\ relay[run].seen < cut
    /\ relay' = [relay EXCEPT ![run].seen = cut, ![run].frozen = TRUE]
    /\ UNCHANGED <<raft, parts, sink, frames, store, acked>>

RecordRelay == LET a == relay[run] IN
    /\ a.frozen
    /\ parts' = [parts EXCEPT !.relay = [cut |-> a.seen, run |-> run, state |-> a.state, filter |-> a.filter, base |-> a.base,
                                         from |-> Len(a.journal) + (IF Is("covers_next_segment") THEN 1 ELSE 0),
                                         channel |-> IF Is("omits_channels") THEN <<>> ELSE Drop(a.state, a.base)]]
    /\ relay' = [relay EXCEPT ![run].frozen = FALSE]
    /\ UNCHANGED <<raft, sink, frames, store, acked>>

\* The sink sends nothing, so its freeze and its record are one step.
RecordSink ==
    /\ sink.up /\ sink.seen < cut
    /\ parts' = [parts EXCEPT !.sink = [cut |-> cut, state |-> sink.state, filter |-> sink.filter]]
    /\ sink' = [sink EXCEPT !.seen = cut]
    /\ UNCHANGED <<raft, relay, frames, store, acked>>

Commit ==
    /\ cutting /\ parts.relay.cut = cut /\ (parts.sink.cut = cut \/ Is("commits_without_a_part"))
    /\ checkpoint' = parts /\ cutting' = FALSE
    /\ UNCHANGED <<run, cut, parts, relay, sink, frames, store, acked>>

-----------------------------------------------------------------------------
\* Recovery.

\* The sink's state after it has handled the checkpoint's messages in flight that its filter does not cover.
RestoredSink == LET a == checkpoint.relay  b == checkpoint.sink IN
    b.state \o Drop(a.channel, IF Is("in_flight_not_filtered") \/ b.filter < a.base THEN 0 ELSE b.filter - a.base)

\* What the store has of the streams of runs `first` to `last`, after the checkpoint.
RECURSIVE Records(_, _)
Records(first, last) ==
    IF first > last THEN <<>>
    ELSE SubSeq(relay[first].journal, 1 + (IF first = checkpoint.relay.run THEN checkpoint.relay.from ELSE 0), stored[first])
         \o Records(first + 1, last)

RECURSIVE Replay(_, _)
Replay(shard, records) ==
    IF records = <<>> THEN shard
    ELSE IF Head(records) <= shard.filter THEN Replay(shard, Tail(records))
    ELSE Replay([state |-> Append(shard.state, Head(records)), filter |-> Head(records)], Tail(records))

Replayed(first, last) == Replay([state |-> checkpoint.relay.state, filter |-> checkpoint.relay.filter], Records(first, last))

\* Every shard gets a new epoch, so no frame of the old run is accepted any more.
Rollback ==
    /\ run < Rollbacks
    /\ run' = run + 1 /\ cutting' = FALSE /\ sink' = NoSink /\ parts' = checkpoint
    /\ frames' = IF Is("old_run_delivered") THEN frames ELSE {}
    \* Only the journal of the old relay matters from now on.
    /\ relay' = [relay EXCEPT ![run].frozen = FALSE, ![run].base = 0, ![run].seen = 0]
    /\ UNCHANGED <<cut, checkpoint, store, acked>>

Seal(r) ==
    /\ r < run /\ sealed' = sealed \cup {r}
    /\ UNCHANGED <<raft, parts, relay, sink, frames, stored, acked>>

LoadRelay == LET first == IF Is("last_stream_only") THEN run - 1 ELSE checkpoint.relay.run
                 shard == Replayed(first, run - 1) IN
    /\ ~relay[run].up /\ (first..run - 1 \subseteq sealed \/ Is("reads_without_sealing"))
    /\ relay' = [relay EXCEPT ![run] = [NoRelay EXCEPT !.up = TRUE, !.state = shard.state, !.seen = cut,
                                          !.filter = IF Is("filter_not_replayed") THEN checkpoint.relay.filter ELSE shard.filter,
                                          !.base = Len(IF Is("replay_sends_nothing") THEN shard.state ELSE checkpoint.relay.state)]]
    /\ UNCHANGED <<raft, parts, sink, frames, store, acked>>

LoadSink ==
    /\ ~sink.up
    /\ sink' = [up |-> TRUE, state |-> RestoredSink, filter |-> Len(checkpoint.relay.state), seen |-> cut]
    /\ UNCHANGED <<raft, parts, relay, frames, store, acked>>

-----------------------------------------------------------------------------
Journal(r) == Handle(r) \/ Write(r) \/ Written(r) \/ Acknowledge(r)
Progress == \/ Journal(run) \/ Send \/ Deliver \/ Delivered \/ Freeze \/ RecordRelay \/ RecordSink \/ Commit
            \/ LoadRelay \/ LoadSink \/ \E r \in Runs : Seal(r)
Next == Progress \/ BeginCut \/ Rollback \/ \E r \in Runs : Journal(r)

\* Every step of Progress can happen only finitely often, so one fairness condition is enough.
Spec == Init /\ [][Next]_vars /\ WF_vars(Progress)

TypeOK == \A r \in Runs : relay[r].durable <= stored[r] /\ stored[r] <= Len(relay[r].journal)

\* A checkpoint has each message that the relay sent either in the sink's state or in flight, and has no other.
C5_ConsistentCut == RestoredSink = checkpoint.relay.state

\* The sink has no effect of a history that was undone.
C5_NoOrphan == relay[run].up => Len(sink.state) <= Len(relay[run].state)

\* No message takes effect twice, out of order or after a gap.
C5_ExactlyOnce == sink.state = Upto(Len(sink.state)) /\ relay[run].state = Upto(Len(relay[run].state))

\* An acknowledged message is in the running state, and in the state that a recovery would reach now.
C5_AcknowledgedSurvives == /\ relay[run].up => Len(relay[run].state) >= acked
                           /\ Len(Replayed(checkpoint.relay.run, run).state) >= acked

C5_EverythingTakesEffect == <>[](acked = N /\ sink.state = Upto(N))
=============================================================================
