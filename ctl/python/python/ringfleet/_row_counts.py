"""The result of `tell_table` and `warm`. It imports nothing, because `_errors` needs it."""


class RowCounts(int):
    """The number of rows that a call has sent, as an `int`, with what has become of all that it has read.

    Attributes:
        read: All rows, which is the sum of the next five.
        handled: Those whose handler ran to its end.
        loaded_earlier: Those that an earlier run of the producer, or a warmed history, has dealt with.
        diverted: Those that went to a destination of yours, such as `on_late`, by cause.
        dropped: Those that are nowhere, by cause.
        pending: Those that are on their way, or whose outcome is unknown after an error.
        summary: All that in one line.

    Examples:
        >>> rows = cluster.tell_table(Card, Pay, payments)
        >>> rows, rows.handled, rows.dropped
        (3, 3, {})
    """

    read: int
    handled: int
    loaded_earlier: int
    diverted: dict[str, int]
    dropped: dict[str, int]
    pending: int
    summary: str
