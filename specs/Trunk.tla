------------------------------- MODULE Trunk -------------------------------
(* One link, whose channels may join a trunk. A row of the trunk has no     *)
(* sequence number: both ends count. Each shard has a worker of its own.    *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS Shards, Messages, Faults, Stuck, Mutant

VARIABLES
    made,      \* messages of each shard so far; message n has the sequence number n
    acked,     \* what the sender takes for handled
    sent,      \* the highest number sent outside the trunk in this attempt
    maybe,     \* the highest number that may have been executed
    attempt,
    joined,    \* the channels whose new messages go to the trunk
    owes,      \* those that have left it with sent rows, of which no acknowledgement may come
    rows,      \* the trunk's rows that are not acknowledged. Shard 0: its channel has left
    rowsGone,  \* rows before those
    rowsSent,
    data,      \* the two ordered streams of the link
    answers,
    accepted,  \* the receiver's filters
    seen,      \* the attempt of each channel's last run
    closed,    \* its last refused attempt
    attached,  \* the channels whose rows the receiver takes
    queue,     \* of each worker: a message, and its place in the trunk or 0
    handled,   \* the messages that each worker has executed
    rowsCame,
    rowsTold,  \* the place up to which the trunk is acknowledged
    faults

sender == <<made, acked, sent, maybe, attempt, joined, owes, rows, rowsGone, rowsSent>>
receiver == <<accepted, seen, closed, attached, queue, handled, rowsCame, rowsTold>>
vars == <<sender, receiver, data, answers, faults>>

Max(a, b) == IF a > b THEN a ELSE b
Each(value) == [s \in Shards |-> value]

Init ==
    /\ made = Each(0) /\ acked = Each(0) /\ sent = Each(0) /\ maybe = Each(0) /\ attempt = Each(1)
    /\ joined = {} /\ owes = {} /\ rows = <<>> /\ rowsGone = 0 /\ rowsSent = 0
    /\ data = <<>> /\ answers = <<>>
    /\ accepted = Each(0) /\ seen = Each(0) /\ closed = Each(0) /\ attached = {} /\ queue = Each(<<>>) /\ handled = Each(<<>>)
    /\ rowsCame = 0 /\ rowsTold = 0 /\ faults = 0

Fault == faults < Faults /\ faults' = faults + 1

(* ---- the sender ---- *)

Enqueue(s) ==
    /\ made[s] < Messages
    /\ made' = [made EXCEPT ![s] = @ + 1]
    /\ rows' = IF s \in joined THEN Append(rows, [s |-> s, n |-> made[s] + 1]) ELSE rows
    /\ UNCHANGED <<acked, sent, maybe, attempt, joined, owes, rowsGone, rowsSent, receiver, data, answers, faults>>

\* A run may join the trunk. The messages that the code moves there with it are enqueued afterwards here.
SendRun(s) ==
    /\ s \notin joined \cup owes /\ sent[s] < made[s]
    /\ \E joins \in BOOLEAN :
        /\ data' = Append(data, [is |-> "run", s |-> s, first |-> sent[s] + 1, last |-> made[s], attempt |-> attempt[s], joins |-> joins])
        /\ joined' = IF joins THEN joined \cup {s} ELSE joined
    /\ sent' = [sent EXCEPT ![s] = made[s]]
    /\ maybe' = [maybe EXCEPT ![s] = made[s]]
    /\ UNCHANGED <<made, acked, attempt, owes, rows, rowsGone, rowsSent, receiver, answers, faults>>

\* The row's number is only there for the properties: the receiver does not read it.
SendRow ==
    /\ rowsSent < rowsGone + Len(rows)
    /\ LET row == rows[rowsSent - rowsGone + 1] IN
        /\ data' = Append(data, [is |-> "row", s |-> row.s, n |-> row.n, place |-> rowsSent + 1])
        /\ maybe' = [maybe EXCEPT ![row.s] = Max(@, row.n)]
    /\ rowsSent' = rowsSent + 1
    /\ UNCHANGED <<made, acked, sent, attempt, joined, owes, rows, rowsGone, receiver, answers, faults>>

\* A channel takes its messages back. Rows that were sent keep their places.
TakeRows(s) ==
    LET out == rowsSent - rowsGone
        kept == [i \in 1..out |-> IF rows[i].s = s /\ Mutant # "left_row_acked" THEN [s |-> 0, n |-> 0] ELSE rows[i]]
        IsOthers(row) == row.s # s
    IN  /\ rows' = kept \o SelectSeq(SubSeq(rows, out + 1, Len(rows)), IsOthers)
        /\ joined' = joined \ {s}

\* For any reason of the sender's own. The receiver is not told.
Leave(s) ==
    /\ s \in joined /\ Fault
    /\ TakeRows(s)
    /\ sent' = [sent EXCEPT ![s] = maybe[s]]
    /\ owes' = IF Mutant # "left_rows_not_resent" /\ \E i \in 1..(rowsSent - rowsGone) : rows[i].s = s THEN owes \cup {s} ELSE owes
    /\ UNCHANGED <<made, acked, maybe, attempt, rowsGone, rowsSent, receiver, data, answers>>

\* As soon as the channel may send, it does so as if its link had broken.
Resend(s) ==
    /\ s \in owes
    /\ owes' = owes \ {s}
    /\ sent' = [sent EXCEPT ![s] = acked[s]]
    /\ attempt' = [attempt EXCEPT ![s] = @ + 1]
    /\ UNCHANGED <<made, acked, maybe, joined, rows, rowsGone, rowsSent, receiver, data, answers, faults>>

HearAck(a) ==
    /\ acked' = [acked EXCEPT ![a.s] = Max(@, a.through)]
    /\ sent' = [sent EXCEPT ![a.s] = Max(@, a.through)]
    /\ UNCHANGED <<maybe, attempt, joined, owes, rows, rowsGone>>

HearBusy(a) ==
    IF a.attempt # attempt[a.s] THEN UNCHANGED <<acked, sent, maybe, attempt, joined, owes, rows, rowsGone>>
    ELSE /\ TakeRows(a.s)
         /\ owes' = owes \ {a.s}
         /\ sent' = [sent EXCEPT ![a.s] = a.at - 1]
         /\ maybe' = [maybe EXCEPT ![a.s] = a.at - 1]
         /\ attempt' = [attempt EXCEPT ![a.s] = @ + 1]
         /\ UNCHANGED <<acked, rowsGone>>

HearTrunkAck(a) ==
    LET count == a.through - rowsGone IN
    /\ acked' = [s \in Shards |-> acked[s] + Cardinality({i \in 1..count : rows[i].s = s})]
    /\ rows' = SubSeq(rows, count + 1, Len(rows))
    /\ rowsGone' = a.through
    /\ UNCHANGED <<sent, maybe, attempt, joined, owes>>

Hear ==
    /\ answers # <<>>
    /\ answers' = Tail(answers)
    /\ LET a == Head(answers) IN
        CASE a.is = "ack" -> HearAck(a) [] a.is = "busy" -> HearBusy(a) [] a.is = "trunk" -> HearTrunkAck(a)
    /\ UNCHANGED <<made, rowsSent, receiver, data, faults>>

(* ---- the receiver ---- *)

Ack(s, through) == [is |-> "ack", s |-> s, through |-> through]
Busy(s, of) == [is |-> "busy", s |-> s, attempt |-> of, at |-> accepted[s] + 1]
\* From here on the channel's own acknowledgements cover what waits.
OutOfTrunk(q) == [i \in 1..Len(q) |-> [q[i] EXCEPT !.place = 0]]

TakeRun(m, isRefused) ==
    LET s == m.s
        isTaken == ~isRefused /\ m.attempt # closed[s] /\ m.first <= accepted[s] + 1
        fresh == IF isTaken /\ m.last > accepted[s] THEN [i \in 1..(m.last - accepted[s]) |-> [n |-> accepted[s] + i, place |-> 0]] ELSE <<>>
        attaches == m.joins /\ (isTaken \/ Mutant = "attached_after_refusal")
        again == IF m.first <= accepted[s] \/ s \in attached THEN <<Ack(s, Len(handled[s]))>> ELSE <<>>
    IN  /\ queue' = [queue EXCEPT ![s] = OutOfTrunk(@) \o fresh]
        /\ accepted' = [accepted EXCEPT ![s] = @ + Len(fresh)]
        /\ seen' = [seen EXCEPT ![s] = m.attempt]
        /\ closed' = [closed EXCEPT ![s] = IF isTaken THEN @ ELSE m.attempt]
        /\ attached' = IF attaches THEN attached \cup {s} ELSE attached \ {s}
        /\ answers' = answers \o (IF isTaken THEN <<>> ELSE <<Busy(s, m.attempt)>>) \o again
        /\ UNCHANGED <<handled, rowsCame, rowsTold>>

\* The row of a channel that is not attached is dropped: its attempt has been refused.
TakeRow(m) ==
    /\ rowsCame' = m.place
    /\ IF m.s \in attached
       THEN /\ queue' = [queue EXCEPT ![m.s] = Append(@, [n |-> m.n, place |-> m.place])]
            /\ accepted' = [accepted EXCEPT ![m.s] = @ + 1]
       ELSE UNCHANGED <<queue, accepted>>
    /\ UNCHANGED <<seen, closed, attached, handled, rowsTold, answers>>

Receive ==
    /\ data # <<>>
    /\ data' = Tail(data)
    /\ (IF Head(data).is = "row" THEN TakeRow(Head(data)) ELSE TakeRun(Head(data), FALSE))
    /\ UNCHANGED <<sender, faults>>

Refuse ==
    /\ data # <<>> /\ Head(data).is = "run" /\ Fault
    /\ data' = Tail(data)
    /\ TakeRun(Head(data), TRUE)
    /\ UNCHANGED sender

DetachChannel(s) ==
    /\ s \in attached
    /\ attached' = attached \ {s}
    /\ closed' = [closed EXCEPT ![s] = IF Mutant = "attempt_stays_open" THEN @ ELSE seen[s]]
    /\ queue' = [queue EXCEPT ![s] = OutOfTrunk(@)]
    /\ answers' = answers \o (IF Mutant = "detached_untold" THEN <<>> ELSE <<Busy(s, seen[s])>>) \o <<Ack(s, Len(handled[s]))>>
    /\ UNCHANGED <<sender, data, accepted, seen, handled, rowsCame, rowsTold>>

\* The shard moves, pauses or pushes back.
Detach(s) == Fault /\ DetachChannel(s)

\* Its worker keeps the trunk's acknowledgement back.
DetachLagging(s) ==
    /\ s \in Stuck /\ Mutant # "lag_ignored"
    /\ \E i \in 1..Len(queue[s]) : queue[s][i].place > 0
    /\ DetachChannel(s) /\ UNCHANGED faults

Handle(s) ==
    /\ s \notin Stuck /\ queue[s] # <<>>
    /\ LET m == Head(queue[s]) IN
        /\ handled' = [handled EXCEPT ![s] = Append(@, m.n)]
        /\ answers' = IF m.place = 0 THEN Append(answers, Ack(s, Len(handled[s]) + 1)) ELSE answers
    /\ queue' = [queue EXCEPT ![s] = Tail(@)]
    /\ UNCHANGED <<sender, data, accepted, seen, closed, attached, rowsCame, rowsTold, faults>>

AckTrunk ==
    LET waiting == UNION {{queue[s][i].place : i \in 1..Len(queue[s])} : s \in Shards} \ {0}
        through == IF waiting = {} \/ Mutant = "trunk_acked_early" THEN rowsCame ELSE (CHOOSE p \in waiting : \A q \in waiting : p <= q) - 1
    IN  /\ through > rowsTold
        /\ rowsTold' = through
        /\ answers' = Append(answers, [is |-> "trunk", through |-> through])
        /\ UNCHANGED <<sender, data, accepted, seen, closed, attached, queue, handled, rowsCame, faults>>

\* The link breaks with all that is on it, and a new one comes up.
Break ==
    /\ Fault
    /\ data' = <<>> /\ answers' = <<>>
    /\ joined' = {} /\ owes' = {} /\ rows' = <<>> /\ rowsGone' = 0 /\ rowsSent' = 0
    /\ sent' = acked /\ attempt' = [s \in Shards |-> attempt[s] + 1]
    /\ attached' = {} /\ queue' = [s \in Shards |-> OutOfTrunk(queue[s])] /\ rowsCame' = 0 /\ rowsTold' = 0
    /\ UNCHANGED <<made, acked, maybe, accepted, seen, closed, handled>>

Progress ==
    \/ \E s \in Shards : Enqueue(s) \/ SendRun(s) \/ Resend(s) \/ Handle(s) \/ DetachLagging(s)
    \/ SendRow \/ Hear \/ Receive \/ AckTrunk

Next == Progress \/ Refuse \/ Break \/ \E s \in Shards : Leave(s) \/ Detach(s)

Spec == Init /\ [][Next]_vars

\* A stuck shard's channel could join and be detached for ever.
Bounded == \A s \in Shards : attempt[s] <= Faults + 2

(* ---- properties ---- *)

C3_InOrderOnce == \A s \in Shards : \A i \in 1..Len(handled[s]) : handled[s][i] = i

C3_AckedWasHandled == \A s \in Shards : acked[s] <= Len(handled[s])

C4_RefusedNotExecuted == \A s \in Shards : accepted[s] <= maybe[s]

\* When nothing more can happen, every shard whose worker runs has had all its messages acknowledged.
C9_NotHeldUp == ENABLED Progress \/ \A s \in Shards \ Stuck : acked[s] = Messages
=============================================================================
