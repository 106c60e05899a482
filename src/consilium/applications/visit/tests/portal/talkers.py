"""Two people at browsers that can talk (`alone.py`), with the portal or without it. `loopback.js` drops every way to
another address than 127.0.0.1 and ::1, where a browser would find one."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator, Callable
from functools import cache
from pathlib import Path
from typing import Any, Final

import pytest
from playwright.async_api import BrowserContext, Page, Route

from consilium.applications.visit.tests.portal.alone import Alone, alone
from scripts.tooling.distribution.portal_build import ROOT, WEB, node
from tests.portal.visitor import PATIENCE_MS, POLL_MS, Visitor, new_context

HERE: Final = Path(__file__).parent
LOOPBACK: Final = HERE / "loopback.js"
HEAR_S: Final = 2.0
ALLOWED: Final = ("camera", "microphone")
"""A browser offers all its addresses only to a page that has these, and its headless shell asks nobody."""
ORIGIN: Final = "http://localhost"
"""Nobody listens there: the test answers every request itself."""
PLACES: Final = {"web": WEB, "visit": ROOT / "src/consilium/applications" / "visit" / "portal", "tests": HERE}
PAGE: Final = """<!doctype html><title>A talk</title><script type="importmap">{"imports": {"consilium-web/": "/web/",
"libsodium-wrappers-sumo": "/web/node_modules/libsodium-wrappers-sumo/dist/modules-sumo-esm/libsodium-wrappers.mjs",
"libsodium-sumo": "/web/node_modules/libsodium-sumo/dist/modules-sumo-esm/libsodium-sumo.mjs"}}</script>
<body><video autoplay playsinline></video><script type="module" src="/tests/talking.js"></script>"""


@pytest.fixture
async def talkers(browser_program: str, tmp_path: Path) -> AsyncIterator[Alone]:
    """Where they sit."""
    async with alone(browser_program, tmp_path) as found:
        yield found


class Room:
    """What a node keeps for two sides. `carried` may change what is said to the other, as a server between could."""

    def __init__(self, carried: Callable[[int, str], list[str]] = lambda side, text: [text]) -> None:
        self._texts: tuple[list[str], list[str]] = ([], [])
        self._said = asyncio.Condition()
        self._carried = carried

    async def say(self, side: int, text: str) -> None:
        """`side` says something to the other."""
        async with self._said:
            self._texts[1 - side].extend(self._carried(side, text))
            self._said.notify_all()

    async def hear(self, side: int, after: int) -> list[str]:
        """What `side` was told after so many texts; nothing after a while."""
        texts = self._texts[side]
        async with self._said:
            try:
                await asyncio.wait_for(self._said.wait_for(lambda: len(texts) > after), HEAR_S)
            except TimeoutError:
                return []
        return texts[after:]


async def visitor_at(there: Alone, folder: Path, **how: Any) -> Visitor:
    """Somebody at the portal, in a browser of their own."""
    options = {"viewport": {"width": 1200, "height": 900}, **how}
    context = await new_context(there.browser, permissions=ALLOWED, **options)
    await context.add_init_script(path=LOOPBACK)
    return Visitor(await context.new_page(), folder)


async def side_of(there: Alone, room: Room, side: int) -> tuple[BrowserContext, Page]:
    """Somebody in a browser of their own, in this room."""
    context = await there.browser.new_context(permissions=ALLOWED)
    await context.add_init_script(path=LOOPBACK)
    await context.expose_function("sayInRoom", room.say)
    await context.expose_function("hearInRoom", room.hear)
    await context.route("**/*", _serve)
    page = await context.new_page()
    page.set_default_timeout(PATIENCE_MS)
    await enter(page, side)
    return context, page


async def enter(page: Page, side: int) -> None:
    """Open the page, or open it anew."""
    await page.goto(ORIGIN)
    await page.locator("body[data-state=loaded]").wait_for()
    await page.evaluate("side => window.enter(side)", side)


async def sees(page: Page) -> None:
    """Until pictures of the other side arrive there."""
    await page.wait_for_function(
        "() => document.querySelector('video[autoplay]')?.getVideoPlaybackQuality().totalVideoFrames > 3",
        polling=POLL_MS,
    )


@cache
def _without_types(path: Path) -> bytes:
    """Return a TypeScript file as JavaScript, because this page loads the client's modules without a bundler."""
    program = (
        "process.stdout.write(require('module').stripTypeScriptTypes(require('fs').readFileSync(0, 'utf8')))"
    )
    return subprocess.run(
        [node(), "-e", program], input=path.read_bytes(), capture_output=True, check=True
    ).stdout


async def _serve(route: Route) -> None:
    folder, _, name = route.request.url.removeprefix(f"{ORIGIN}/").partition("/")
    if not folder:
        await route.fulfill(body=PAGE, content_type="text/html")
    elif folder in PLACES and name.endswith(".ts"):
        script = await asyncio.to_thread(_without_types, PLACES[folder] / name)
        await route.fulfill(body=script, content_type="text/javascript")
    elif folder in PLACES:
        await route.fulfill(path=PLACES[folder] / name, content_type="text/javascript")
    else:
        await route.abort()
