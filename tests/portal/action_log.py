"""Record what a person does on a page. The browser reports the events, so a test cannot forget to count one."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, Literal, NamedTuple

from playwright.async_api import Page

RECORD_ACTIONS: Final = """() => {
  const actions = (window.recordedActions = []);
  const listen = (type, listener) => addEventListener(type, listener, { capture: true });
  const isTextField = (element) => element.matches("textarea, input:not([type=checkbox], [type=radio], [type=file])");
  let editedField = null;
  const add = (kind, value, field = null) => {
    actions.push([kind, value]);
    editedField = field;
  };
  // A key that submits a form also causes a click, whose `detail` is 0.
  listen("click", ({ target, detail }) => detail && add("click", target.textContent.trim() || target.value));
  listen("keydown", ({ key }) => key.length > 1 && add("key", key));
  listen("input", ({ target }) => {
    if (target.matches("select, [type=file]")) add("choice", target.value);
    else if (target === editedField) actions.at(-1)[1] = target.value;
    else if (isTextField(target)) add(target.type === "password" ? "passphrase" : "text", target.value, target);
  });
}"""


class Action(NamedTuple):
    """A click, a key such as Enter, a choice from a list, or the whole content of a field."""

    kind: Literal["click", "key", "choice", "text", "passphrase"]
    value: str


async def start_recording(page: Page) -> None:
    """Start the page's log. A reload deletes the log, and `actions_on` then fails."""
    await page.evaluate(RECORD_ACTIONS)


async def actions_on(page: Page) -> list[Action]:
    """Return all actions since the recording started."""
    return [Action(*action) for action in await page.evaluate("() => recordedActions")]


@asynccontextmanager
async def at_most(limit: int, page: Page) -> AsyncIterator[None]:
    """Assert that the block takes at most `limit` actions."""
    earlier_count = len(await actions_on(page))
    yield
    actions = (await actions_on(page))[earlier_count:]
    assert 0 < len(actions) <= limit, actions
