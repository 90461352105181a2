------------------------------ MODULE Migrate ------------------------------
(* C2, C3, C7, C8: one shard moves from a source to a target while it receives and sends messages.

     Prepare -> Pause -> Flush -> Capture -> Recall -> Load -> Commit (Raft, epoch + 1) -> Requeue -> Open
        \------------------------- Abort (Raft) -----------/-> Resume

   The image comes in two pieces. The actors leave at the capture, and the target may load them at once. The rest leaves after the recall.

   Sender X is a channel: numbered frames that may be lost, duplicated and reordered, and that X keeps until they are handled.
   Sender W is a worker beside the source. It writes to a ring and keeps nothing. After the flush it uses a channel, like X.
   Receiver B gets one message for each message of X. It lives on the target's device, the hardest case: the source reaches it
   through a channel and the target through a ring. It may accept nothing for a while, as when it migrates too.

   Views, reports and images need no network variable: one that may have been sent may arrive now, again, late or never. So a
   coordinator has no state but the log, and its crash is a stretch in which it takes no step.                                   *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS NX, NW,      \* messages of X and of W
          Attempts,    \* migrations that may be begun
          CrashesMax,
          Mutant

Is(m) == Mutant = m
None == [x |-> 0, w |-> 0, acc |-> 0, out |-> <<>>, first |-> FALSE, there |-> FALSE]
\* a: attempt; x, w: handled of each sender; acc: X's duplicate filter; q: unread; out: sent to B and not accepted.
Node(st, a) == [up |-> TRUE, st |-> st, a |-> a, ended |-> 0, x |-> 0, w |-> 0, acc |-> 0, q |-> <<>>, out |-> <<>>]

VARIABLES
  log,        \* [a: attempt, st]
  s, t,       \* source and target
  snap,       \* attempt -> what the source sent
  prepared, loaded,  \* attempts for which the target has reported this; it may have crashed since
  w,          \* messages that W has sent
  x,          \* [base: known to be handled, to: route]
  frames,     \* X's frames: [to, n]
  b,          \* [n: last handled; S, T: accepted from that node's channel; ring: from the target's worker]
  crashes, bad
vars == <<log, s, t, snap, prepared, loaded, w, x, frames, b, crashes, bad>>
coord == <<snap, prepared, loaded>>
others == <<w, x, frames, b, crashes, bad>>

Init == /\ log = [a |-> 0, st |-> "idle"] /\ s = Node("serving", 0) /\ t = Node("idle", 0)
        /\ snap = [a \in 1..Attempts |-> None] /\ prepared = {} /\ loaded = {}
        /\ w = 0 /\ x = [base |-> 0, to |-> "S"] /\ frames = {}
        /\ b = [n |-> 0, S |-> <<>>, T |-> <<>>, ring |-> <<>>] /\ crashes = 0 /\ bad = {}

-----------------------------------------------------------------------------
(* The Raft log: of Commit and Abort, the first counts. *)
Log(st) == log' = [log EXCEPT !.st = st] /\ UNCHANGED <<s, t, coord, others>>
Begin == /\ log.st \in {"idle", "aborted"} /\ log.a < Attempts
         /\ log' = [a |-> log.a + 1, st |-> "moving"] /\ UNCHANGED <<s, t, coord, others>>
Commit == /\ log.st = "moving" /\ (log.a \in loaded \/ (Is("commit_before_restored") /\ snap[log.a].there))
          /\ Log("committed")
Abort == (log.st = "moving" \/ (Is("abort_after_commit") /\ log.st = "committed")) /\ Log("aborted")
\* Recorded when the lease is over and the node has stopped (spec Fence), which here is its crash.
SourceLost == ~s.up /\ log.st # "committed" /\ Log("lost")
TargetLost == ~t.up /\ log.st \in {"moving", "committed"} /\ Log(IF log.st = "moving" THEN "aborted" ELSE "lost")

(* The source. *)
Source(new) == s.up /\ s' = new /\ UNCHANGED <<log, t, coord, others>>
Pause(a) == a \in prepared /\ a > s.ended /\ s.st = "serving" /\ Source([s EXCEPT !.st = "pausing", !.a = a])
Flush == s.st = "pausing" /\ Source([s EXCEPT !.st = "flushed"])
Capture == /\ s.up /\ s.st = "flushed" /\ (s.q = <<>> \/ Is("unread_not_captured"))
           /\ snap' = [snap EXCEPT ![s.a] = [None EXCEPT !.x = s.x, !.w = s.w, !.first = TRUE]]
           /\ s' = [s EXCEPT !.st = "captured"] /\ UNCHANGED <<log, t, prepared, loaded, others>>
\* What B has accepted is waited for. The rest travels with the shard; the source keeps a copy for an abort.
Recall == /\ s.up /\ s.st = "captured" /\ (b.S = <<>> \/ Is("accepted_not_awaited"))
          /\ snap' = [snap EXCEPT ![s.a] = [x |-> @.x, w |-> @.w, first |-> TRUE, there |-> TRUE,
                                            acc |-> IF Is("filter_not_captured") THEN 0 ELSE s.acc,
                                            out |-> IF Is("sent_not_carried") THEN <<>> ELSE s.out]]
          /\ s' = [s EXCEPT !.st = "sent"] /\ UNCHANGED <<log, t, prepared, loaded, others>>
