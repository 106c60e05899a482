"""Prevent a polling application from renewing access to a chart after its decision expires.

A request does not show whether a person sent it, but pollers repeat identical requests. A request that was sent
POLLED_MIN times cannot reopen an expired chart. Any other request can, as can reading the Patient, which
applications do when a user opens a chart. Any request can reopen a chart that was evicted for another reason.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Hashable
from contextvars import ContextVar
from hashlib import blake2b
from typing import Final, Generic, TypeVar

from consilium.ledger.errors import Refused

POLLED_MIN: Final = 4
"""High enough that a user who reloads a page twice is not treated as a poller."""
QUESTIONS_MAX: Final = 256
"""The maximum number of distinct requests counted per chart."""
ENDED_MAX: Final = 10_000
"""The maximum number of expired charts remembered."""
MARK_BYTES: Final = 16

QUESTION: Final[ContextVar[str]] = ContextVar("question", default="")
"""The key that identifies repeats of the current request, or empty if it never counts as polling."""

_K = TypeVar("_K", bound=Hashable)


class PollingDetector(Generic[_K]):
    """Counts repeated requests per open chart, and remembers the polled requests of expired charts."""

    def __init__(self) -> None:
        self._open: dict[_K, Counter[bytes]] = {}
        self._ended: OrderedDict[_K, frozenset[bytes]] = OrderedDict()

    def note(self, chart: _K) -> None:
        """Count the current request against an open chart."""
        counts = self._open.setdefault(chart, Counter())
        question = _mark(QUESTION.get())
        if question and (question in counts or len(counts) < QUESTIONS_MAX):
            counts[question] += 1

    def require_hand(self, chart: _K) -> None:
        """Raise Refused `gateway.ended` if the current request was polling this chart when it expired."""
        question = _mark(QUESTION.get())
        if question and question in self._ended.get(chart, ()):
            raise Refused("gateway.ended")
        self._ended.pop(chart, None)

    def ended(self, chart: _K) -> None:
        """Remember which requests were polling a chart that has expired."""
        polled = [
            question for question, times in self._open.pop(chart, Counter()).items() if times >= POLLED_MIN
        ]
        if polled:
            self._ended[chart] = frozenset(polled)
        while len(self._ended) > ENDED_MAX:
            self._ended.popitem(last=False)

    def forget(self, chart: _K) -> None:
        """Drop the counts of a chart that was evicted before it expired."""
        self._open.pop(chart, None)


def _mark(question: str) -> bytes:
    """Hash a request key, so that search terms are not retained after the chart expires."""
    return (
        blake2b(question.encode("utf-8", "surrogatepass"), digest_size=MARK_BYTES).digest()
        if question
        else b""
    )
