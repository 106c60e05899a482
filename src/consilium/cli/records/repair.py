"""`consilium records repair`: convert the stored originals again, and correct the charts."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from rich.console import Console

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import Report, example, one_line, table
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import Target, config_of, target
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.ingest.intake import Intake
    from consilium.ingest.repair.plan import RepairPlan

VALUE_CHARS_MAX: Final = 120
"""The length at which the table cuts a value. `--json` has whole values."""
EXAMPLE: Final = example(
    "consilium records repair --node demo/node-0",
    "consilium records repair --node demo/node-0 --patient 5b0c… --apply",
)


app = group()


@app.command("repair", epilog=EXAMPLE)
@reported
def repair(
    report: Report,
    node: options.Node,
    patient: Annotated[
        bytes | None, variant(options.Patient, "The only chart to repair.", show_default="all charts")
    ] = None,
    apply: Annotated[bool, option("--apply", "Record the corrections instead of only showing them.")] = False,
) -> None:
    """Convert the stored HL7 v2 and C-CDA originals again, and show or record what changes.

    A repair keeps every earlier version in the history. It never restores erased content, and never overwrites a
    later correction. It also lists the charts that have no original. Exit status 1 means that a chart failed.
    """
    plans, failures = asyncio.run(_repair_charts(target(node), patient, apply=apply))
    result = {
        "applied": apply,
        "charts": [_chart_value(plan) for plan in plans if plan.originals or plan.unreadable],
        "without_original": [plan.patient.hex() for plan in plans if not plan.originals],
        "failed": [{"patient": account.hex(), "code": refusal.code} for account, refusal in failures.items()],
    }
    report.result(result, partial(_show, result))
    if failures:
        raise typer.Exit(1)


async def _repair_charts(
    node: Target, patient: bytes | None, *, apply: bool
) -> tuple[list[RepairPlan], dict[bytes, Refused]]:
    from consilium.ingest.matching.chart_changes import DeduplicationResult
    from consilium.ingest.readers.hl7v2.profiles import SenderProfiles

    senders = SenderProfiles.of(config_of(node))

    async def repair_chart(intake: Intake, account: bytes) -> RepairPlan:
        return replace(await intake.repair(account, senders, apply=apply), changes=DeduplicationResult())

    return await process_charts(node, patient, repair_chart)


async def process_charts[Plan](
    node: Target, patient: bytes | None, process: Callable[[Intake, bytes], Awaitable[Plan]]
) -> tuple[list[Plan], dict[bytes, Refused]]:
    """Call `process` for one patient, or for all of the institution's. Return the results and the failures."""
    # These modules are slow to import, and `--help` does not need them.
    from consilium.cli.records.import_run import open_journal
    from consilium.database import wallet_folder
    from consilium.database.managed_wallets import ManagedWallets
    from consilium.ingest.classification.institution_table import table_of
    from consilium.ingest.intake import Intake
    from consilium.ingest.queue.accounts import Accounts
    from consilium.ingest.queue.assigned_ids import has_record
    from consilium.ingest.queue.import_leases import import_lease

    config, institution = config_of(node), node.institution()
    classification_table = table_of(config)
    plans, failures = [], {}
    with open_journal(node, institution) as journal:
        database = journal.database
        accounts = Accounts(wallet_folder.folder_of(config), ManagedWallets(database), journal)
        async with node.connect() as (rpc, genesis):
            for account in (
                sorted(await asyncio.to_thread(journal.accounts)) if patient is None else [patient]
            ):
                try:
                    wallets = await asyncio.to_thread(accounts.wallet_source, account)
                    lease = partial(import_lease, database)
                    intake = Intake(
                        rpc,
                        genesis,
                        institution,
                        wallets,
                        journal,
                        table=classification_table,
                        lease=lease,
                        is_queued=partial(has_record, database),
                    )
                    plans.append(await process(intake, account))
                except Refused as refusal:
                    if patient is not None or refusal.code == "rpc.unreachable":
                        raise
                    failures[account] = refusal
    return plans, failures


def _chart_value(plan: RepairPlan) -> dict[str, Any]:
    return {
        "patient": plan.patient.hex(),
        "originals": plan.originals,
        "unreadable": [{"record": record_id.hex(), "code": code} for record_id, code in plan.unreadable],
        "records_without_original": plan.without_original,
        "protected": plan.protected,
        "unapplied_opt_out": any(difference.is_opt_out for difference in plan.differences),
        "changes": [
            {
                "action": difference.action,
                "type": difference.kind,
                "name": difference.name,
                "record": difference.record.hex() or None,
                "elements": {
                    name: {"old": _plain(old), "new": _plain(new)}
                    for name, (old, new) in difference.elements.items()
                },
            }
            for difference in plan.differences
        ],
    }


def _plain(value: Any) -> Any:
    """Replace each decimal that `as_written` has wrapped with its digits."""
    if isinstance(value, list):
        return [_plain(child) for child in value]
    if isinstance(value, dict):
        return value[""] if "" in value else {name: _plain(child) for name, child in value.items()}
    return value


def _show(result: Mapping[str, Any], console: Console) -> None:
    say = partial(console.print, markup=False)
    for chart in result["charts"]:
        rows = [
            (change["action"], change["type"], one_line(change["name"]), _describe(change))
            for change in chart["changes"]
        ]
        if rows:
            console.print(table(f"Patient {chart['patient']}", ("action", "type", "name", "elements"), rows))
        for original in chart["unreadable"]:
            say(
                f"Patient {chart['patient']}: the original {original['record']} is unusable ({original['code']})."
            )
        if chart["unapplied_opt_out"]:
            say(f"Patient {chart['patient']}: a repair applies no opt-out. Send it again if it still holds.")
        if chart["protected"]:
            say(
                f"Patient {chart['patient']}: records skipped after a correction, an erasure or an unusable "
                f"original: {chart['protected']}."
            )
    for patient in result["without_original"]:
        say(f"Patient {patient} has no original. Ask the source to send the chart again if it may be wrong.")
    for failure in result["failed"]:
        say(f"Patient {failure['patient']} was not checked ({failure['code']}).")
    count = sum(len(chart["changes"]) for chart in result["charts"])
    if count and not result["applied"]:
        say(f"Changes found: {count}. Run the command again with --apply to record them.")
    else:
        say(f"Changes recorded: {count}.")


def _describe(change: Mapping[str, Any]) -> str:
    """Describe a correction's elements, each with its old and new value."""
    if change["action"] != "correct":
        return ""
    return "\n".join(
        f"{name}: "
        + " → ".join(
            json.dumps(values[side], ensure_ascii=False)[:VALUE_CHARS_MAX] for side in ("old", "new")
        )
        for name, values in change["elements"].items()
    )
