"""Batch processing for the claims commands. Each item succeeds or fails independently of the others."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import Final, NamedTuple

from consilium.appkit import Answer, ExitStatus
from consilium.applications.claims.cli.tables import Json, table
from consilium.applications.claims.formats.input_items import InputItems, Part
from consilium.client import is_outage
from consilium.ledger.api import Refused

CONCURRENT_ITEMS_MAX: Final = 64
"""The maximum number of concurrent items. Operations that are close in time share one transaction."""


class ItemOutcome(NamedTuple):
    """The result of one item in a batch. `called` is its display name, and `said` is a summary."""

    called: str
    said: str
    value: Json
    line: int | None = None
    refusal: Refused | None = None
    file: str = ""


async def run_each[T](
    items: Sequence[T],
    process: Callable[[T], Awaitable[ItemOutcome]],
    label_of: Callable[[T], str],
    group_key: Callable[[T], Hashable],
) -> list[ItemOutcome]:
    """Run `process` on each item concurrently, and return the outcomes in input order.

    Items with the same `group_key` run in sequence. After an RPC outage, the remaining items are not attempted.
    Resubmitting the whole batch is safe because it is idempotent.
    """
    semaphore = asyncio.Semaphore(CONCURRENT_ITEMS_MAX)
    indexes_by_key: defaultdict[Hashable, list[int]] = defaultdict(list)
    for index, item in enumerate(items):
        indexes_by_key[group_key(item)].append(index)
    outcomes_by_index: dict[int, ItemOutcome] = {}
    outages: list[Refused] = []

    async def run_in_sequence(indexes: Sequence[int]) -> None:
        for index in indexes:
            async with semaphore:
                try:
                    if outages:
                        raise outages[0]
                    outcomes_by_index[index] = await process(items[index])
                except Refused as refusal:
                    if is_outage(refusal):
                        outages.append(refusal)
                    outcomes_by_index[index] = ItemOutcome(label_of(items[index]), "", {}, refusal=refusal)

    await asyncio.gather(*map(run_in_sequence, indexes_by_key.values()))
    return [outcomes_by_index[index] for index in range(len(items))]


async def run_each_resource[T](
    parts: InputItems[T],
    process: Callable[[T], Awaitable[ItemOutcome]],
    group_key: Callable[[T], Hashable],
) -> list[ItemOutcome]:
    """Run `process` on each resource in a file, as `run_each` does, and add the line number to each error."""

    async def process_part(part: Part[T]) -> ItemOutcome:
        if isinstance(part.parsed, Refused):
            raise part.parsed
        return await process(part.parsed)

    def part_key(part: Part[T]) -> Hashable:
        return part.json_path if isinstance(part.parsed, Refused) else group_key(part.parsed)

    outcomes = await run_each(parts.all, process_part, lambda part: part.label, part_key)
    return [
        outcome._replace(
            called=outcome.called or part.label,
            file=parts.name,
            line=None if outcome.refusal is None else parts.line(part),
        )
        for part, outcome in zip(parts.all, outcomes, strict=True)
    ]


def answer(outcomes: Sequence[ItemOutcome], plural_noun: str) -> Answer:
    """Format the outcomes as a table, with exit status 1 if any item failed.

    A single outcome is shown as one sentence, or raised as Refused if it failed.
    """
    if len(outcomes) == 1 and outcomes[0].refusal is None:
        return Answer([outcomes[0].value], outcomes[0].said)
    if len(outcomes) == 1 and outcomes[0].refusal is not None:
        refusal = outcomes[0].refusal
        raise Refused(refusal.code, _error_text(refusal, outcomes[0]), refusal.entry)
    refused_count = sum(outcome.refusal is not None for outcome in outcomes)
    rows = [(outcome.called, _outcome_text(outcome)) for outcome in outcomes]
    title = f"{len(outcomes)} {plural_noun}" + (f", {refused_count} refused" if refused_count else "")
    status = ExitStatus.REFUSED if refused_count else ExitStatus.OK
    return Answer(
        [_outcome_json(outcome) for outcome in outcomes], table(title, ("which", "result"), rows), status
    )


def _outcome_json(outcome: ItemOutcome) -> Json:
    refusal = outcome.refusal
    if refusal is None:
        return outcome.value
    error_json = {"code": refusal.code, "detail": refusal.detail, "remedy": refusal.entry.remedy}
    return {"called": outcome.called, "file": outcome.file, "line": outcome.line, "error": error_json}


def _outcome_text(outcome: ItemOutcome) -> str:
    refusal = outcome.refusal
    if refusal is not None:
        return f"{refusal.code}: {_error_text(refusal, outcome)}"
    return outcome.said.removeprefix(f"{outcome.called}: ")  # the first column already shows it


def _error_text(refusal: Refused, outcome: ItemOutcome) -> str:
    """Return the error's text, prefixed with the file and the line number if they are known."""
    location = ", ".join(filter(None, (outcome.file, "" if outcome.line is None else f"line {outcome.line}")))
    return f"{location}: {refusal.words}" if location else refusal.words
