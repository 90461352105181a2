------------------------------- MODULE Topics -------------------------------
(* A durable topic, for one actor that publishes, migrates and is rolled back, and a subscriber whose name changes hands.      *)
(* Reports arrive late and more than once. See docs/internals/topics.md.                                               *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS Nodes, Messages, Cuts, Moves, Rollbacks, Opens, Mutant

VARIABLES
    index,      \* of the Raft log
    owner,      \* the node that runs the actor
    count,      \* the actor's state: how many messages it has published
    open,       \* by node: its messages that are in no segment yet
    unreported, \* the segments whose nodes wait for the coordinator's answer
    reports,    \* every segment that was ever stored: its report may arrive at any time
    staged,     \* the segments that await a checkpoint
    log,        \* the committed messages; a message's offset is its place
    cut,        \* the cut in progress
    saved,      \* the last committed checkpoint: its id and the actor's state
    recovery,   \* the number of the timeline
    holders,    \* how often the subscriber was opened: the last holder's epoch
    offset,     \* its committed offset, and the holder that has set it or found it
    cuts, moves

actor == <<owner, count, open>>
subscriber == <<holders, offset>>
vars == <<index, actor, unreported, reports, staged, log, cut, saved, recovery, subscriber, cuts, moves>>

Is(name) == Mutant = name
NoCut == [id |-> 0, step |-> "none", count |-> 0]

Init ==
    /\ index = 1 /\ owner \in Nodes /\ count = 0 /\ open = [n \in Nodes |-> <<>>]
    /\ unreported = {} /\ reports = {} /\ staged = {} /\ log = <<>>
    /\ cut = NoCut /\ saved = [id |-> 0, count |-> 0] /\ recovery = 0
    /\ holders = 0 /\ offset = [at |-> 0, by |-> 0] /\ cuts = 0 /\ moves = 0

Publish ==
    /\ count < Messages /\ count' = count + 1
    /\ open' = [open EXCEPT ![owner] = Append(@, [number |-> count + 1, recovery |-> recovery])]
    /\ UNCHANGED <<index, owner, unreported, reports, staged, log, cut, saved, recovery, subscriber, cuts, moves>>

\* A node that has yet to record a cut stamps below it, whichever view it has.
Stamp == IF cut.step = "begun" /\ ~Is("stamp_is_the_view") THEN cut.id - 1 ELSE index
Sealed(n) ==
    IF open[n] = <<>> THEN {}
    ELSE {[stamp |-> Stamp, node |-> n, number |-> Cardinality(reports), recovery |-> recovery, messages |-> open[n]]}
Seal(n) ==
    /\ open' = [open EXCEPT ![n] = <<>>]
    /\ unreported' = unreported \cup Sealed(n) /\ reports' = reports \cup Sealed(n)

Spill(n) ==
    /\ open[n] # <<>> /\ Seal(n)
    /\ UNCHANGED <<index, owner, count, staged, log, cut, saved, recovery, subscriber, cuts, moves>>

Stage(s) ==
    /\ unreported' = unreported \ {s}
    /\ LET isCurrent == s.recovery = recovery \/ Is("old_timeline_staged")
           isNew == s.stamp >= saved.id \/ Is("repeat_staged")
       IN staged' = IF isCurrent /\ isNew THEN staged \cup {s} ELSE staged
    /\ UNCHANGED <<index, actor, reports, log, cut, saved, recovery, subscriber, cuts, moves>>

BeginCut ==
    /\ cuts < Cuts /\ cut = NoCut /\ cuts' = cuts + 1
    /\ index' = index + 1 /\ cut' = [id |-> index + 1, step |-> "begun", count |-> 0]
    /\ UNCHANGED <<actor, unreported, reports, staged, log, saved, recovery, subscriber, moves>>

Record ==
    /\ cut.step = "begun" /\ Seal(owner) /\ cut' = [cut EXCEPT !.step = "recorded", !.count = count]
    /\ UNCHANGED <<index, owner, count, staged, log, saved, recovery, subscriber, cuts, moves>>

Abandon ==
    /\ cut # NoCut /\ cut' = NoCut
    /\ UNCHANGED <<index, actor, unreported, reports, staged, log, saved, recovery, subscriber, cuts, moves>>

Precedes(s, t) == s.stamp < t.stamp \/ (s.stamp = t.stamp /\ s.number <= t.number)
RECURSIVE InOrder(_)
InOrder(segments) ==
    IF segments = {} THEN <<>>
    ELSE LET first == CHOOSE s \in segments : \A t \in segments : Precedes(s, t)
         IN first.messages \o InOrder(segments \ {first})

\* Only the owner takes part in the cut. It reports its part after its segments.
Commit ==
    /\ cut.step = "recorded"
    /\ Is("part_before_segments") \/ \A s \in unreported : s.node = owner => s.stamp >= cut.id
    /\ LET covered == {s \in staged : s.stamp < cut.id \/ Is("commit_takes_all")}
       IN log' = log \o InOrder(covered) /\ staged' = staged \ covered
    /\ saved' = [id |-> cut.id, count |-> cut.count] /\ cut' = NoCut
    /\ UNCHANGED <<index, actor, unreported, reports, recovery, subscriber, cuts, moves>>

Move(n) ==
    /\ moves < Moves /\ n # owner /\ cut = NoCut
    /\ Is("move_before_report") \/ (open[owner] = <<>> /\ \A s \in unreported : s.node # owner)
    /\ owner' = n /\ moves' = moves + 1 /\ index' = index + 1
    /\ UNCHANGED <<count, open, unreported, reports, staged, log, cut, saved, recovery, subscriber, cuts>>

RollBack(n) ==
    /\ recovery < Rollbacks /\ recovery' = recovery + 1 /\ index' = index + 1
    /\ owner' = n /\ count' = saved.count /\ cut' = NoCut /\ unreported' = {}
    /\ open' = IF Is("open_survives_rollback") THEN open ELSE [m \in Nodes |-> <<>>]
    /\ staged' = IF Is("staged_survives_rollback") THEN staged ELSE {}
    /\ UNCHANGED <<reports, log, saved, subscriber, cuts, moves>>

topic == <<index, actor, unreported, reports, staged, log, cut, saved, recovery, cuts, moves>>

Open == holders < Opens /\ holders' = holders + 1 /\ offset' = [offset EXCEPT !.by = holders + 1] /\ UNCHANGED topic

CommitOffset(holder) ==
    /\ holder = holders \/ Is("holder_not_fenced")
    /\ offset' = [at |-> Len(log), by |-> holder] /\ UNCHANGED <<topic, holders>>

Next ==
    \/ Publish \/ BeginCut \/ Record \/ Abandon \/ Commit \/ Open
    \/ \E s \in reports : Stage(s)
    \/ \E n \in Nodes : Spill(n) \/ Move(n) \/ RollBack(n)
    \/ \E holder \in 1..holders : CommitOffset(holder)

Spec == Init /\ [][Next]_vars

TypeOK == owner \in Nodes /\ count \in 0..Messages /\ offset.at <= Len(log)

\* The topic has the actor's messages in order, each once. It only grows, so offsets are stable.
C5_EachOnce == \A i \in DOMAIN log : log[i].number = i

\* It has all that the committed state has published.
C5_NoneLost == Len(log) >= saved.count

\* It shows nothing that a rollback could undo.
C5_OnlyCommitted == Len(log) <= saved.count

\* Only the last holder of a name moves its offset.
C5_HolderFenced == offset.by = holders
=============================================================================
