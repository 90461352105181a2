"""What a handler can do besides changing its state."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import NoReturn, TypeVar

from .._layouts.key_types import HandlerKey
from .decorators import Model, ReplyTo, SharedTable, Topic

_T = TypeVar("_T")


class Ctx(ABC):
    """The context of one invocation. What it sends leaves when the handler has ended without a fault.

    Each call that takes a message counts as one of the actor's `max_sends`.

    Examples:
        >>> @rf.actor("lottery")
        ... class Lottery:
        ...     def on_pay(self, m: Pay, ctx: rf.Ctx) -> None:
        ...         if m.cents <= 0:
        ...             ctx.fail(1)
        ...         ctx.tell(Card, ctx.key(), m)
        ...         ctx.after(60_000, Read(ctx.now_ms()))
        ...         ctx.reply(Total(m.cents))
        ...
        ...     def on_read(self, m: Read, ctx: rf.Ctx) -> None:
        ...         ctx.broadcast(Card, Pay(1000 + ctx.random_below(10)))
        ...         ctx.publish(LARGE, Pay(0, m.at_ms))
        ...         ctx.stop()
        >>> runtime = rf.testing.Runtime(Lottery, Card)
        >>> runtime.ask(Lottery, 7, Pay(250))
        Total(cents=250)
        >>> runtime.advance(60_000)
        >>> runtime.state(Lottery, 7), runtime.state(Card, 7).cents >= 1250
        (None, True)
    """

    @abstractmethod
    def tell(self, set: str | type, key: HandlerKey, message: object, /) -> None:
        """Sends to an actor.

        Args:
            set: A constant name, or an actor class for the set of its name.
            key: An int, a str or a tuple of the columns' values. An `rf.u64` is a key's hash, as from `key` or
                [`key_hash`][ringfleet.key_hash].
            message: An object of a message class.
        """

    @abstractmethod
    def reply(self, message: object, /) -> None:
        """Answers the current ask. After a tell, it sends an ordinary message to the sender.

        Args:
            message: The reply.
        """

    @abstractmethod
    def defer_reply(self) -> ReplyTo:
        """Promises a later reply, which keeps a client's ask open until its timeout.

        Returns:
            The address for `reply_to`.

        Examples:
            >>> @rf.actor("slow")
            ... class Slow:
            ...     asker: rf.ReplyTo
            ...
            ...     def on_read(self, m: Read, ctx: rf.Ctx) -> None:
            ...         self.asker = ctx.defer_reply()
            ...         ctx.after(500, Pay(250))
            ...
            ...     def on_pay(self, m: Pay, ctx: rf.Ctx) -> None:
            ...         ctx.reply_to(self.asker, Total(m.cents))
            >>> rf.testing.Runtime(Slow).ask(Slow, 7, Read())
            Total(cents=250)
        """

    @abstractmethod
    def reply_to(self, address: ReplyTo, message: object, /) -> None:
        """Gives a deferred reply.

        Args:
            address: What `defer_reply` has returned, in this actor or another.
            message: The reply.

        See the example of [`defer_reply`][ringfleet.Ctx.defer_reply].
        """

    @abstractmethod
    def publish(self, topic: Topic[_T], message: _T, /) -> None:
        """Publishes to a topic.

        Args:
            topic: A constant.
            message: An object of the topic's message class.
        """

    @abstractmethod
    def broadcast(self, set: str | type, message: object, /) -> None:
        """Sends to every active actor of a set.

        Args:
            set: A constant name, or an actor class for the set of its name.
            message: An object of a message class.
        """

    @abstractmethod
    def after(self, ms: int, message: object, /) -> None:
        """Sets a timer, which sends a message to this actor.

        Args:
            ms: The delay, of at most 2³¹ milliseconds.
            message: An object of at most 32 bytes.
        """

    @abstractmethod
    def key(self) -> int:
        """Returns this actor's key as an `rf.u64`. Of a text, a negative integer or several columns it is the hash."""

    @abstractmethod
    def sender(self) -> tuple[int, int]:
        """Returns the number of the sender's set, and its key.

        See the example of [`now`][ringfleet.Ctx.now].
        """

    @abstractmethod
    def now(self) -> int:
        """Returns the timestamp of this invocation, by the hybrid logical clock.

        Examples:
            >>> @rf.actor("witness")
            ... class Witness:
            ...     stamp: rf.u64
            ...     sender: rf.u64
            ...     token: rf.u64
            ...
            ...     def on_pay(self, m: Pay, ctx: rf.Ctx) -> None:
            ...         self.stamp, self.sender, self.token = ctx.now(), ctx.sender()[1], ctx.random()
            >>> runtime = rf.testing.Runtime(Witness, now_ms=5000)
            >>> runtime.tell(Witness, 7, Pay(250))
            >>> runtime.state(Witness, 7).stamp >> 16
            5000
        """

    @abstractmethod
    def now_ms(self) -> int:
        """Returns the time of this invocation, in milliseconds since 1970."""

    @abstractmethod
    def random(self) -> int:
        """Returns this actor's next deterministic random number, from 0 to 2⁶⁴ - 1.

        See the example of [`now`][ringfleet.Ctx.now].
        """

    @abstractmethod
    def random_below(self, bound: int, /) -> int:
        """Returns this actor's next deterministic random number, from 0 to `bound` - 1.

        Args:
            bound: The number of possible results. With 0 the handler faults.
        """

    @abstractmethod
    def table(self, table: SharedTable[_T], /) -> Sequence[_T]:
        """Returns the rows of a shared table, which has none before its first version.

        Args:
            table: A constant.

        See the example of [`SharedTable`][ringfleet.SharedTable].
        """

    @abstractmethod
    def table_version(self, table: SharedTable[_T] | Model, /) -> int:
        """Returns the version that this invocation sees; 0 before the first.

        Args:
            table: The constant of a table or model.

        See the example of [`SharedTable`][ringfleet.SharedTable].
        """

    @abstractmethod
    def score(self, model: Model, features: Sequence[float], /) -> float:
        """Returns the score of a model with one output. The handler faults while the model has no version.

        Args:
            model: A constant.
            features: A number for each feature, which is rounded to 32 bits. NaN is a missing value.

        See the example of [`Model`][ringfleet.Model].
        """

    @abstractmethod
    def scores(self, model: Model, features: Sequence[float], /) -> Sequence[float]:
        """Returns all outputs of a model: the probability of each class, or each target of a regression.

        Args:
            model: A constant.
            features: As for `score`.

        See the example of [`Model`][ringfleet.Model].
        """

    @abstractmethod
    def stop(self) -> None:
        """Removes the actor after this invocation. The next message activates a fresh one."""

    @abstractmethod
    def fail(self, code: int, /) -> NoReturn:
        """Fails the actor at once. No `try` catches it.

        Args:
            code: From 0 to 65,535. The fault is named `user:CODE`.
        """
