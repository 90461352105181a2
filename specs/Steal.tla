-------------------------------- MODULE Steal --------------------------------
(* C2: work stealing within a GPU. See kernels/device/wide_loops.cuh and kernels/device/steal.cuh.

   The owner of one invocation runs Loops parallel loops of Pieces pieces each, one after another through the same slot and ticket. Piece k
   reads what the loop before wrote for every piece, and writes cell k. A cell holds the number of the last loop that wrote it. A helper in
   the owner's block and the thieves in other blocks claim pieces.

   Each block has a cache that is not coherent: its writes reach memory at a release fence, and it sees those of others after an acquire
   fence. Ticket and counter are atomics in memory. The lease may end at any time, and the host may ask for a capture or a hot swap.     *)
EXTENDS Naturals

CONSTANTS Loops, Pieces, Thieves, Mutant
Is(m) == Mutant = m
Cells == 1..Pieces
Warps == Thieves \cup {"home"}  \* each names its block; the owner is in "home"

VARIABLES
  owner, loop,      \* "serial", "waiting", "finished", "committed" or "dropped"; the loop that was opened last
  ticket, done,     \* pieces of it that were claimed, and finished
  pc, piece, of,    \* of a warp: "idle", "saw", "claimed", "ran" or "gone"; what it holds, and of which loop
  memory, cache, dirty,
  leased, stopping, \* the lease holds; the host has told the kernel to end
  bad               \* ghost: what went wrong
vars == <<owner, loop, ticket, done, pc, piece, of, memory, cache, dirty, leased, stopping, bad>>

Init == /\ owner = "serial" /\ loop = 0 /\ ticket = Pieces /\ done = 0
        /\ pc = [w \in Warps |-> "idle"] /\ piece = [w \in Warps |-> 0] /\ of = [w \in Warps |-> 0]
        /\ memory = [c \in Cells |-> 0] /\ cache = [w \in Warps |-> memory] /\ dirty = [w \in Warps |-> {}]
        /\ leased = TRUE /\ stopping = FALSE /\ bad = {}

Released(b) == [c \in Cells |-> IF c \in dirty[b] THEN cache[b][c] ELSE memory[c]]
Release(b) == memory' = Released(b) /\ dirty' = [dirty EXCEPT ![b] = {}]
Acquire(b) == cache' = [cache EXCEPT ![b] = Released(b)]
Note(wrong, what) == bad' = IF wrong THEN bad \cup {what} ELSE bad

-----------------------------------------------------------------------------
\* The owner.

Open ==
    /\ owner = "serial" /\ loop < Loops
    /\ IF Is("owner_does_not_release") THEN UNCHANGED <<memory, dirty>> ELSE Release("home")
    /\ owner' = "waiting" /\ loop' = loop + 1 /\ ticket' = 0 /\ done' = 0
    /\ UNCHANGED <<pc, piece, of, cache, leased, stopping, bad>>

Join ==
    /\ owner = "waiting"
    /\ IF Is("waits_for_claims_only") THEN ticket >= Pieces ELSE done = Pieces
    /\ IF Is("owner_does_not_acquire") THEN UNCHANGED cache ELSE Acquire("home")
    /\ owner' = IF loop = Loops THEN "finished" ELSE "serial"
    /\ UNCHANGED <<loop, ticket, done, pc, piece, of, memory, dirty, leased, stopping, bad>>

