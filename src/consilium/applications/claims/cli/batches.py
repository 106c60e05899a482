"""Batch processing for the claims commands. Each item succeeds or fails independently of the others."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import Final, NamedTuple, TypeVar

from consilium.appkit import Answer, ExitStatus
from consilium.applications.claims.cli.tables import Json, table
from consilium.applications.claims.formats.input_items import InputItems, Part
from consilium.ledger.api import Refused

AT_ONCE: Final = 64
"""The maximum number of concurrent items. Operations that are close in time share one transaction."""

_T = TypeVar("_T")


class ItemOutcome(NamedTuple):
    """The result of one item in a batch. `called` is its display name, and `said` is a summary."""

    called: str
    said: str
    value: Json
    line: int | None = None
    refusal: Refused | None = None
    file: str = ""


async def each(
    things: Sequence[_T],
    act: Callable[[_T], Awaitable[ItemOutcome]],
    called: Callable[[_T], str],
    about: Callable[[_T], Hashable],
) -> list[ItemOutcome]:
    """Run `act` on each item concurrently, and return the outcomes in input order.

    Items with the same `about` key run in sequence. After an RPC failure, the remaining items are not attempted.
    Resubmitting the whole batch is safe because it is idempotent.
    """
    room = asyncio.Semaphore(AT_ONCE)
    groups: defaultdict[Hashable, list[int]] = defaultdict(list)
    for place, one in enumerate(things):
        groups[about(one)].append(place)
    found: dict[int, ItemOutcome] = {}
    silence: list[Refused] = []

    async def one_after_the_other(places: Sequence[int]) -> None:
        for place in places:
            async with room:
                try:
                    if silence:
                        raise silence[0]
                    found[place] = await act(things[place])
                except Refused as refusal:
                    if refusal.code.startswith("rpc."):
                        silence.append(refusal)
                    found[place] = ItemOutcome(called(things[place]), "", {}, refusal=refusal)

    await asyncio.gather(*map(one_after_the_other, groups.values()))
    return [found[place] for place in range(len(things))]


async def each_part(
    parts: InputItems[_T], act: Callable[[_T], Awaitable[ItemOutcome]], about: Callable[[_T], Hashable]
) -> list[ItemOutcome]:
    """Run `act` on each resource in a file, as `each` does, and add the line number to each error."""

    async def one(part: Part[_T]) -> ItemOutcome:
        if isinstance(part.said, Refused):
            raise part.said
        return await act(part.said)

    def subject(part: Part[_T]) -> Hashable:
        return part.place if isinstance(part.said, Refused) else about(part.said)

    done = await each(parts.all, one, lambda part: part.called, subject)
    return [
        outcome._replace(
            called=outcome.called or part.called,
            file=parts.name,
            line=None if outcome.refusal is None else parts.line(part),
        )
        for part, outcome in zip(parts.all, done, strict=True)
    ]


def answer(done: Sequence[ItemOutcome], what: str) -> Answer:
    """Format the outcomes as a table, with exit status 1 if any item failed.

    A single outcome is shown as one sentence, or raised as Refused if it failed.
    """
    if len(done) == 1 and done[0].refusal is None:
        return Answer([done[0].value], done[0].said)
    if len(done) == 1 and done[0].refusal is not None:
        refusal = done[0].refusal
        raise Refused(refusal.code, _why(refusal, done[0]), refusal.entry)
    refused = sum(one.refusal is not None for one in done)
    rows = [(one.called, _said(one)) for one in done]
    title = f"{len(done)} {what}" + (f", {refused} refused" if refused else "")
    status = ExitStatus.REFUSED if refused else ExitStatus.OK
    return Answer([_value(one) for one in done], table(title, ("which", "result"), rows), status)


def _value(outcome: ItemOutcome) -> Json:
    refusal = outcome.refusal
    if refusal is None:
        return outcome.value
    told = {"code": refusal.code, "detail": refusal.detail, "remedy": refusal.entry.remedy}
    return {"called": outcome.called, "file": outcome.file, "line": outcome.line, "error": told}


def _said(outcome: ItemOutcome) -> str:
    refusal = outcome.refusal
    if refusal is not None:
        return f"{refusal.code}: {_why(refusal, outcome)}"
    return outcome.said.removeprefix(f"{outcome.called}: ")  # the first column already shows it


def _why(refusal: Refused, outcome: ItemOutcome) -> str:
    """Return the error's text, prefixed with the file and the line number if they are known."""
    place = ", ".join(filter(None, (outcome.file, "" if outcome.line is None else f"line {outcome.line}")))
    return f"{place}: {refusal.words}" if place else refusal.words
