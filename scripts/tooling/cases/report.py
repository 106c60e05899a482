"""The output of `scripts/cases`, as JSON or as a short table."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from rich.console import Console

from consilium.appkit.cli.output import table
from scripts.tooling.cases.replaying import Outcome


def as_json(outcomes: Sequence[Outcome]) -> dict[str, Any]:
    """Return the report as JSON.

    The count `agree` and the lengths of `differ` and `not_replayable` add up to `cases`. `refusals` says which party
    rejected which step.
    """
    replayed_outcomes = [outcome for outcome in outcomes if not outcome.trouble]
    refusals = [
        {"case": outcome.case.id, "step": step.number, "by": answer.by, "code": answer.code}
        for outcome in replayed_outcomes
        for step, answer in outcome.answers
        if answer.by
    ]
    return {
        "cases": len(outcomes),
        "steps": sum(len(outcome.case.asked) for outcome in outcomes),
        "agree": sum(not outcome.differing for outcome in replayed_outcomes),
        "differ": [
            {"case": outcome.case.id, "differences": outcome.differing}
            for outcome in replayed_outcomes
            if outcome.differing
        ],
        "not_replayable": [
            {"case": outcome.case.id, "reason": outcome.trouble} for outcome in outcomes if outcome.trouble
        ],
        "refused_by": {
            party: sum(refusal["by"] == party for refusal in refusals)
            for party in ("client", "ledger", "other")
        },
        "refusals": refusals,
    }


def show(report: dict[str, Any], console: Console) -> None:
    """Print the differences, one per line, and the totals."""
    rows: list[tuple[object, ...]] = [
        (case_report["case"], _where(difference), difference["expected"], difference["answered"])
        for case_report in report["differ"]
        for difference in case_report["differences"]
    ]
    rows += [
        (case_report["case"], "not replayable", "", case_report["reason"])
        for case_report in report["not_replayable"]
    ]
    if rows:
        console.print(table("", ("case", "where", "expected", "answered"), rows))
    refusal_summary = ", ".join(f"{count} by the {party}" for party, count in report["refused_by"].items())
    console.print(
        f"{report['cases']} cases, {report['steps']} steps: {report['agree']} agree, {len(report['differ'])} differ, "
        f"{len(report['not_replayable'])} cannot be replayed. Refused: {refusal_summary or 'nothing'}."
    )
    if "speed" in report:
        speed = report["speed"]
        console.print(
            f"{speed['steps_per_second']} steps a second; a cluster commits {speed['committed_per_second']} "
            f"transactions a second: {speed['ratio']}"
        )


def _where(difference: dict[str, Any]) -> str:
    return f"step {difference['step']}" if "step" in difference else str(difference["fact"])
