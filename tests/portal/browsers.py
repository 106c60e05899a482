"""Browsers that tests of one worker share: one for each set of flags. Each test has contexts of its own, which end with
it, so that nothing of one test is there for the next. `conftest.py` hands them out as `browsers`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from playwright.async_api import Browser, Error as PlaywrightError, Playwright

from tests.portal.visitor import PATIENCE_MS


class Browsers:
    """See the module. All of it runs in one event loop, the tests too."""

    def __init__(self, playwright: Playwright) -> None:
        self._playwright = playwright
        self._running: dict[tuple[str, ...], Browser] = {}

    @asynccontextmanager
    async def for_one_test(self, program: str | Path, *flags: str) -> AsyncIterator[Browser]:
        """A browser that has no context yet, and that nobody else uses. What is left of the test ends with it."""
        browser = await self._started(str(program), flags)
        before = asyncio.all_tasks()
        try:
            yield browser
        finally:
            left = asyncio.all_tasks() - before - {asyncio.current_task()}
            for task in left:
                task.cancel()
            await asyncio.gather(*left, return_exceptions=True)
            try:
                for context in browser.contexts:
                    await context.close()
            except PlaywrightError:  # it died, or does not obey: the next test has another
                await browser.close()

    async def _started(self, program: str, flags: tuple[str, ...]) -> Browser:
        browser = self._running.get((program, *flags))
        if browser is None or not browser.is_connected():
            browser = await self._playwright.chromium.launch(
                executable_path=program, args=flags, timeout=PATIENCE_MS
            )
            self._running[program, *flags] = browser
        return browser

    async def end(self) -> None:
        """All of them."""
        for browser in self._running.values():
            await browser.close()
