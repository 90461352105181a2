"""Transfers between accounts by reserve, confirm and cancel. `docs/develop/patterns.md` explains them."""

import enum

import ringfleet as rf

OPENING_CENTS = 1000
TIMEOUT_MS = 5000


class Phase(enum.Enum):
    NEW = 0
    OPEN = 1
    CONFIRMED = 2
    CANCELLED = 3


@rf.message
class Start:
    payer: rf.u64
    payee: rf.u64
    cents: rf.u32


@rf.message
class Outcome:
    is_confirmed: bool


@rf.message
class Reserve:
    """Its amount is negative for the payer."""

    transfer: rf.u64
    cents: int


@rf.message
class Vote:
    is_yes: bool


@rf.message
class Settle:
    transfer: rf.u64
    is_confirmed: bool


@rf.message
class Timeout:
    pass


@rf.actor("transfers.account")
class Account:
    cents: int = OPENING_CENTS
    # What open transfers may take.
    reserved: int
    holds: rf.Map = rf.Map(32)

    def on_reserve(self, m: Reserve, ctx: rf.Ctx) -> None:
        debit = max(-m.cents, 0)
        is_yes = debit <= self.cents - self.reserved and self.holds.put(m.transfer, m.cents)
        if is_yes:
            self.reserved += debit
        ctx.reply(Vote(is_yes))

    def on_settle(self, m: Settle, ctx: rf.Ctx) -> None:
        cents = int(self.holds.lookup(m.transfer))
        self.holds.discard(m.transfer)
        self.reserved -= max(-cents, 0)
        if m.is_confirmed:
            self.cents += cents


@rf.actor("transfers.transfer")
class Transfer:
    """One transfer, under a key that the client chooses. It alone decides."""

    phase: Phase
    terms: Start
    votes: int
    client: rf.ReplyTo

    def on_start(self, m: Start, ctx: rf.Ctx) -> None:
        if self.phase in (Phase.CONFIRMED, Phase.CANCELLED):
            ctx.reply(Outcome(self.phase is Phase.CONFIRMED))
            return
        self.client = ctx.defer_reply()
        if self.phase is Phase.OPEN:
            return
        self.phase, self.terms = Phase.OPEN, m
        if m.payer == m.payee:
            self.decide(False, ctx)
            return
        ctx.tell(Account, m.payer, Reserve(ctx.key(), -m.cents))
        ctx.tell(Account, m.payee, Reserve(ctx.key(), m.cents))
        ctx.after(TIMEOUT_MS, Timeout())

    def on_vote(self, m: Vote, ctx: rf.Ctx) -> None:
        self.votes += m.is_yes
        if self.votes == 2 or not m.is_yes:
            self.decide(m.is_yes, ctx)

    def on_timeout(self, m: Timeout, ctx: rf.Ctx) -> None:
        self.decide(False, ctx)

    def decide(self, is_confirmed: bool, ctx: rf.Ctx) -> None:
        if self.phase is not Phase.OPEN:
            return
        self.phase = Phase.CONFIRMED if is_confirmed else Phase.CANCELLED
        for account in (self.terms.payer, self.terms.payee):
            ctx.tell(Account, account, Settle(ctx.key(), is_confirmed))
        ctx.reply_to(self.client, Outcome(is_confirmed))
