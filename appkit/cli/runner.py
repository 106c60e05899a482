"""Running a command's coroutine to its end."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

_T = TypeVar("_T")


def complete(work: Coroutine[Any, Any, _T]) -> _T:
    """As `asyncio.run`, whatever the size of the result.

    Up to Python 3.12, that one writes out what its main task returns, and throws the text away: for a long list it
    takes as much time and memory as the command itself. So this main task returns nothing.
    """
    found: list[_T] = []

    async def main() -> None:
        found.append(await work)

    asyncio.run(main())
    return found[0]
