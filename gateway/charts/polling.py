"""An application that polls keeps no chart open: once its decision has ended, a person has to ask.

Nobody can see from a request who sent it. But who polls asks the same again and again, and people do not: so a question
that was asked POLLED_MIN times of a chart that ended opens it no more. Any other question does, and reading the patient
always does, which applications do when somebody opens a chart. A chart that was closed for another reason than its time
is opened again by anybody.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Hashable
from contextvars import ContextVar
from hashlib import blake2b
from typing import Final, Generic, TypeVar

from consilium.ledger.errors import Refused

POLLED_MIN: Final = 4
"""Who reloads a page twice is no machine."""
QUESTIONS_MAX: Final = 256
"""Different ones that are counted for a chart."""
ENDED_MAX: Final = 10_000
"""Charts that ended, of which this is remembered."""
MARK_BYTES: Final = 16

QUESTION: Final[ContextVar[str]] = ContextVar("question", default="")
"""What the request that is answered asks, the same each time that it is asked; empty for what no machine repeats."""

_K = TypeVar("_K", bound=Hashable)


class Polls(Generic[_K]):
    """How often each question was asked of each open chart, and which ones machines asked of charts that ended."""

    def __init__(self) -> None:
        self._open: dict[_K, Counter[bytes]] = {}
        self._ended: OrderedDict[_K, frozenset[bytes]] = OrderedDict()

    def note(self, chart: _K) -> None:
        """Somebody asks for an open chart."""
        counts = self._open.setdefault(chart, Counter())
        question = _mark(QUESTION.get())
        if question and (question in counts or len(counts) < QUESTIONS_MAX):
            counts[question] += 1

    def require_hand(self, chart: _K) -> None:
        """Somebody asks for a chart that is not open. Raises Refused `gateway.ended` where that is a machine."""
        question = _mark(QUESTION.get())
        if question and question in self._ended.get(chart, ()):
            raise Refused("gateway.ended")
        self._ended.pop(chart, None)

    def ended(self, chart: _K) -> None:
        """A chart's time is over."""
        polled = [
            question for question, times in self._open.pop(chart, Counter()).items() if times >= POLLED_MIN
        ]
        if polled:
            self._ended[chart] = frozenset(polled)
        while len(self._ended) > ENDED_MAX:
            self._ended.popitem(last=False)

    def forget(self, chart: _K) -> None:
        """A chart was closed for another reason."""
        self._open.pop(chart, None)


def _mark(question: str) -> bytes:
    """By which a question is known again. What somebody searched a chart for is not kept longer than the chart."""
    return (
        blake2b(question.encode("utf-8", "surrogatepass"), digest_size=MARK_BYTES).digest()
        if question
        else b""
    )
