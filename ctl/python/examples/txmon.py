"""The actors of `ringfleet demo --app txmon`, in Python. They read the same table of rules and the same model.

`docs/samples/txmon.md` defines the rules. Deploy them with `cluster.deploy(Case)` and `cluster.deploy(Account)`.
"""

import enum
import math
from dataclasses import replace

import ringfleet as rf

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
TRACE_WINDOW_MS = 3 * DAY_MS
PURCHASE, TRANSFER, SALARY, DEPOSIT = 1, 2, 3, 4
# What an account remembers.
RECENT = 16
LARGE = 16
DEPOSITS = 8
PAYERS = 16
HOPS_MAX = 8
PAGE_ALERTS = 16


class Rule(enum.Enum):
    Velocity = 0
    Structuring = 1
    RoundTrip = 2
    Amount = 3
    Geography = 4
    FanIn = 5
    FanOut = 6
    Model = 7


@rf.record
class Rules:
    """The thresholds. The defaults apply while their table is empty."""

    velocity_window_ms: rf.u32 = HOUR_MS
    velocity_count: rf.u32 = 12
    velocity_cents: rf.u32 = 1_500_000
    structuring_window_ms: rf.u32 = 3 * DAY_MS
    structuring_count: rf.u32 = 3
    structuring_from_cents: rf.u32 = 900_000
    structuring_below_cents: rf.u32 = 1_000_000
    round_trip_window_ms: rf.u32 = 3 * DAY_MS
    round_trip_hops: rf.u32 = 4
    round_trip_cents: rf.u32 = 100_000
    round_trip_loss_percent: rf.u32 = 10
    amount_cents: rf.u32 = 2_000_000
    amount_factor: rf.u32 = 10
    geography_window_ms: rf.u32 = HOUR_MS
    fan_in_payers: rf.u32 = 10
    fan_in_cents: rf.u32 = 500_000
    fan_out_window_ms: rf.u32 = DAY_MS
    fan_out_payees: rf.u32 = 10
    fan_out_cents: rf.u32 = 500_000
    model_score: rf.f32 = 0.5
    model_mute_ms: rf.u32 = DAY_MS


@rf.message
class Posting:
    """A transaction that this account pays, or its deposit."""

    time_ms: int
    to: rf.u32
    cents: rf.u32
    seq: rf.u32
    kind: rf.u32
    country: rf.u32


@rf.message
class Receipt:
    payer: rf.u32
    cents: rf.u32
    seq: rf.u32
    day: rf.u32
    is_transfer: bool


@rf.message
class InflowAsked:
    """Asks whether a day's transfers to this account are a fan-in."""

    day: rf.u32
    transfers: rf.u32


@rf.message
class ReceiptsPending:
    pass


@rf.message
class NoAlert:
    pass


@rf.message
class Chain:
    """Asks how a chain of transfers that leads to this account goes on."""

    first_ms: int
    origin: rf.u32
    first_cents: rf.u32
    first_seq: rf.u32
    cents: rf.u32
    seq: rf.u32
    hops: rf.u32


@rf.message
class Onward:
    count: rf.u32
    to: rf.Fixed[list[rf.u32], 2]
    cents: rf.Fixed[list[rf.u32], 2]
    seq: rf.Fixed[list[rf.u32], 2]


@rf.message
class RuleAlert:
    cents: int
    first_seq: rf.u32
    last_seq: rf.u32
    rules_version: rf.u32
    model_version: rf.u32
    score: rf.f32
    count: rf.u16
    rule: Rule


@rf.message
class AlertAsked:
    at: rf.u32


@rf.message
class AccountAsked:
    pass


@rf.message
class AccountReport:
    balance_cents: int
    paid: rf.u32
    received: rf.u32
    deposits: rf.u32
    alerts: rf.u32


RULES = rf.SharedTable("txmon.rules", Rules)
MODEL = rf.Model(
    "txmon.model",
    [
        "cents",
        "is_transfer",
        "hour",
        "seconds_since_last",
        "ratio_to_mean",
        "earlier_payments",
        "hour_payments",
        "hour_cents",
        "day_payments",
        "day_payees",
        "is_known_payee",
        "is_other_country",
    ],
)
ALERTS = rf.Topic("txmon.py.alerts", RuleAlert)


@rf.record
class Remembered:
    """A transaction. Number 0: none."""

    time_ms: int
    to: rf.u32
    cents: rf.u32
    seq: rf.u32
    is_transfer: bool
    # A later transfer has the same payee.
    is_repeated: bool = False


@rf.record
class Tally:
    """Some transactions together."""

    cents: int
    first_seq: rf.u32
    last_seq: rf.u32
    count: rf.u32
    parties: rf.u32 = 0


def current_rules(ctx: rf.Ctx) -> Rules:
    rows = ctx.table(RULES)
    return rows[0] if rows else Rules()


def new_alert(rule: Rule, tally: Tally, ctx: rf.Ctx, score: float = 0.0) -> RuleAlert:
    versions = ctx.table_version(RULES), ctx.table_version(MODEL)
    count = min(tally.count, 65_535)
    return RuleAlert(tally.cents, tally.first_seq, tally.last_seq, versions[0], versions[1], score, count, rule)


