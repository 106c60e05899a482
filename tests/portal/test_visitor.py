"""Tests of the helper that drives the browser in the portal tests."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, Final

import pytest
from playwright.async_api import Route

from scripts.tooling.distribution.portal_build import BUILT
from tests.portal.visitor import PASSPHRASE, Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

ROUNDS: Final = 40
FIRST_VIEW_SCRIPTS_MAX: Final = 10
LOGIN_SCRIPTS_MAX: Final = 25
CONDITIONAL_FAULTS: Final = {
    "color-contrast": ("<p>Pale text</p>", "p { color: #ddd; background: #fff; }"),
    "button-name": ("<button><span>Save</span></button>", "span { display: none; }"),
}
"""For each of axe's rules, markup that obeys it, and a style that makes the markup break it."""
BUSY_PAGE: Final = """() => {
  addEventListener("keydown", () => { window.answer = fetch("/?key").then((response) => response.text()); });
  const frame = () => {
    for (const start = performance.now(); performance.now() - start < 15; );
    requestAnimationFrame(frame);
  };
  frame();
}"""


async def test_a_route_intercepts_the_next_request_of_a_busy_page(one_node: Any, visitor: Visitor) -> None:
    """A busy Chromium page can handle a key press before it applies a route that `Page.route` has added."""
    page = visitor.page
    await visitor.go(one_node)
    await page.evaluate(BUSY_PAGE)
    for _ in range(ROUNDS):
        await visitor.intercept("**/?key", lambda route: route.fulfill(body="intercepted"))
        await page.keyboard.press("a")
        assert await page.evaluate("() => window.answer") == "intercepted"
        await page.unroute("**/?key")


async def test_a_browser_that_saves_data_loads_only_the_pages_that_it_opens(
    one_node: Any, visitor: Visitor
) -> None:
    is_loaded = "() => Boolean(customElements.get('cs-erase'))"
    scripts: set[str] = set()
    visitor.page.on("request", lambda request: request.url.endswith(".js") and scripts.add(request.url))
    await visitor.go(one_node)
    await visitor.page.locator(".ways-in").wait_for()
    assert len(scripts) <= FIRST_VIEW_SCRIPTS_MAX
    await visitor.open_file(one_node.patient.wallet)
    await visitor.loaded()
    assert len(scripts) <= LOGIN_SCRIPTS_MAX
    await visitor.turn_to("wallet")
    assert not await visitor.page.evaluate(is_loaded)
    await visitor.turn_to("erase")
    assert await visitor.page.evaluate(is_loaded)


async def test_the_real_key_stretching_locks_and_unlocks_a_wallet(
    one_node: Any, visitor: Visitor, tmp_path: Path
) -> None:
    """The contexts of `new_context` replace Argon2id, so this test opens a plain one."""
    context = await visitor.page.context.browser.new_context(locale="en-GB")
    patient = Visitor(await context.new_page(), tmp_path)
    page = patient.page
    await patient.log_in(one_node, one_node.patient.wallet)
    await page.get_by_role("button", name="Lock", exact=True).click()
    await page.get_by_label("Passphrase").fill(PASSPHRASE.upper())
    await page.keyboard.press("Enter")
    await page.get_by_text("This is not the passphrase").wait_for()
    await page.get_by_label("Passphrase").fill(PASSPHRASE)
    await page.keyboard.press("Enter")
    await patient.loaded()
    assert patient.complaints == []


async def test_the_previous_page_is_removed_while_the_next_one_loads(one_node: Any, visitor: Visitor) -> None:
    """The browser does not save data here, and the page's prefetch is still in progress."""
    page, released = visitor.page, asyncio.Event()
    script = next(path for path in BUILT.glob("parts/*.js") if b'define("cs-erase"' in path.read_bytes())

    async def delay(route: Route) -> None:
        await released.wait()
        await route.continue_()

    await page.route(f"**/{script.name}", delay)
    await one_node.wait_level()
    await page.goto(one_node.clients[0].urls[0].removesuffix("/rpc"))
    await visitor.open_file(one_node.patient.wallet)
    await visitor.loaded()
    await page.evaluate("() => { location.hash = '#/erase'; }")
    await page.locator(".page:not([data-shown])").wait_for(state="attached")
    assert await page.locator(".page > *").count() == 0
    released.set()
    await page.locator(".page > cs-erase").wait_for()


@pytest.mark.parametrize("media", ["max-width: 30rem", "prefers-color-scheme: dark"])
async def test_look_finds_faults_that_only_a_phone_or_the_dark_scheme_shows(
    visitor: Visitor, media: str
) -> None:
    for rule, (markup, style) in CONDITIONAL_FAULTS.items():
        await visitor.page.set_content(
            f'<!doctype html><html lang="en"><title>Faults</title><style>@media ({media}) {{ {style} }}</style>'
            f"<main><h1>Faults</h1>{markup}</main>"
        )
        with pytest.raises(AssertionError, match=f"(?s)dark, 390 pixels wide.*{rule}"):
            await visitor.look("faults")


async def test_a_text_style_that_passed_is_measured_again_on_another_background(visitor: Visitor) -> None:
    page = '<!doctype html><html lang="en"><title>Faults</title><main style="{}"><h1>Faults</h1></main>'
    await visitor.page.set_content(page.format("background: #fff"))
    assert await visitor.violations() == []
    for style in ("background: #222", "background: #222", "background: #fff; opacity: 0.2"):
        await visitor.page.set_content(page.format(style))
        (violation,) = await visitor.violations()
        assert violation.startswith("color-contrast")


async def test_axe_reports_the_faulty_elements_among_those_that_pass(visitor: Visitor) -> None:
    await visitor.page.set_content(
        '<!doctype html><html lang="en"><title>Faults</title><style>button { margin: 30px; }</style>'
        '<main><h1>Faults</h1><button>Save</button><button id="faulty"></button>'
        '<p aria-live="polite">Saved</p><p id="faulty-value" aria-live="loud">Saved</p>'
        '<h4 id="faulty-level">Details</h4></main><p id="faulty-place">Outside</p>'
    )
    violations = dict(violation.split(": ", 1) for violation in await visitor.violations())
    assert set(violations) == {"aria-valid-attr-value", "button-name", "heading-order", "region"}
    assert all('id="faulty' in elements for elements in violations.values())
