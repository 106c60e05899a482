"""`consilium doctor`: what keeps a node from working, and what to type."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.console import Console

from consilium.appkit.cli.output import ExitStatus, Report, example, say
from consilium.appkit.cli.parameters import argument
from consilium.appkit.cli.runner import reported_lookup
from consilium.ledger.catalogue import CATALOGUE

if TYPE_CHECKING:
    from consilium.cli.doctor.finding import Finding

EPILOG = example("consilium doctor demo/node-0")


@reported_lookup
def doctor(
    report: Report,
    # If the folder is another user's, a finding says so.
    folder: Annotated[
        Path, argument("[NODE]", "The node's folder.", show_default="the one where you are", readable=False)
    ] = Path(),
) -> None:
    """Find what keeps a node from working, before its first start and at any time later, and say what to type.

    It mends nothing by itself. Status 0: nothing found; 1: something was; 2: the folder is no node's.
    """
    from consilium.cli.doctor.examination import examine
    from consilium.cli.doctor.examined import Examined

    found = examine(Examined(folder))
    value = {"folder": str(folder), "findings": [one.value for one in found]}
    report.result(value, partial(show, found))
    if found:
        raise typer.Exit(ExitStatus.REFUSED)


def show(found: Sequence[Finding], console: Console) -> None:
    """Findings for people: what is wrong, why, and what to do. A line to type stays whole, so that it can be copied."""
    for place, one in enumerate(found):
        if place:
            console.print()
        entry = CATALOGUE[one.code]
        say(console, "".join(filter(str.isprintable, f"{one.code}: {one.detail}")))
        say(console, f"  {entry.cause}")
        if one.command:
            console.print(f"  type: {one.command}", markup=False, soft_wrap=True)
        else:
            say(console, f"  what to do: {entry.remedy}")
    if not found:
        console.print("nothing found")
