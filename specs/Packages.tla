------------------------------ MODULE Packages ------------------------------
(* One switch of an uploaded type, from version 1 to a version 2 with another layout, for the journaled shards of one set.     *)
(* Conversions fail, shards migrate, and the set is rolled back. See docs/internals/packages.md.                               *)
EXTENDS Naturals, FiniteSets

CONSTANTS Nodes, Shards, Messages, Moves, Rollbacks, Mutant

VARIABLES
    phase,      \* of the switch, in the log
    bound,      \* by node: the version whose handlers run
    paused,     \* the nodes that have paused their shards
    converted,  \* by shard: the count in its converted image, if its node has one
    reported,   \* the nodes whose conversion is in the log
    owner,      \* by shard
    state,      \* by shard: its layout, and how many messages it has handled
    sent,       \* by shard: the messages in the journal
    checkpoint, \* the states at the last cut, the version that it pins, and the phase of the cut
    moves, rollbacks

vars == <<phase, bound, paused, converted, reported, owner, state, sent, checkpoint, moves, rollbacks>>

None == Messages + 1
Current == IF phase \in {"switching", "after", "done"} THEN 2 ELSE 1
Owners == {owner[s] : s \in Shards}
IsFixed == phase \in {"before", "converting", "switching"}

Init ==
    /\ phase = "idle" /\ bound = [n \in Nodes |-> 1] /\ paused = {} /\ reported = {}
    /\ converted = [s \in Shards |-> None] /\ owner \in [Shards -> Nodes]
    /\ state = [s \in Shards |-> [layout |-> 1, count |-> 0]] /\ sent = [s \in Shards |-> 0]
    /\ checkpoint = [state |-> state, version |-> 1, phase |-> "idle"]
    /\ moves = 0 /\ rollbacks = 0

Advance ==
    /\ \/ phase = "idle" /\ phase' = "before"
       \/ phase = "before" /\ checkpoint.phase = "before" /\ phase' = "converting"
       \* A conversion has faulted.
       \/ phase = "converting" /\ phase' = "refused"
       \/ /\ phase = "converting" /\ phase' = "switching"
          /\ IF Mutant = "one_owner_is_enough" THEN reported # {} ELSE Owners \subseteq reported
       \/ phase = "switching" /\ (\A n \in Owners : bound[n] = 2) /\ phase' = "after"
       \/ phase = "after" /\ checkpoint.phase = "after" /\ phase' = "done"
    /\ UNCHANGED <<bound, paused, converted, reported, owner, state, sent, checkpoint, moves, rollbacks>>

\* A new message, or one from the journal.
Handle(s) ==
    /\ state[s].count < Messages
    /\ owner[s] \notin paused \/ Mutant = "runs_while_converted"
    /\ state' = [state EXCEPT ![s].count = @ + 1]
    /\ sent' = [sent EXCEPT ![s] = IF state[s].count = @ THEN @ + 1 ELSE @]
    /\ UNCHANGED <<phase, bound, paused, converted, reported, owner, checkpoint, moves, rollbacks>>

Convert(n) ==
    /\ phase = "converting" /\ n \notin paused /\ paused' = paused \cup {n}
    /\ converted' = [s \in Shards |-> IF owner[s] = n THEN state[s].count ELSE converted[s]]
    /\ state' = [s \in Shards |-> IF owner[s] = n /\ Mutant = "converts_in_place" THEN [state[s] EXCEPT !.layout = 2] ELSE state[s]]
    /\ UNCHANGED <<phase, bound, reported, owner, sent, checkpoint, moves, rollbacks>>

Report(n) ==
    /\ n \in paused /\ reported' = reported \cup {n}
    /\ UNCHANGED <<phase, bound, paused, converted, owner, state, sent, checkpoint, moves, rollbacks>>

\* The node hears how the conversion has ended.
Learn(n) ==
    /\ phase # "converting" /\ paused' = paused \ {n} /\ bound' = [bound EXCEPT ![n] = Current]
    /\ state' = [s \in Shards |->
            IF owner[s] = n /\ Current = 2 /\ converted[s] # None THEN [layout |-> 2, count |-> converted[s]] ELSE state[s]]
    /\ converted' = [s \in Shards |-> IF owner[s] = n THEN None ELSE converted[s]]
    /\ UNCHANGED <<phase, reported, owner, sent, checkpoint, moves, rollbacks>>

Cut ==
    /\ (phase \notin {"converting", "switching"} /\ paused \cap Owners = {}) \/ Mutant = "cut_in_switch"
    /\ \A s \in Shards : state[s].count = sent[s]
    /\ checkpoint' = [state |-> state, version |-> Current, phase |-> phase]
    /\ UNCHANGED <<phase, bound, paused, converted, reported, owner, state, sent, moves, rollbacks>>

\* A node reads the packages of a view before its shards.
Move(s, n) ==
    /\ moves < Moves /\ n # owner[s] /\ owner[s] \notin paused
    /\ (~IsFixed /\ n \notin paused) \/ Mutant = "moves_in_switch"
    /\ owner' = [owner EXCEPT ![s] = n] /\ bound' = [bound EXCEPT ![n] = Current] /\ moves' = moves + 1
    /\ UNCHANGED <<phase, paused, converted, reported, state, sent, checkpoint, rollbacks>>

\* A node is lost. Every shard is loaded again, and converted if its checkpoint pins the older version.
RollBack ==
    /\ rollbacks < Rollbacks /\ rollbacks' = rollbacks + 1
    /\ phase' = IF phase = "converting" /\ Mutant # "conversion_outlives_recovery" THEN "refused" ELSE phase
    /\ owner' \in [Shards -> Nodes] /\ bound' = [n \in Nodes |-> Current]
    /\ paused' = {} /\ converted' = [s \in Shards |-> None]
    /\ state' = [s \in Shards |->
            IF checkpoint.version = Current \/ Mutant = "loaded_as_stored" THEN checkpoint.state[s]
            ELSE [checkpoint.state[s] EXCEPT !.layout = Current]]
    /\ UNCHANGED <<reported, sent, checkpoint, moves>>

Next ==
    \/ Advance \/ Cut \/ RollBack
    \/ \E s \in Shards : Handle(s) \/ \E n \in Nodes : Move(s, n)
    \/ \E n \in Nodes : Convert(n) \/ Report(n) \/ Learn(n)

Spec == Init /\ [][Next]_vars

\* Handlers only meet states of their own layout. So a refused switch changes nothing.
C5_LayoutFits == \A s \in Shards : owner[s] \notin paused => state[s].layout = bound[owner[s]]

\* A checkpoint's states have the layout of the package that it pins.
C5_CheckpointFits == \A s \in Shards : checkpoint.state[s].layout = checkpoint.version

\* A converted image has every message that its shard has handled.
C3_NothingLost == \A s \in Shards : converted[s] \in {None, state[s].count}
=============================================================================
