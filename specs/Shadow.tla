------------------------------- MODULE Shadow -------------------------------
(* C5: one node's part of a cut, taken as a shadow. It refines the step RecordRelay of Journal.tla. See docs/internals/durability.md.

   Each handling of the worker "sender" puts one message into a ring to the worker "receiver", and one into the egress, from where the
   agent moves it to a channel. The receiver also handles what the agent has accepted for it. Messages are numbered, so each queue is a
   pair of counters. The sender sees only the head that the receiver has published. A cut may be given up at any time.                *)
EXTENDS Naturals

CONSTANTS N, Mutant
Is(m) == Mutant = m
Workers == {"sender", "receiver"}

VARIABLES
  sent, head, published,  \* the ring: its tail, its head, and the head that the sender can see
  channel,                \* how much of the egress the agent has
  accepted, handled,      \* the receiver's ingress
  phase,                  \* the agent's: "running", "settling", "halting", "copying", "copied", "recorded" or "given up"
  halted, answered,       \* the workers that have stopped, and those that have answered the current step
  part                    \* what the checkpoint has
queues == <<sent, head, published, channel, accepted, handled>>
vars == <<queues, phase, halted, answered, part>>

Init == /\ sent = 0 /\ head = 0 /\ published = 0 /\ channel = 0 /\ accepted = 0 /\ handled = 0
        /\ phase = "running" /\ halted = {} /\ answered = {}
        /\ part = [sent |-> 0, ring |-> {}, head |-> 0, handled |-> 0, channel |-> 0, filter |-> 0]

IsFrozen == phase \in {"settling", "halting", "copying", "copied"}

Traffic ==
    /\ \/ "sender" \notin halted /\ sent < N /\ sent' = sent + 1 /\ UNCHANGED <<head, published, channel, accepted, handled>>
       \/ "receiver" \notin halted /\ head < sent /\ head' = head + 1 /\ UNCHANGED <<sent, published, channel, accepted, handled>>
       \/ "receiver" \notin halted /\ handled < accepted /\ handled' = handled + 1 /\ UNCHANGED <<sent, head, published, channel, accepted>>
       \/ published' = head /\ UNCHANGED <<sent, head, channel, accepted, handled>>
       \/ channel < sent /\ channel' = channel + 1 /\ UNCHANGED <<sent, head, published, accepted, handled>>
       \/ ~IsFrozen /\ accepted < N /\ accepted' = accepted + 1 /\ UNCHANGED <<sent, head, published, channel, handled>>
    /\ UNCHANGED <<phase, halted, answered, part>>

-----------------------------------------------------------------------------
\* The workers.

Stop(w) == phase \in {"halting", "copying"} /\ w \notin answered /\ halted' = halted \cup {w} /\ UNCHANGED <<queues, phase, answered, part>>

AnswerHalt(w) ==
    /\ phase = "halting" /\ w \in halted
    /\ w = "receiver" => published = head \/ Is("head_not_published")
    /\ answered' = answered \cup {w}
    /\ UNCHANGED <<queues, phase, halted, part>>

Copy(w) ==
    /\ phase = "copying" /\ w \in halted \ answered
    /\ part' = IF w = "sender" THEN [part EXCEPT !.sent = sent, !.ring = IF Is("omits_ring") THEN {} ELSE published + 1..sent]
               ELSE [part EXCEPT !.head = head, !.handled = handled]
    /\ answered' = answered \cup {w}
    /\ UNCHANGED <<queues, phase, halted>>

Proceed(w) ==
    /\ phase \in {"recorded", "given up"} \/ (Is("proceeds_before_record") /\ phase = "copied")
    /\ halted' = halted \ {w}
    /\ UNCHANGED <<queues, phase, answered, part>>

-----------------------------------------------------------------------------
\* The agent.

Enter(from, to) == phase = from /\ phase' = to /\ answered' = {} /\ UNCHANGED <<queues, halted>>

Freeze == Enter("running", "settling") /\ UNCHANGED part
OrderHalt == Enter("settling", "halting") /\ (handled = accepted \/ Is("ingress_not_awaited")) /\ UNCHANGED part

\* The pump passes the answer on behind the egress.
OrderCopy ==
    /\ Enter("halting", "copying") /\ UNCHANGED part
    /\ answered = Workers \/ (Is("copies_before_all_halt") /\ "sender" \in answered)
    /\ channel = sent \/ Is("egress_not_awaited")

Copied == Enter("copying", "copied") /\ answered = Workers /\ UNCHANGED part
Record == Enter("copied", "recorded") /\ part' = [part EXCEPT !.channel = channel, !.filter = accepted]
GiveUp == IsFrozen /\ Enter(phase, "given up") /\ UNCHANGED part

Next == \/ Traffic \/ Freeze \/ OrderHalt \/ OrderCopy \/ Copied \/ Record \/ GiveUp
        \/ \E w \in Workers : Stop(w) \/ AnswerHalt(w) \/ Copy(w) \/ Proceed(w)
Spec == Init /\ [][Next]_vars

TypeOK == published <= head /\ head <= sent /\ channel <= sent /\ handled <= accepted

\* Each message between the workers is in the receiver's state or in the shadow's messages, and not in both.
C5_RingOnce == phase = "recorded" => part.head <= part.sent /\ part.ring = part.head + 1..part.sent

\* The channels have exactly what the sender's state has sent.
C5_ChannelMatches == phase = "recorded" => part.channel = part.sent

\* The duplicate filter covers exactly what the receiver's state has handled.
C5_FilterMatches == phase = "recorded" => part.filter = part.handled
=============================================================================