@rf.actor("txmon.py.case", max_sends=1)
class Case:
    """A page of an account's alerts."""

    page: rf.Bounded[list[RuleAlert], PAGE_ALERTS]

    def on_rule_alert(self, m: RuleAlert, ctx: rf.Ctx) -> None:
        self.page.append(m)

    def on_alert_asked(self, m: AlertAsked, ctx: rf.Ctx) -> None:
        ctx.reply(self.page[m.at])


@rf.actor("txmon.py.account", max_sends=11)
class Account:
    balance_cents: int
    spent_cents: int
    last_ms: int
    velocity_muted_ms: int
    fan_out_muted_ms: int
    model_muted_ms: int
    # The last transaction with a country.
    located: Remembered
    # The transfers that were received on `inflow_day`.
    inflow: Tally
    # Rings of the last payments, of the transfers that are large enough for a round trip, and of deposits near the limit.
    recent: rf.Fixed[list[Remembered], RECENT]
    large: rf.Fixed[list[Remembered], LARGE]
    near: rf.Fixed[list[Remembered], DEPOSITS]
    payers: rf.Fixed[list[rf.u32], PAYERS]
    inflow_day: rf.u32
    country: rf.u32
    last_seq: rf.u32
    payments: rf.u32
    large_count: rf.u32
    near_count: rf.u32
    paid: rf.u32
    received: rf.u32
    deposits: rf.u32
    alerts: rf.u32

    def on_posting(self, m: Posting, ctx: rf.Ctx) -> None:
        if m.seq <= self.last_seq or m.time_ms < self.last_ms:
            ctx.fail(1)
        self.last_seq, self.last_ms = m.seq, m.time_ms
        rules = current_rules(ctx)
        now = Remembered(m.time_ms, m.to, m.cents, m.seq, m.kind == TRANSFER)
        is_other_country = self.watch_country(now, m.country, rules, ctx)
        if m.kind == DEPOSIT:
            self.balance_cents += m.cents
            self.deposits += 1
            self.watch_deposit(now, rules, ctx)
            return
        self.balance_cents -= m.cents
        self.paid += 1
        ctx.tell(Account, m.to, Receipt(ctx.key(), m.cents, m.seq, m.time_ms // DAY_MS, now.is_transfer))
        if m.kind != SALARY:
            self.watch_payment(now, is_other_country, rules, ctx)

    def on_receipt(self, m: Receipt, ctx: rf.Ctx) -> None:
        self.balance_cents += m.cents
        self.received += 1
        # An earlier day has been decided already.
        if not m.is_transfer or m.day < self.inflow_day:
            return
        if m.day > self.inflow_day or self.inflow.count == 0:
            self.inflow_day = m.day
            self.inflow = Tally(0, m.seq, m.seq, 0)
        inflow = self.inflow
        inflow.cents += m.cents
        inflow.count += 1
        inflow.first_seq = min(inflow.first_seq, m.seq)
        inflow.last_seq = max(inflow.last_seq, m.seq)
        if inflow.parties < PAYERS and all(self.payers[at] != m.payer for at in range(inflow.parties)):
            self.payers[inflow.parties] = m.payer
            inflow.parties += 1

    def on_inflow_asked(self, m: InflowAsked, ctx: rf.Ctx) -> None:
        rules = current_rules(ctx)
        if (self.inflow_day, self.inflow.count) != (m.day, m.transfers):
            ctx.reply(ReceiptsPending())
        elif self.inflow.parties >= rules.fan_in_payers and self.inflow.cents >= rules.fan_in_cents:
            ctx.reply(new_alert(Rule.FanIn, self.inflow, ctx))
        else:
            ctx.reply(NoAlert())

    def on_chain(self, m: Chain, ctx: rf.Ctx) -> None:
        rules = current_rules(ctx)
        hops_left = min(rules.round_trip_hops, HOPS_MAX) - m.hops
        onward = Onward(0, [0, 0], [0, 0], [0, 0])
        if hops_left > 0 and m.first_cents >= rules.round_trip_cents:
            until_ms = m.first_ms + min(rules.round_trip_window_ms, TRACE_WINDOW_MS)
            least = m.first_cents * max(100 - rules.round_trip_loss_percent, 0)
            for age in range(LARGE):
                step = self.large[(self.large_count + age) % LARGE]
                if step.seq <= m.seq or step.time_ms >= until_ms or step.cents > m.cents or step.cents * 100 < least:
                    continue
                if step.to == m.origin:
                    ctx.reply(new_alert(Rule.RoundTrip, Tally(step.cents, m.first_seq, step.seq, m.hops + 1), ctx))
                    return
                if hops_left > 1 and onward.count < 2:
                    at = onward.count
                    onward.to[at], onward.cents[at], onward.seq[at] = step.to, step.cents, step.seq
                    onward.count += 1
        ctx.reply(onward)

    def on_rule_alert(self, m: RuleAlert, ctx: rf.Ctx) -> None:
        """An alert that an ask has found."""
        self.file(m, ctx)

    def on_account_asked(self, m: AccountAsked, ctx: rf.Ctx) -> None:
        ctx.reply(AccountReport(self.balance_cents, self.paid, self.received, self.deposits, self.alerts))

    def watch_country(self, now: Remembered, country: int, rules: Rules, ctx: rf.Ctx) -> float:
        """Returns the feature `is_other_country`."""
        if not country:
            return math.nan
        before, country_before = self.located, self.country
        self.located, self.country = replace(now), country
        if not country_before:
            return math.nan
        if country == country_before:
            return 0.0
        if now.time_ms - before.time_ms < rules.geography_window_ms:
            self.file(new_alert(Rule.Geography, Tally(now.cents, before.seq, now.seq, 2), ctx), ctx)
        return 1.0

    def watch_deposit(self, now: Remembered, rules: Rules, ctx: rf.Ctx) -> None:
        if not rules.structuring_from_cents <= now.cents < rules.structuring_below_cents:
            return
        self.near[self.near_count % DEPOSITS] = replace(now)
        self.near_count += 1
        count = min(max(rules.structuring_count, 1), DEPOSITS)
        if self.near_count < count:
            return
        first = self.near[(self.near_count - count) % DEPOSITS]
        if now.time_ms - first.time_ms < rules.structuring_window_ms:
            cents = sum(self.near[at % DEPOSITS].cents for at in range(self.near_count - count, self.near_count))
            self.near_count = 0
            self.file(new_alert(Rule.Structuring, Tally(cents, first.seq, now.seq, count), ctx), ctx)

    def watch_payment(self, now: Remembered, is_other_country: float, rules: Rules, ctx: rf.Ctx) -> None:
        earlier = self.payments
        mean_cents = self.spent_cents // max(earlier, 1)
        pause_ms = now.time_ms - self.recent[(earlier - 1) % RECENT].time_ms
        is_known_payee = self.remember(now, rules)
        alone = Tally(now.cents, now.seq, now.seq, 1)
        if now.cents >= rules.amount_cents and now.cents >= mean_cents * rules.amount_factor:
            self.file(new_alert(Rule.Amount, alone, ctx), ctx)
        if now.time_ms >= self.velocity_muted_ms:
            within = self.window(now, rules.velocity_window_ms)
            if within.count > rules.velocity_count or within.cents > rules.velocity_cents:
                self.velocity_muted_ms = now.time_ms + rules.velocity_window_ms
                self.file(new_alert(Rule.Velocity, within, ctx), ctx)
        if now.is_transfer and now.time_ms >= self.fan_out_muted_ms:
            within = self.window(now, rules.fan_out_window_ms, only_transfers=True)
            if within.parties >= max(rules.fan_out_payees, 1) and within.cents >= rules.fan_out_cents:
                self.fan_out_muted_ms = now.time_ms + rules.fan_out_window_ms
                self.file(new_alert(Rule.FanOut, within, ctx), ctx)
        if not ctx.table_version(MODEL) or now.time_ms < self.model_muted_ms:
            return
        hour, day = self.window(now, HOUR_MS), self.window(now, DAY_MS)
        features = [
            now.cents,
            now.is_transfer,
            now.time_ms % DAY_MS // HOUR_MS,
            float(pause_ms // 1000) if earlier else math.nan,
            now.cents / mean_cents if mean_cents else math.nan,
            earlier,
            hour.count,
            hour.cents,
            day.count,
            day.parties,
            is_known_payee,
            is_other_country,
        ]
        score = ctx.score(MODEL, features)
        if score >= rules.model_score:
            self.model_muted_ms = now.time_ms + rules.model_mute_ms
            self.file(new_alert(Rule.Model, alone, ctx, score), ctx)

    def remember(self, now: Remembered, rules: Rules) -> bool:
        """Adds a payment, and returns whether another recent one has its payee."""
        self.recent[self.payments % RECENT] = replace(now)
        self.payments += 1
        self.spent_cents += now.cents
        if now.is_transfer and now.cents >= rules.round_trip_cents:
            self.large[self.large_count % LARGE] = replace(now)
            self.large_count += 1
        is_known = False
        for entry in self.recent:
            if entry.seq and entry.seq != now.seq and entry.to == now.to:
                is_known = True
                entry.is_repeated |= now.is_transfer
        return is_known

    def window(self, now: Remembered, span_ms: int, only_transfers: bool = False) -> Tally:
        """The recent payments that happened less than `span_ms` before `now`, which is among them."""
        cents, first_seq, count, parties = 0, now.seq, 0, 0
        for entry in self.recent:
            if entry.seq and now.time_ms - entry.time_ms < span_ms and (entry.is_transfer or not only_transfers):
                cents += entry.cents
                first_seq = min(first_seq, entry.seq)
                count += 1
                parties += entry.is_transfer and not entry.is_repeated
        return Tally(cents, first_seq, now.seq, count, parties)

    def file(self, alert: RuleAlert, ctx: rf.Ctx) -> None:
        ctx.tell(Case, self.alerts // PAGE_ALERTS << 32 | ctx.key(), alert)
        ctx.publish(ALERTS, alert)
        self.alerts += 1
