"""`consilium records reclassify`: screen the letters that were stored as restricted, after telling the patients."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from rich.console import Console

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.output import Report, example, table
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import config_of, target
from consilium.cli.records.repair import process_charts

if TYPE_CHECKING:
    from consilium.ingest.intake import Intake
    from consilium.ingest.repair.letters import LetterPlan, LetterStep

EXAMPLE: Final = example(
    "consilium records reclassify --node demo/node-0",
    "consilium records reclassify --node demo/node-0 --notify",
    "consilium records reclassify --node demo/node-0 --apply",
)

app = group()


@app.command("reclassify", epilog=EXAMPLE)
@reported
def reclassify(
    report: Report,
    node: options.Node,
    patient: Annotated[
        bytes | None, variant(options.Patient, "The only chart to reclassify.", show_default="all charts")
    ] = None,
    notify: Annotated[
        bool, option("--notify", "Tell the patients with a standing consent, and change no letter.")
    ] = False,
    apply: Annotated[
        bool, option("--apply", "Record the new categories instead of only showing them.")
    ] = False,
) -> None:
    """Screen the stored restricted letters, and show or record their new categories.

    A patient with a standing consent gets a notice first, and her letters change only if you run the command with
    --apply again 14 days later. Exit status 1 means that a chart failed.
    """
    if notify and apply:
        raise typer.BadParameter("give either --notify or --apply")
    node_target = target(node)
    if apply and not config_of(node_target).intake.screen_letters:
        raise typer.BadParameter("--apply needs the setting intake.screen_letters=true")
    step: LetterStep = "apply" if apply else "notify" if notify else "preview"

    async def reclassify_chart(intake: Intake, account: bytes) -> LetterPlan:
        plan = await intake.reclassify_letters(account, step)
        return replace(plan, changes=type(plan.changes)())  # The letters' content must not stay in memory.

    plans, failures = asyncio.run(process_charts(node_target, patient, reclassify_chart))
    result = {
        "step": step,
        "charts": [
            _chart_value(plan)
            for plan in plans
            if plan.letters or plan.kept or plan.needs_notice or plan.waits_until_ms
        ],
        "failed": [{"patient": account.hex(), "code": refusal.code} for account, refusal in failures.items()],
    }
    report.result(result, partial(_show, result))
    if failures:
        raise typer.Exit(1)


def _chart_value(plan: LetterPlan) -> dict[str, Any]:
    return {
        "patient": plan.patient.hex(),
        "applied": plan.is_applied,
        "needs_notice": plan.needs_notice,
        "waits_until_ms": plan.waits_until_ms or None,
        "kept": plan.kept,
        "letters": [
            {
                "record": letter.record.hex(),
                "type": letter.resource_type,
                "categories": list(letter.categories),
            }
            for letter in plan.letters
        ],
    }


def _show(result: Mapping[str, Any], console: Console) -> None:
    say = partial(console.print, markup=False)
    for chart in result["charts"]:
        rows = [
            (letter["record"], letter["type"], ", ".join(letter["categories"])) for letter in chart["letters"]
        ]
        if rows:
            console.print(table(f"Patient {chart['patient']}", ("record", "type", "new categories"), rows))
        if chart["needs_notice"]:
            say(f"Patient {chart['patient']} has a standing consent, and has not been told. Use --notify.")
        elif chart["waits_until_ms"]:
            say(f"Patient {chart['patient']} was told, and can react until {when(chart['waits_until_ms'])}.")
    for failure in result["failed"]:
        say(f"Patient {failure['patient']} was not checked ({failure['code']}).")
    changed_count = sum(len(chart["letters"]) for chart in result["charts"] if chart["applied"])
    waiting_count = sum(len(chart["letters"]) for chart in result["charts"]) - changed_count
    kept_count = sum(chart["kept"] for chart in result["charts"])
    say(f"Letters reclassified: {changed_count}. Letters that wait for --apply: {waiting_count}.")
    say(f"Letters that keep their categories: {kept_count}.")
