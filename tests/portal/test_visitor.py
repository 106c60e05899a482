"""Tests of the helper that drives the browser in the portal tests."""

from __future__ import annotations

from typing import Any, Final

import pytest

from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

ROUNDS: Final = 40
BUSY_PAGE: Final = """() => {
  addEventListener("keydown", () => { window.answer = fetch("/?key").then((response) => response.text()); });
  const frame = () => {
    for (const start = performance.now(); performance.now() - start < 15; );
    requestAnimationFrame(frame);
  };
  frame();
}"""


async def test_a_route_intercepts_the_next_request_of_a_busy_page(
    consilium_cluster: Any, visitor: Visitor
) -> None:
    """A busy Chromium page can handle a key press before it applies a route that `Page.route` has added."""
    page = visitor.page
    await visitor.go(consilium_cluster)
    await page.evaluate(BUSY_PAGE)
    for _ in range(ROUNDS):
        await visitor.intercept("**/?key", lambda route: route.fulfill(body="intercepted"))
        await page.keyboard.press("a")
        assert await page.evaluate("() => window.answer") == "intercepted"
        await page.unroute("**/?key")


async def test_a_browser_that_saves_data_loads_only_the_pages_that_it_opens(
    consilium_cluster: Any, visitor: Visitor
) -> None:
    is_loaded = "() => Boolean(customElements.get('cs-erase'))"
    await visitor.log_in(consilium_cluster, consilium_cluster.patient.wallet, "wallet")
    assert not await visitor.page.evaluate(is_loaded)
    await visitor.turn_to("erase")
    assert await visitor.page.evaluate(is_loaded)
