"""Actors that use every call of the context. Tests run them in CPython and on a cluster."""

from __future__ import annotations

import enum

import ringfleet as rf


class Mood(enum.Enum):
    CALM = enum.auto()
    CROSS = enum.auto()


@rf.record
class Band:
    below: int
    name: rf.Bounded[str, 8]


@rf.message
class Feed:
    grams: rf.Sum[int]
    largest: rf.Max[rf.u32] = 0


@rf.message
class Scatter:
    times: int


@rf.message
class Wait:
    ms: int


@rf.message
class Wake:
    pass


@rf.message
class Shout:
    pass


@rf.message
class Leave:
    pass


@rf.message
class Look:
    divisor: int = 1


@rf.message
class Seen:
    key: rf.u64
    grams: int
    mood: Mood
    bands: rf.Bounded[list[Band], 2]
    dice: rf.Fixed[list[rf.u64], 2]
    score: float


BANDS = rf.SharedTable("zoo.bands", Band)
MODEL = rf.Model("zoo.model", ["grams", "key"])
MEALS = rf.Topic("zoo.meals", Feed)


def share(grams: int, divisor: int) -> int:
    return grams // divisor


@rf.actor("zoo.animal", max_sends=16)
class Animal:
    grams: int = 0
    mood: Mood = Mood.CALM
    waiting: rf.ReplyTo

    @property
    def is_hungry(self) -> bool:
        return self.grams < 10

    def on_feed(self, m: Feed, ctx: rf.Ctx) -> None:
        self.grams += m.grams
        self.mood = Mood.CROSS if self.is_hungry else Mood.CALM
        ctx.publish(MEALS, m)

    def on_scatter(self, m: Scatter, ctx: rf.Ctx) -> None:
        for at in range(m.times):
            ctx.tell(Animal, ctx.key() - 1, Feed(at, at))

    def on_shout(self, m: Shout, ctx: rf.Ctx) -> None:
        ctx.broadcast(Animal, Feed(100))

    def on_wait(self, m: Wait, ctx: rf.Ctx) -> None:
        self.waiting = ctx.defer_reply()
        ctx.after(m.ms, Wake())

    def on_wake(self, m: Wake, ctx: rf.Ctx) -> None:
        ctx.reply_to(self.waiting, Feed(self.grams))

    def on_leave(self, m: Leave, ctx: rf.Ctx) -> None:
        ctx.stop()

    def on_look(self, m: Look, ctx: rf.Ctx) -> None:
        bands: rf.Bounded[list[Band], 2] = []
        for band in ctx.table(BANDS):
            if self.grams < band.below and len(bands) < 2:
                bands.append(band)
        score = ctx.score(MODEL, [self.grams, ctx.key() % 10]) if ctx.table_version(MODEL) else -1.0
        dice = [ctx.random(), ctx.random_below(2**64 - 1)]
        ctx.reply(Seen(ctx.key(), share(self.grams, m.divisor), self.mood, bands, dice, score))
