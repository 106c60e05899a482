"""The output of `scripts/cases`, as JSON or as a short table."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from rich.console import Console

from consilium.appkit.cli.output import table
from scripts.known_answers.replaying import Outcome


def as_json(outcomes: Sequence[Outcome]) -> dict[str, Any]:
    """Return the report as JSON. `agree` and the two lists add up to `cases`. `refusals` says who rejected which
    step.
    """
    replayed = [one for one in outcomes if not one.trouble]
    refusals = [
        {"case": one.case.id, "step": step.number, "by": answer.by, "code": answer.code}
        for one in replayed
        for step, answer in one.answers
        if answer.by
    ]
    return {
        "cases": len(outcomes),
        "steps": sum(len(one.case.asked) for one in outcomes),
        "agree": sum(not one.differing for one in replayed),
        "differ": [{"case": one.case.id, "differences": one.differing} for one in replayed if one.differing],
        "not_replayable": [{"case": one.case.id, "reason": one.trouble} for one in outcomes if one.trouble],
        "refused_by": {
            who: sum(one["by"] == who for one in refusals) for who in ("client", "ledger", "other")
        },
        "refusals": refusals,
    }


def show(value: dict[str, Any], console: Console) -> None:
    """Print the differences, one per line, and the totals."""
    rows: list[tuple[object, ...]] = [
        (one["case"], _where(difference), difference["expected"], difference["answered"])
        for one in value["differ"]
        for difference in one["differences"]
    ]
    rows += [(one["case"], "not replayable", "", one["reason"]) for one in value["not_replayable"]]
    if rows:
        console.print(table("", ("case", "where", "expected", "answered"), rows))
    refused = ", ".join(f"{count} by the {who}" for who, count in value["refused_by"].items())
    console.print(
        f"{value['cases']} cases, {value['steps']} steps: {value['agree']} agree, {len(value['differ'])} differ, "
        f"{len(value['not_replayable'])} cannot be replayed. Refused: {refused or 'nothing'}."
    )
    if "speed" in value:
        speed = value["speed"]
        console.print(
            f"{speed['steps_per_second']} steps a second; a cluster commits {speed['committed_per_second']} "
            f"transactions a second: {speed['ratio']}"
        )


def _where(difference: dict[str, Any]) -> str:
    return f"step {difference['step']}" if "step" in difference else str(difference["fact"])
