------------------------------- MODULE Tables -------------------------------
(* One switch of a shared table, from version 1 to 2, for one journaled actor that migrates and is rolled back.                 *)
(* A node learns the phase late, but never later than it learns of a shard that it gets. See docs/internals/packages.md.         *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS Nodes, Messages, Moves, Rollbacks, Mutant

VARIABLES
    phase,      \* of the switch, in the log
    loaded,     \* the nodes that have reported version 2 as loaded
    bound,      \* by node: the version that its handlers see
    owner,      \* the node that runs the actor
    target,     \* the target of its migration, or "none"
    seen,       \* the actor's state: the version that each message has met, in order
    sent,       \* the journal: for each acknowledged message, the phase in which it was first handled
    checkpoint, \* the state at the last committed cut
    cut,        \* the cut in progress: its state and the phase in which it began
    moves, rollbacks

vars == <<phase, loaded, bound, owner, target, seen, sent, checkpoint, cut, moves, rollbacks>>

Phases == {"idle", "loading", "before", "switching", "after", "done"}
Current == IF phase \in {"switching", "after", "done"} THEN 2 ELSE 1
Participants == {owner} \cup (IF target = "none" \/ Mutant = "target_not_awaited" THEN {} ELSE {target})
NoCut == [state |-> <<>>, phase |-> "none"]
IsReplaying == Len(seen) < Len(sent)

Init ==
    /\ phase = "idle" /\ loaded = {} /\ bound = [n \in Nodes |-> 1]
    /\ owner \in Nodes /\ target = "none"
    /\ seen = <<>> /\ sent = <<>> /\ checkpoint = NoCut /\ cut = NoCut
    /\ moves = 0 /\ rollbacks = 0

\* What a node binds when it reads the current view of tables.
Learned(n) == IF n \in loaded THEN [bound EXCEPT ![n] = Current] ELSE bound
IsEligible(n) == Current = 1 \/ n \in loaded \/ Mutant = "placed_without_table"

Load(n) ==
    /\ phase # "idle" /\ loaded' = loaded \cup {n}
    /\ UNCHANGED <<phase, bound, owner, target, seen, sent, checkpoint, cut, moves, rollbacks>>

Learn(n) ==
    /\ bound' = Learned(n)
    /\ UNCHANGED <<phase, loaded, owner, target, seen, sent, checkpoint, cut, moves, rollbacks>>

Advance ==
    /\ \/ phase = "idle" /\ phase' = "loading"
       \/ phase = "loading" /\ Participants \subseteq loaded /\ phase' = "before"
       \/ /\ phase = "before" /\ phase' = "switching"
          /\ Participants \subseteq loaded \/ Mutant = "late_owner_not_awaited"
          /\ checkpoint.phase = "before" \/ Mutant = "no_first_checkpoint"
       \/ /\ phase = "switching" /\ phase' = "after"
          /\ (\A n \in Participants : bound[n] = 2) \/ Mutant = "binding_not_awaited"
       \/ phase = "after" /\ checkpoint.phase = "after" /\ phase' = "done"
    /\ UNCHANGED <<loaded, bound, owner, target, seen, sent, checkpoint, cut, moves, rollbacks>>

Handle ==
    /\ IsReplaying \/ Len(sent) < Messages
    /\ seen' = Append(seen, bound[owner])
    /\ sent' = IF IsReplaying THEN sent ELSE Append(sent, phase)
    /\ UNCHANGED <<phase, loaded, bound, owner, target, checkpoint, cut, moves, rollbacks>>

Cut ==
    /\ cut = NoCut /\ ~IsReplaying /\ cut' = [state |-> seen, phase |-> phase]
    /\ UNCHANGED <<phase, loaded, bound, owner, target, seen, sent, checkpoint, moves, rollbacks>>

Commit ==
    /\ cut # NoCut /\ checkpoint' = cut /\ cut' = NoCut
    /\ UNCHANGED <<phase, loaded, bound, owner, target, seen, sent, moves, rollbacks>>

BeginMove(n) ==
    /\ moves < Moves /\ target = "none" /\ n # owner /\ IsEligible(n)
    /\ target' = n /\ moves' = moves + 1
    /\ UNCHANGED <<phase, loaded, bound, owner, seen, sent, checkpoint, cut, rollbacks>>

CommitMove ==
    /\ target # "none" /\ owner' = target /\ target' = "none"
    /\ bound' = IF Mutant = "view_before_tables" THEN bound ELSE Learned(target)
    /\ UNCHANGED <<phase, loaded, seen, sent, checkpoint, cut, moves, rollbacks>>

RollBack(n) ==
    /\ rollbacks < Rollbacks /\ (n = owner \/ IsEligible(n))
    /\ owner' = n /\ target' = "none" /\ bound' = Learned(n)
    /\ seen' = checkpoint.state /\ cut' = NoCut /\ rollbacks' = rollbacks + 1
    /\ UNCHANGED <<phase, loaded, sent, checkpoint, moves>>

Next ==
    \/ Advance \/ Handle \/ Cut \/ Commit \/ CommitMove
    \/ \E n \in Nodes : Load(n) \/ Learn(n) \/ BeginMove(n) \/ RollBack(n)

Spec == Init /\ [][Next]_vars

TypeOK == phase \in Phases /\ owner \in Nodes /\ Len(seen) <= Len(sent)

\* An actor never goes back to an older version.
C5_NeverBack == \A i, j \in DOMAIN seen : i < j => seen[i] <= seen[j]

\* Input that was handled before the put began never replays under the new version.
C5_EarlierInputKeepsItsVersion == \A i \in DOMAIN seen : sent[i] = "idle" => seen[i] = 1

\* Input that was sent after the put returned never sees the old version.
C5_LaterInputSeesTheNew == \A i \in DOMAIN seen : sent[i] = "done" => seen[i] = 2
=============================================================================
