"""Verify a series of scans. Each is answered immediately, even if the previous one failed."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Sequence
from typing import Any

import typer

from consilium.appkit import Answer, ExitStatus, Report, plural, stopwatch_s
from consilium.applications.supply.cli import output
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.workflows.verify import verify
from consilium.client import Session
from consilium.ledger.api import Refused


async def one(session: Session, book: InventoryDatabase | None, code: str) -> Answer:
    """Verify one pack and format the details. Raises Refused `supply.*` if the code cannot be read."""
    began_s = stopwatch_s()
    found = await verify(session, book, scanned(code))
    value = {**output.value(code, found), "took_ms": round(1000 * (stopwatch_s() - began_s), 1)}
    return Answer(value, output.shown(found, session.identity), _status(found.against is None))


async def many(
    session: Session, book: InventoryDatabase | None, report: Report, codes: Sequence[str] | None
) -> Answer:
    """Verify several codes, or each scan until an empty line. Print a sentence for each, and details for failures."""
    values: list[dict[str, Any]] = []
    async for code in _scans(codes):
        try:
            answer = await one(session, book, code)
        except Refused as refusal:
            if not refusal.code.startswith("supply."):
                raise
            answer = output.unreadable(code, refusal)
        values.append(answer.value)
        if not report.as_json:
            is_fine = answer.status is ExitStatus.OK
            report.console.print(answer.value["says"] if is_fine else answer.shown, markup=False)
    bad = sum(not value["may_be_handed_out"] for value in values)
    told = f"{plural(len(values), 'pack')}, {bad or 'none'} of which must not be handed out"
    return Answer(values, told, _status(not bad))


def _status(is_fine: bool) -> ExitStatus:
    return ExitStatus.OK if is_fine else ExitStatus.REFUSED


async def _scans(codes: Sequence[str] | None) -> AsyncIterator[str]:
    """Yield the given codes, or else each line of standard input until an empty one."""
    if codes:
        for code in codes:
            yield code
        return
    if sys.stdin.isatty():
        typer.echo("Scan a pack. Enter an empty line to finish.", err=True)
    while (line := await asyncio.to_thread(sys.stdin.readline)).strip():
        yield line.rstrip("\r\n")
