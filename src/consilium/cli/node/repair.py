"""`consilium node wait-repaired`: wait until a node holds every envelope and key share that belongs on it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Annotated, Any, Final

import typer

from consilium.appkit.cli.output import Answer, ExitStatus, Report, example, plural
from consilium.appkit.cli.parameters import argument, duration_option, option
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import target
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

POLL_S: Final = 0.5


def add_to(app: typer.Typer) -> None:
    """Add the command to `consilium node`."""
    epilog = example("consilium node wait-repaired demo/node-0 --timeout 600")
    app.command("wait-repaired", epilog=epilog)(wait_repaired)


@reported
def wait_repaired(
    report: Report,
    node: Annotated[
        str, argument("[DIR|URL]", "The node's folder or RPC address.", show_default="the current folder")
    ] = ".",
    timeout_s: Annotated[int, duration_option("--timeout", "How long to wait.", "seconds", min=0)] = 3_600,
    accepted_lost_count: Annotated[
        int,
        option("--accept-lost-envelopes COUNT", "Succeed although up to this many records are lost.", min=0),
    ] = 0,
    accepts_single_copies: Annotated[
        bool, option("--accept-letters-at-risk", "Succeed although private data may have no second copy.")
    ] = False,
) -> None:
    """Wait until a running node has caught up and has finished repairing envelopes and key shares.

    Each node answers only for itself, so run this at every member. The command fails if no member has a record's
    envelope, or if private data has no confirmed second copy, unless you accept that risk with its option.
    """
    status = asyncio.run(_wait(node, timeout_s, report))
    lost_count = status["repair"].get("lost_envelopes", 0)
    may_lack_copies = status["repair"].get("letters_at_risk", False)
    problems = []
    if lost_count:
        problems.append(
            f"no member has the envelope of {plural(lost_count, 'record')}. List them with "
            f"`consilium backup missing {node}`, and restore them from a backup or import them again."
        )
    if may_lack_copies:
        problems.append(
            "this node may hold the only copy of a prescription or other private data, because a validator did "
            "not answer or did not store it. Before you restore or remove this node, start or remove any stopped "
            "validator, and run this command again."
        )
    fields = {"height": status["height"], "lost_envelopes": lost_count, "letters_at_risk": may_lack_copies}
    message = f"Repair has ended, but {' Also, '.join(problems)}" if problems else "Repair is complete."
    missing_options = []
    if lost_count > accepted_lost_count:
        missing_options.append(f"--accept-lost-envelopes {lost_count}")
    if may_lack_copies and not accepts_single_copies:
        missing_options.append("--accept-letters-at-risk")
    if missing_options:
        message += f" To accept this instead, add `{' '.join(missing_options)}`."
    exit_status = ExitStatus.REFUSED if missing_options else ExitStatus.OK
    report.answer(Answer({"repaired": not missing_options, **fields}, message, exit_status))


async def _start_check(folder_or_url: str, report: Report) -> None:
    """Make the node ask its peers again, because a running peer may have lost a copy since the last check."""
    try:
        async with target(folder_or_url).client() as rpc:
            await rpc.call("letters.check")
    except Refused as refusal:
        if refusal.code != "rpc.unknown_method":
            raise
        report.note("this node cannot start a new check of private data, so its result may be six hours old")


async def _wait(folder_or_url: str, timeout_s: int, report: Report) -> dict[str, Any]:
    attempts = Retry(first_s=POLL_S, max_s=POLL_S, within_s=timeout_s).schedule()
    height: int | None = None
    item_count: int | None = None
    last_reported = ""
    while True:
        try:
            if height is None:
                await _start_check(folder_or_url, report)
            status = await target(folder_or_url).status()
        except Refused as refusal:
            if refusal.code not in ("rpc.unreachable", "rpc.timeout"):
                raise
            outstanding_text = "the node does not respond"
        else:
            height = status["height"] if height is None else height
            added_count = (status.get("repair") or {}).get("letters_added", 0)
            # The count falls if the node restarts, and the node then checks all of its items.
            item_count = added_count if item_count is None else min(item_count, added_count)
            if not (outstanding_text := outstanding(status, height, item_count)):
                return status
        if outstanding_text != last_reported:
            report.note(f"waiting: {(last_reported := outstanding_text)}")
        if not await attempts.pause():
            raise Refused("custody.repair_pending", outstanding_text)


def outstanding(status: Mapping[str, Any], height: int, item_count: int = 0) -> str:
    """Describe what a node still has to repair for the blocks up to `height`. Return "" if there is nothing.

    The node must also have checked the first `item_count` items of private data that it received since its start.
    """
    if block_count := (status.get("sync") or {}).get("events_missing_blocks"):
        return f"the node is fetching the events of {plural(block_count, 'old block')} from the validators"
    repair = status.get("repair")
    if repair is None:
        return "the node's program is too old to report its repairs"
    if not repair:
        return ""  # The node has no wallet, so it holds nothing.
    if repair["scanning"] or repair["scanning_envelopes"] or repair["height"] < height:
        return "the node is catching up and checking what it holds"
    counts = {
        "envelopes are missing": repair["missing_envelopes"] - repair.get("lost_envelopes", 0),
        "key shares are missing": repair["missing_shares"],
        "epochs wait for re-sharing": repair["moving"],
        "header keys are missing": repair["missing_header_keys"],
        "consents lack their conditions": repair["missing_conditions"],
    }
    outstanding_parts = [f"{count} {label}" for label, count in counts.items() if count]
    if repair.get("checking_letters") or repair.get("letters_checked", 0) < item_count:
        outstanding_parts.append("the node is checking the copies of prescriptions and other private data")
    if repair["waiting_for"]:
        outstanding_parts.append(f"no cooperation from {', '.join(repair['waiting_for'])}")
    return "; ".join(outstanding_parts) or ("the last changes are being applied" if repair["pending"] else "")