\* The end of the round: what the invocation has sent is published only within the lease.
Commit ==
    /\ owner = "finished"
    /\ owner' = IF leased \/ Is("commits_without_lease") THEN "committed" ELSE "dropped"
    /\ Note(owner' = "committed" /\ ~leased, "late commit")
    /\ UNCHANGED <<loop, ticket, done, pc, piece, of, memory, cache, dirty, leased, stopping>>

BetweenRounds == owner \in {"committed", "dropped"}

-----------------------------------------------------------------------------
\* Helper and thieves. The lease is checked before the look at the ticket, so a claim may follow its end.

Look(w) ==
    /\ pc[w] = "idle" /\ ticket < Pieces
    /\ IF w = "home" THEN ~Is("only_thieves_run") ELSE leased \/ Is("thief_ignores_lease")
    /\ Note(w # "home" /\ ~leased, "late theft")
    /\ pc' = [pc EXCEPT ![w] = "saw"] /\ piece' = [piece EXCEPT ![w] = ticket + 1] /\ of' = [of EXCEPT ![w] = loop]
    /\ UNCHANGED <<owner, loop, ticket, done, memory, cache, dirty, leased, stopping>>

\* One atomic add. It may meet a later loop than the one that was seen.
Claim(w) ==
    /\ pc[w] = "saw" /\ ticket' = ticket + 1
    /\ pc' = [pc EXCEPT ![w] = IF ticket < Pieces THEN "claimed" ELSE "idle"]
    /\ piece' = IF Is("claim_is_not_atomic") THEN piece ELSE [piece EXCEPT ![w] = ticket + 1]
    /\ of' = IF Is("slot_read_before_claim") THEN of ELSE [of EXCEPT ![w] = loop]
    /\ IF w = "home" \/ Is("thief_does_not_acquire") THEN UNCHANGED cache ELSE Acquire(w)
    /\ UNCHANGED <<owner, loop, done, memory, dirty, leased, stopping, bad>>

Run(w) ==
    /\ pc[w] = "claimed" /\ pc' = [pc EXCEPT ![w] = "ran"]
    /\ Note(cache[w][piece[w]] # of[w] - 1 \/ \E c \in Cells : cache[w][c] < of[w] - 1, "wrong input")
    /\ cache' = [cache EXCEPT ![w][piece[w]] = of[w]] /\ dirty' = [dirty EXCEPT ![w] = @ \cup {piece[w]}]
    /\ UNCHANGED <<owner, loop, ticket, done, piece, of, memory, leased, stopping>>

Report(w) ==
    /\ pc[w] = "ran" /\ pc' = [pc EXCEPT ![w] = "idle"] /\ done' = done + 1
    /\ IF w = "home" \/ Is("thief_does_not_release") THEN UNCHANGED <<memory, dirty>> ELSE Release(w)
    /\ UNCHANGED <<owner, loop, ticket, piece, of, cache, leased, stopping, bad>>

\* A thief's block ends for a hot swap.
Leave(w) ==
    /\ w \in Thieves /\ stopping /\ pc[w] \in (IF Is("thief_leaves_with_piece") THEN {"idle", "claimed"} ELSE {"idle"})
    /\ pc' = [pc EXCEPT ![w] = "gone"]
    /\ UNCHANGED <<owner, loop, ticket, done, piece, of, memory, cache, dirty, leased, stopping, bad>>

-----------------------------------------------------------------------------
\* The host.

Expire == leased' = FALSE /\ UNCHANGED <<owner, loop, ticket, done, pc, piece, of, memory, cache, dirty, stopping, bad>>
Stop == stopping' = TRUE /\ UNCHANGED <<owner, loop, ticket, done, pc, piece, of, memory, cache, dirty, leased, bad>>

\* A capture, a shadow or the next kernel reads the record behind a fence of the owner's block.
Capture ==
    /\ BetweenRounds \/ (Is("captures_within_round") /\ owner = "waiting")
    /\ Note((\E c \in Cells : Released("home")[c] # Loops) \/ (\E w \in Warps : pc[w] \in {"claimed", "ran"}), "torn capture")
    /\ UNCHANGED <<owner, loop, ticket, done, pc, piece, of, memory, cache, dirty, leased, stopping>>

Next == Open \/ Join \/ Commit \/ Expire \/ Stop \/ Capture \/ \E w \in Warps : Look(w) \/ Claim(w) \/ Run(w) \/ Report(w) \/ Leave(w)

\* Nobody is obliged to steal.
Fair == /\ WF_vars(Open \/ Join \/ Commit) /\ WF_vars(Look("home"))
        /\ \A w \in Warps : WF_vars(Claim(w) \/ Run(w) \/ Report(w))
Spec == Init /\ [][Next]_vars /\ Fair

-----------------------------------------------------------------------------

\* The ticket is bounded, so its lower half does not overflow.
TypeOK == ticket \in 0..(Pieces + 3) /\ loop \in 0..Loops
C2_EachPieceOnceOnFreshState == "wrong input" \notin bad
C2_OwnerSeesAllPieces == owner \in {"serial", "finished"} => \A c \in Cells : cache["home"][c] = loop
C2_NoTheftWithoutLease == "late theft" \notin bad
C2_NoCommitWithoutLease == "late commit" \notin bad
C8_CaptureIsWhole == "torn capture" \notin bad
C10_RoundEnds == <>BetweenRounds
=============================================================================
