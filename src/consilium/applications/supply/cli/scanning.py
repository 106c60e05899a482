"""Verify a series of scanned pack codes. Each result is printed immediately, and a failure does not stop the series."""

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


async def verify_one(session: Session, inventory_database: InventoryDatabase | None, code: str) -> Answer:
    """Verify one pack and format the details. Raises Refused `supply.*` if the code cannot be read."""
    start_s = stopwatch_s()
    verdict = await verify(session, inventory_database, scanned(code))
    answer_json = {
        **output.verdict_json(code, verdict),
        "took_ms": round(1000 * (stopwatch_s() - start_s), 1),
    }
    return Answer(
        answer_json, output.format_verdict(verdict, session.identity), _status(verdict.against is None)
    )


async def verify_many(
    session: Session,
    inventory_database: InventoryDatabase | None,
    report: Report,
    codes: Sequence[str] | None,
) -> Answer:
    """Verify several codes, or each scan until an empty line. Print a sentence for each, and details for failures."""
    verdicts: list[dict[str, Any]] = []
    async for code in _scans(codes):
        try:
            answer = await verify_one(session, inventory_database, code)
        except Refused as refusal:
            if not refusal.code.startswith("supply."):
                raise
            answer = output.unreadable(code, refusal)
        verdicts.append(answer.value)
        if not report.as_json:
            is_dispensable = answer.status is ExitStatus.OK
            report.console.print(answer.value["says"] if is_dispensable else answer.shown, markup=False)
    rejected_count = sum(not verdict["may_be_handed_out"] for verdict in verdicts)
    summary = f"{plural(len(verdicts), 'pack')}, {rejected_count or 'none'} of which must not be handed out"
    return Answer(verdicts, summary, _status(not rejected_count))


def _status(is_dispensable: bool) -> ExitStatus:
    return ExitStatus.OK if is_dispensable else ExitStatus.REFUSED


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
