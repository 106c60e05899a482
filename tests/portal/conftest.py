"""The portal, built from this checkout, in a real browser.

A browser is Debian's `chromium-headless-shell` or `chromium`, or what CONSILIUM_BROWSER names. Without one these tests
are skipped.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from scripts.tooling.distribution import portal_build
from tests.portal import mounted
from tests.portal.browsers import Browsers
from tests.portal.visitor import PICTURES, Visitor, new_context

NAMES = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The first is Chromium without its windows and menus, which cost much and are not looked at."""
V8_FLAGS = (
    "--no-turbofan",
    "--invocation-count-for-maglev=5000",
    "--no-flush-bytecode",
    "--no-memory-reducer",
    "--single-threaded-gc",
    "--min-semi-space-size=32",
    "--initial-old-space-size=256",
)
"""A page lives for seconds, so V8's optimising compilers and frequent garbage collections cost more than they save."""
NO_PIXELS = () if os.environ.get(PICTURES) else ("--force-gpu-mem-available-mb=1",)
"""With so little memory for tiles, Chromium lays out a page but draws few pixels. Screenshots need all of them."""
QUIET = (
    *NO_PIXELS,
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--in-process-gpu",
    "--enable-features=NetworkServiceInProcess2",
    f"--js-flags={' '.join(V8_FLAGS)}",
)
"""A browser under test talks only to the page's node, and uses little CPU time."""


@pytest.fixture(scope="session")
def browser_program() -> str:
    """The browser's program."""
    named = os.environ.get("CONSILIUM_BROWSER")
    found = named or next(filter(None, map(shutil.which, NAMES)), None)
    if found is None:
        pytest.skip(
            "no browser is here: apt-get install chromium-headless-shell, or name one in CONSILIUM_BROWSER"
        )
    return found


@pytest.fixture(scope="session")
def portal_is_built() -> None:
    """The pages that the cluster's nodes serve are those of this checkout. Scripts that do not build are a failure."""
    try:
        portal_build.install()
    except portal_build.CannotBuild as error:
        pytest.skip(f"the portal cannot be built: {error}")
    portal_build.build_if_outdated()


@pytest_asyncio.fixture(loop_scope="session")
async def visitor(
    browsers: Browsers, browser_program: str, portal_is_built: None, tmp_path: Path
) -> AsyncIterator[Visitor]:
    """Somebody at a browser that nobody has used before. Ends with what the page complained of."""
    async with browsers.for_one_test(browser_program, *QUIET) as browser:
        context = await new_context(browser, viewport={"width": 1200, "height": 900})
        came = Visitor(await context.new_page(), tmp_path)
        yield came
        assert came.complaints == []


@pytest.fixture(scope="session")
def chart_bundle(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder with the chart's components, built without the shell."""
    try:
        portal_build.install()
    except portal_build.CannotBuild as error:
        pytest.skip(f"the portal cannot be built: {error}")
    folder = tmp_path_factory.mktemp("chart")
    mounted.build_bundle(folder)
    return folder


@pytest_asyncio.fixture(loop_scope="session")
async def chart(
    browsers: Browsers, browser_program: str, chart_bundle: Path, tmp_path: Path
) -> AsyncIterator[mounted.MountedChart]:
    """A page on which a test mounts a chart. The test fails if the page logs an error."""
    async with browsers.for_one_test(browser_program, *QUIET) as browser:
        opened = await mounted.open_page(browser, chart_bundle, tmp_path)
        yield opened
        assert opened.complaints == []
