"""The fields of a part's state. Features of one input share one."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from .columns import bytes_of
from .feature import Feature, Input

STATE_BYTES_MAX = 4096
# The number of rows and the newest time.
HEAD_BYTES = 16
CAPACITY_MAX = 240
# An event that arrives behind so many later rows still finds those of its own time.
_SPARE_ROWS = 3
_ROLLING_BYTES, _COARSE_BUCKET_BYTES, _COARSE_BUCKETS_MAX = 32, 72, 8
_KEPT = {"sum": ["sum"], "mean": ["sum"], "var": ["sum", "variance"], "std": ["sum", "variance"]}
_KEPT |= {"min": ["minimum"], "max": ["maximum"], "count": []}


@dataclass(frozen=True)
class Slot:
    """A window, or the latest few values."""

    features: list[Feature]

    @property
    def first(self) -> Feature:
        return self.features[0]

    @property
    def inputs(self) -> tuple[Input, ...]:
        return self.first._inputs

    @property
    def length_ms(self) -> int:
        return max((it.window_ms or 0) + it.lag_ms + (it.closed in ("left", "both")) for it in self.features)

    @property
    def kept(self) -> tuple[str, ...]:
        """The statistics of buckets."""
        return ("count", *sorted({name for it in self.features for name in _KEPT[it.kind]}))

    @property
    def coarse_buckets(self) -> int:
        """Those into which an exact window overflows."""
        room = STATE_BYTES_MAX - HEAD_BYTES - _ROLLING_BYTES - 16 * (self.first.capacity or 0)
        return min(_COARSE_BUCKETS_MAX, room // _COARSE_BUCKET_BYTES - 1)

    @property
    def depth(self) -> int:
        return max(it.nth for it in self.features) + _SPARE_ROWS

    @property
    def bytes(self) -> int:
        if self.first.capacity:
            return _ROLLING_BYTES + 16 * self.first.capacity + _COARSE_BUCKET_BYTES * (self.coarse_buckets + 1)
        if self.first.step_ms:
            buckets = -(-self.length_ms // self.first.step_ms) + 2
            return 8 + 8 * ((buckets + 1) // 2 + buckets * (len(self.kept) - 1))
        return 8 + self.depth * (8 + bytes_of([self.inputs[0].type]))


def slot_key(feature: Feature) -> object:
    return [it.signature for it in feature._inputs], feature.capacity, feature.step_ms


def slots_of(features: Iterable[Feature]) -> list[Slot]:
    found: dict[str, Slot] = {}
    for feature in features:
        found.setdefault(repr(slot_key(feature)), Slot([])).features.append(feature)
    return list(found.values())
