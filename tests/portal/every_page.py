"""Check every page that a role has for accessibility, keyboard use and layout."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from playwright.async_api import expect

from scripts.tooling.distribution.portal_build import APPLICATIONS, WEB
from tests.portal.visitor import LAPTOP, NARROWEST, PATIENCE_MS, PHONE, POLL_MS, Visitor

DESKTOP: Final = 1440


class View(NamedTuple):
    width: int
    language: str
    scheme: Literal["light", "dark"]


TWO_VIEWS: Final = (View(DESKTOP, "en", "dark"), View(PHONE, "de", "light"))
"""Each width, language and theme once. `Visitor.look` has the other theme at each width."""
ALL_VIEWS: Final = tuple(
    View(width, language, scheme)
    for width in (DESKTOP, PHONE)
    for language in ("en", "de")
    for scheme in ("light", "dark")
)
COLOUR_RULES: Final = ("color-contrast", "link-in-text-block")
"""A theme changes only colours, so only these of axe's rules can depend on it."""
TAB_STOPS: Final = 4
NOT_IN_DEMO: Final = {"abroad", "letters"}
"""These pages need a second network or a withheld letter. The tests of those features check them."""
DECLARATION: Final = re.compile(r'\bname: "([\w-]+)",.*\belement: ')
LIST_PAGES: Final = (
    """() => document.querySelector("cs-portal").pages.map((page) => [page.name, Boolean(page.isHidden)])"""
)
FIND_FAULTS: Final = """() => {
  const all = (selector) => [...document.querySelectorAll(selector)].filter((element) => element.checkVisibility());
  const controls = "a[href], button, input, select, textarea, summary";
  const faults = {
    "is not in the tab order": all(controls).filter((control) => control.tabIndex < 0 && control.role !== "tab"),
    "works only with a mouse": all("main *").filter((element) =>
      getComputedStyle(element).cursor === "pointer" && !element.closest(`${controls}, label, [tabindex="0"]`)),
    "does not fit": all(".tabs, .tab-bar").filter((bar) => bar.scrollWidth > bar.clientWidth),
    "has an unfilled placeholder": all("main :is(p, a, h2)").filter((element) =>
      /\\{[a-z]+\\}/.test(element.textContent)),
    "is not translated": all("h1, h2, nav :is(a, p), button, label, th").filter((element) =>
      /^[a-z][\\w-]+\\.[a-z][\\w.-]+$/i.test(element.textContent.trim()) && !element.closest("tbody")),
  };
  return Object.entries(faults).flatMap(([fault, elements]) =>
    elements.map((element) => `${element.outerHTML.slice(0, 200)} ${fault}`));
}"""
SHOW_LANGUAGE: Final = """async ([language, pollMs]) => {
  const select = document.querySelector(".end select");
  if (select.value !== language) {
    select.value = language;
    select.dispatchEvent(new Event("change"));
  }
  await new Promise((resolve) => setTimeout(resolve));
  while (document.querySelector(".busy")) await new Promise((resolve) => setTimeout(resolve, pollMs));
  document.querySelector("h1").focus();
}"""
WATCH_FOCUS: Final = """() => {
  window.focusWasInView = [];
  window.onkeyup = () => {
    const { top, bottom } = document.activeElement.getBoundingClientRect();
    const bar = document.querySelector(".tab-bar");
    const canCover = bar?.checkVisibility() && !bar.contains(document.activeElement);
    focusWasInView.push(bottom > 0 && top < (canCover ? bar.getBoundingClientRect().top : innerHeight));
  };
}"""
MEASURE_LAYOUT: Final = """() => [
  document.querySelector(".top").offsetHeight, document.querySelector("#navigation").offsetWidth,
  ...["main", "#navigation a"].map((selector) => getComputedStyle(document.querySelector(selector)).fontSize),
].join()"""


def declared_pages() -> set[str]:
    """Return the names of the pages that the sources of the portal and of its applications list."""
    folders = [WEB / "portal", *APPLICATIONS.glob("*/portal")]
    sources = [path.read_text("utf-8") for folder in folders for path in folder.rglob("*.[jt]s")]
    return {name for source in sources for name in DECLARATION.findall(source)}


