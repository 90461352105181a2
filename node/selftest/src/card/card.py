"""The actor of the self-test's path `python`. After an edit, run `python -m ringfleet build card.py` in this folder."""

import ringfleet as rf

RISK = rf.Model("selftest.risk", ["amount", "payments", "spent", "spread", "habit", "shops"])
MASK = (1 << 64) - 1


@rf.message
class Pay:
    at_ms: rf.u64
    shop: rf.u64
    amount: float


@rf.message
class Assessment:
    """It takes more than one slot."""

    risk: float
    hour_count: float
    hour_sum: float
    day_maximum: float
    habit: float
    shops: float


@rf.message
class Spree:
    """A payment here, and `left` more, each at the card half of the keys away."""

    seed: rf.u64
    at_ms: rf.u64
    keys: rf.u32
    left: rf.u32


@rf.actor("selftest.card", max_sends=1)
class Card:
    hour: rf.Sliding = rf.Sliding("1h", buckets=12, lateness="10m")
    day: rf.Tumbling = rf.Tumbling("1d")
    habit: rf.Decay = rf.Decay("20m")
    shops: rf.Distinct = rf.Distinct(64)
    too_old: int = 0
    risks: float = 0.0

    def assess(self, at_ms: int, shop: int, amount: float, ctx: rf.Ctx) -> Assessment:
        if not self.hour.add(at_ms, amount):
            self.too_old += 1
        self.day.add(at_ms, amount)
        self.habit.add(at_ms, amount)
        self.shops.add(shop)
        count, spent = float(self.hour.count(at_ms)), self.hour.sum(at_ms)
        habit, shops = self.habit.sum(at_ms), self.shops.estimate()
        spread = self.hour.variance(at_ms) if count > 1 else 0.0
        # The self-test's models expect features from -1 to 1.
        risk = ctx.score(RISK, [amount, count / 4 - 1, spent / 4, spread, habit / 4, shops / 16 - 1])
        self.risks += risk
        peak = self.day.maximum(at_ms) if self.day.count(at_ms) > 0 else 0.0
        return Assessment(risk, count, spent, peak, habit, shops)

    def on_pay(self, m: Pay, ctx: rf.Ctx) -> None:
        ctx.reply(self.assess(m.at_ms, m.shop, m.amount, ctx))

    def on_spree(self, m: Spree, ctx: rf.Ctx) -> None:
        self.assess(m.at_ms, m.seed >> 58, (m.seed >> 40) / (1 << 23) - 1, ctx)
        if m.left > 0:
            seed = (m.seed * 6364136223846793005 + 1) & MASK
            ctx.tell(Card, (ctx.key() + m.keys // 2) % m.keys, Spree(seed, m.at_ms + 1000, m.keys, m.left - 1))
