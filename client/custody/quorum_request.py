"""Asking several nodes the same, and going on as soon as enough of them have answered.

One that is frozen or cut off answers after half a minute, if at all: whoever has what they need does not wait for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Hashable
from types import TracebackType
from typing import Any, Generic, TypeVar

from consilium.ledger.errors import Refused

_Whom = TypeVar("_Whom", bound=Hashable)
_T = TypeVar("_T")


class Gathering(Generic[_Whom, _T]):
    """Questions that run at a time: an async context manager, which ends those that nobody waits for any more."""

    def __init__(self) -> None:
        self._asked: dict[asyncio.Task[_T], _Whom] = {}

    def ask(self, whom: _Whom, question: Coroutine[Any, Any, _T]) -> None:
        """Ask somebody."""
        self._asked[asyncio.create_task(question)] = whom

    @property
    def waiting(self) -> tuple[_Whom, ...]:
        """Who has not answered, or was not heard yet."""
        return tuple(self._asked.values())

    async def next(self, within_s: float | None = None) -> tuple[_Whom, _T | Refused] | None:
        """Who answers next, and what; a refusal is an answer. None where nobody does within the time, or nobody is
        asked."""
        if not self._asked:
            return None
        done, _ = await asyncio.wait(self._asked, timeout=within_s, return_when=asyncio.FIRST_COMPLETED)
        for task in self._asked:  # in the order in which they were asked
            if task in done:
                whom = self._asked.pop(task)
                try:
                    return whom, task.result()
                except Refused as refusal:
                    return whom, refusal
        return None

    async def __aenter__(self) -> Gathering[_Whom, _T]:
        return self

    async def __aexit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        for task in self._asked:
            task.cancel()
        await asyncio.gather(*self._asked, return_exceptions=True)