@dataclass
class PageSurvey:
    """Visits each page once for patients and once for staff, and collects the faults of all of them."""

    views: Sequence[View]
    visited: set[tuple[bool, str]] = field(default_factory=set)
    faults: list[str] = field(default_factory=list)
    staff_layouts: set[str] = field(default_factory=set)

    async def visit(
        self, visitor: Visitor, *, is_staff: bool, paths: Mapping[str, str] | None = None
    ) -> None:
        """Check the open page and all that are new. It opens the hidden pages of staff only if it has their `paths`."""
        first_page = await visitor.page.locator(".page").get_attribute("data-shown") or ""
        views = list(self.views)
        await self._check(visitor, first_page, is_staff, views)
        for name, is_hidden in await visitor.page.evaluate(LIST_PAGES):
            is_unreachable = is_staff and is_hidden and (not paths or name in NOT_IN_DEMO)
            if (is_staff, name) in self.visited or is_unreachable:
                continue
            views.reverse()  # The next page opens in the last view, which saves drawing it once more.
            await visitor.page.set_viewport_size({"width": views[0].width, "height": 900})
            await visitor.turn_to((paths or {}).get(name, name))
            await self._check(visitor, name, is_staff, views)
        await _show_language(visitor, "en")
        await visitor.page.set_viewport_size({"width": LAPTOP, "height": 900})

    def verify(self) -> None:
        """Fail with a list of all faults, of the pages that were left out, and of staff layouts that differ."""
        unvisited = declared_pages() - {name for _, name in self.visited}
        faults = [
            *self.faults,
            *(f"{name}: NOT_IN_DEMO is wrong about this page" for name in unvisited ^ NOT_IN_DEMO),
        ]
        if len(self.staff_layouts) != 1:
            faults.append(f"the layouts of the staff pages differ: {self.staff_layouts}")
        assert not faults, "\n".join(faults)

    async def _check(self, visitor: Visitor, name: str, is_staff: bool, views: Sequence[View]) -> None:
        self.visited.add((is_staff, name))
        page = visitor.page
        checked_layouts = set()
        for width, language, scheme in views:
            label = f"{'staff' if is_staff else 'patient'}-{name}-{width}-{scheme}-{language}"
            await page.set_viewport_size({"width": width, "height": 900})
            await page.emulate_media(color_scheme=scheme)
            await _show_language(visitor, language)
            await visitor.take_picture(label)
            if (width, language) in checked_layouts:
                faults = await visitor.violations(COLOUR_RULES)
            else:
                checked_layouts.add((width, language))
                faults = await self._layout_faults(visitor, width, is_staff)
            self.faults += [f"{label}: {fault}" for fault in faults]

    async def _layout_faults(self, visitor: Visitor, width: int, is_staff: bool) -> list[str]:
        page = visitor.page
        faults = [*await visitor.violations(), *await page.evaluate(FIND_FAULTS)]
        await page.evaluate(WATCH_FOCUS)
        for _ in range(TAB_STOPS):
            await page.keyboard.press("Tab")
        focus_was_in_view = await page.evaluate("() => focusWasInView")
        if not focus_was_in_view or not all(focus_was_in_view):
            faults.append("the focus is out of view")
        if width == PHONE:
            await page.set_viewport_size({"width": NARROWEST, "height": 900})
            if not await visitor.fits_window():
                faults.append(f"the page is wider than {NARROWEST} pixels")
        elif is_staff and not await page.locator("cs-workspace").count():  # A chart has its own navigation.
            self.staff_layouts.add(await page.evaluate(MEASURE_LAYOUT))
        return faults


async def _show_language(visitor: Visitor, language: str) -> None:
    """Choose a language, wait until the page has loaded, and focus its heading. One script is cheaper than locators."""
    async with asyncio.timeout(PATIENCE_MS / 1000):
        await visitor.page.evaluate(SHOW_LANGUAGE, [language, POLL_MS])


async def check_phone_menu(visitor: Visitor, entry: str, page_name: str) -> None:
    """Open a page from the phone's menu with the keyboard alone, and check where the focus goes."""
    page = visitor.page
    await page.set_viewport_size({"width": PHONE, "height": 900})
    button, drawer = page.get_by_role("button", name="Menu"), page.locator("wa-drawer")
    await button.press("Enter")
    await drawer.get_by_role("dialog").wait_for()
    assert await visitor.violations() == []
    await page.keyboard.press("Escape")
    await expect(drawer).to_have_count(0)
    await expect(button).to_be_focused()
    await button.press("Enter")
    await drawer.get_by_role("link", name=entry, exact=True).press("Enter")
    await page.locator(f".page[data-shown='{page_name}']").wait_for(state="attached")
    await expect(drawer).to_have_count(0)
    await expect(page.locator("h1")).to_be_focused()
    await page.set_viewport_size({"width": LAPTOP, "height": 900})