Resume(a) == /\ a > s.ended /\ s.st # "released"
             /\ \/ a < log.a \/ (a = log.a /\ log.st = "aborted")
                \/ Is("source_resumes_by_timeout") /\ a = s.a /\ s.st = "sent"
             /\ Source([s EXCEPT !.ended = a, !.st = IF s.a <= a THEN "serving" ELSE @])
Release == s.st = "sent" /\ log.st = "committed" /\ Source([s EXCEPT !.st = "released", !.out = <<>>])

(* The target. *)
Target(new) == t.up /\ t' = new /\ UNCHANGED <<log, s, snap, others>>
Prepare(a) == /\ a <= log.a /\ a > t.a /\ t.st \in {"idle", "prepared", "partial", "loaded"}
              /\ Target(Node("prepared", a)) /\ prepared' = prepared \cup {a} /\ UNCHANGED loaded
LoadPiece(a) == /\ t.st = "prepared" /\ snap[a].first /\ (a = t.a \/ Is("stale_snapshot"))
                /\ Target([t EXCEPT !.st = "partial", !.x = snap[a].x, !.w = snap[a].w])
                /\ loaded' = (IF Is("loaded_after_first_piece") THEN loaded \cup {t.a} ELSE loaded) /\ UNCHANGED prepared
Load(a) == /\ t.st = "partial" /\ snap[a].there /\ a = t.a
           /\ Target([t EXCEPT !.st = "loaded", !.acc = snap[a].acc, !.out = snap[a].out])
           /\ loaded' = loaded \cup {t.a} /\ UNCHANGED prepared
Requeue == /\ t.st = "loaded" /\ t.a = log.a /\ (log.st = "committed" \/ Is("activate_before_commit"))
           /\ Target([t EXCEPT !.st = "requeued"]) /\ UNCHANGED coord
Open == /\ t.st = "requeued" /\ (t.out \o b.T = <<>> \/ Is("opens_before_carried_handled"))
        /\ Target([t EXCEPT !.st = "active"]) /\ UNCHANGED coord

(* Handling: `bad` keeps what no actor may ever see. *)
Sees(n, last) == bad' = IF n = last + 1 THEN bad ELSE bad \cup {IF n <= last THEN "duplicate" ELSE "gap"}
Handles(node) == node.up /\ node.q # <<>> /\ Sees(Head(node.q)[2], node[Head(node.q)[1]])
Handled(node) == [node EXCEPT ![Head(node.q)[1]] = Head(node.q)[2], !.q = Tail(@)]
Sent(node) == IF Head(node.q)[1] = "x" THEN <<Head(node.q)[2]>> ELSE <<>>
RestHandling == UNCHANGED <<log, coord, w, x, frames, crashes>>
SourceExecutes == s.up /\ s.st \in {"serving", "pausing", "flushed"}
TargetExecutes == t.up /\ t.st = "active"
SourceHandles == /\ SourceExecutes \/ Is("handles_after_capture")
                 /\ Handles(s) /\ s' = [Handled(s) EXCEPT !.out = @ \o Sent(s)] /\ UNCHANGED <<t, b>> /\ RestHandling
TargetHandles == /\ TargetExecutes /\ Handles(t) /\ t' = Handled(t)
                 /\ b' = [b EXCEPT !.ring = @ \o Sent(t)] /\ UNCHANGED s /\ RestHandling

(* The receiver. *)
BAccepts == /\ \/ /\ s.up /\ s.out # <<>> /\ (s.st # "sent" \/ Is("recalled_sent_anyway"))
                  /\ b' = [b EXCEPT !.S = Append(@, Head(s.out))] /\ s' = [s EXCEPT !.out = Tail(@)] /\ UNCHANGED t
               \/ /\ t.up /\ t.out # <<>> /\ t.st \in {"requeued", "active"}
                  /\ b' = [b EXCEPT !.T = Append(@, Head(t.out))] /\ t' = [t EXCEPT !.out = Tail(@)] /\ UNCHANGED s
            /\ UNCHANGED bad /\ RestHandling
BHandles == \E path \in {"S", "T", "ring"} :
              /\ b[path] # <<>> /\ Sees(Head(b[path]), b.n) /\ b' = [b EXCEPT !.n = Head(b[path]), ![path] = Tail(@)]
              /\ UNCHANGED <<s, t>> /\ RestHandling

(* The senders. *)
WSends == /\ s.up /\ w < NW /\ (s.st \in {"serving", "pausing"} \/ Is("ringkernel_accept_during_quiesce"))
          /\ w' = w + 1 /\ s' = [s EXCEPT !.q = Append(@, <<"w", w + 1>>)]
          /\ UNCHANGED <<log, t, coord, x, frames, b, crashes, bad>>
RestX == UNCHANGED <<log, coord, w, b, crashes, bad>>
XSends(n) == n > x.base /\ frames' = frames \cup {[to |-> x.to, n |-> n]} /\ UNCHANGED <<s, t, x>> /\ RestX
XRoutes == x.to = "S" /\ log.st = "committed" /\ x' = [x EXCEPT !.to = "T"] /\ UNCHANGED <<s, t, frames>> /\ RestX
XLearns(n) == n > x.base /\ x' = [x EXCEPT !.base = n] /\ UNCHANGED <<s, t, frames>> /\ RestX
Lose(f) == frames' = frames \ {f} /\ UNCHANGED <<s, t, x>> /\ RestX
Accepted(node, f) == [node EXCEPT !.acc = f.n, !.q = Append(@, <<"x", f.n>>)]
XArrives(f) == /\ \/ /\ f.to = "S" /\ s.up /\ f.n = s.acc + 1 /\ s' = Accepted(s, f) /\ UNCHANGED t
                     /\ s.st = "serving" \/ Is("session_accepted_after_capture") \/ Is("handles_after_capture")
                  \/ f.to = "T" /\ TargetExecutes /\ f.n = t.acc + 1 /\ t' = Accepted(t, f) /\ UNCHANGED s
               /\ UNCHANGED <<x, frames>> /\ RestX

Crash == /\ crashes < CrashesMax /\ crashes' = crashes + 1 /\ UNCHANGED <<log, coord, w, x, frames, b, bad>>
         /\ \/ s.up /\ s' = [s EXCEPT !.up = FALSE] /\ UNCHANGED t
            \/ t.up /\ t' = [t EXCEPT !.up = FALSE] /\ UNCHANGED s
\* Another target, or another incarnation of the machine: no earlier attempt is addressed to it.
NewTarget == ~t.up /\ log.st = "aborted" /\ t' = Node("idle", log.a) /\ UNCHANGED <<log, s, coord, others>>

Coordinate == Begin \/ Commit \/ Abort \/ SourceLost \/ TargetLost \/ NewTarget
Work == Flush \/ Capture \/ Recall \/ Release \/ Requeue \/ Open \/ SourceHandles \/ TargetHandles \/ BAccepts \/ BHandles
Learns == (s.up /\ XLearns(s.x)) \/ (TargetExecutes /\ XLearns(t.x))
Next == \/ Coordinate \/ Work \/ WSends \/ XRoutes \/ Learns \/ Crash
        \/ \E a \in 1..Attempts : Pause(a) \/ Resume(a) \/ Prepare(a) \/ LoadPiece(a) \/ Load(a)
        \/ \E n \in 1..NX : XSends(n)
        \/ \E f \in frames : XArrives(f) \/ Lose(f)
\* The log's outcome is repeated, migrations have a deadline, workers work, senders retry. No phase is obliged to succeed.
Fair == /\ WF_vars(Commit) /\ WF_vars(SourceLost) /\ WF_vars(TargetLost) /\ WF_vars(Work) /\ WF_vars(XRoutes) /\ WF_vars(Learns)
        /\ \A n \in 1..NX : WF_vars(XSends(n)) /\ \A to \in {"S", "T"} : SF_vars(XArrives([to |-> to, n |-> n]) /\ [to |-> to, n |-> n] \in frames)
        /\ IF Is("no_deadline") THEN TRUE ELSE WF_vars(Abort)
        /\ IF Is("abort_not_repeated") THEN TRUE ELSE \A a \in 1..Attempts : WF_vars(Resume(a))
Spec == Init /\ [][Next]_vars /\ Fair

-----------------------------------------------------------------------------
OfW(items) == Cardinality({i \in DOMAIN items : items[i][1] = "w"})
Owner == IF log.st = "committed" THEN t ELSE s
TypeOK == /\ log.a \in 0..Attempts /\ log.st \in {"idle", "moving", "committed", "aborted", "lost"}
          /\ s.st \in {"serving", "pausing", "flushed", "captured", "sent", "released"}
          /\ t.st \in {"idle", "prepared", "partial", "loaded", "requeued", "active"}
C2_OneEffectiveIncarnation == /\ SourceExecutes => log.st # "committed"
                              /\ TargetExecutes => log.st \in {"committed", "lost"}
C3_InOrderOnce == bad = {}
C3_AcknowledgedIsHandled == log.st # "lost" => x.base <= Owner.x
\* Every message of W and every message for B is handled or in one place, unless the log says that the shard is lost.
C7_Conservation == log.st # "lost" => /\ w = Owner.w + OfW(Owner.q)
                                      /\ Owner.x = b.n + Len(Owner.out \o b.S \o b.T \o b.ring)
C8_NeverBoth == TargetExecutes => s.ended < t.a
C8_CommitsOrAborts == log.st = "moving" ~> log.st # "moving"
C10_Served == <>[](log.st = "lost" \/ (s.up /\ s.st = "serving") \/ TargetExecutes)
C3_Settled == <>[](log.st = "lost" \/ (Owner.x = NX /\ Owner.w = w /\ b.n = NX))
C3_NothingHeldForEver == (log.st = "committed" /\ t.out # <<>>) ~> (t.out = <<>> \/ log.st = "lost")
=============================================================================
