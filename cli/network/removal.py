"""Show what would become unreadable if the members removed or suspended an institution."""

from __future__ import annotations

import sys
from typing import Any, Final

import msgspec
import typer

from consilium.appkit.cli.output import Report, plural
from consilium.client.events import wait_until_visible
from consilium.client.rpc.dependencies import Dependencies, dependencies
from consilium.client.session import Session
from consilium.contracts.network import ballot
from consilium.ledger.errors import Refused

SCAN_S_MAX: Final = 30.0
"""A vote waits only this long for the scan, because a removal may be urgent."""


async def proposed(session: Session, proposal: bytes) -> ballot.Votable | None:
    """Return a proposal's change, or None if it is unknown. A proposal in the newest block is awaited."""
    known = await session.state(ballot.PROPOSALS, proposal)
    if known is None:
        await wait_until_visible(session.rpc)
        known = await session.state(ballot.PROPOSALS, proposal)
    return None if known is None else known.change


async def preview(session: Session, report: Report, change: ballot.Votable) -> dict[str, Any]:
    """Report the effect of a change before it is approved, and return the fields to add to the JSON result.

    At a terminal, this asks before it lets a loss of records go ahead. Scripts get no question.
    """
    institution = await _departing(session, change)
    if institution is None:
        return {}
    try:
        found = await dependencies(session.rpc, institution, SCAN_S_MAX)
        text = "the node is still scanning" if found is None else describe(found)
    except Refused as refusal:
        found, text = None, f"the node cannot tell ({refusal.code})"
    report.note(f"without {institution.hex()}: {text}")
    if (found is None or found.unreadable_epochs) and sys.stdin.isatty() and not report.as_json:
        typer.confirm("Approve although records may become unreadable?", abort=True, err=True)
    return {"dependencies": None if found is None else msgspec.structs.asdict(found)}


def describe(found: Dependencies) -> str:
    """Summarise the counts in one sentence."""
    if found.unreadable_epochs:
        return (
            f"the records in {plural(found.unreadable_epochs, 'compartment epoch')} of "
            f"{plural(found.unreadable_patients, 'patient')} would become unreadable; if the institution can, it "
            "should run `consilium network leave` first"
        )
    if found.epochs:
        return (
            f"no record would become unreadable, but {plural(found.patients, 'patient')} would have one custodian "
            "fewer until re-sharing replaces it"
        )
    return "no record would become unreadable, because it is no longer a custodian"


async def _departing(session: Session, change: ballot.Votable) -> bytes | None:
    """Return the institution that the change suspends or leaves without a validator, or None."""
    if isinstance(change, ballot.SuspendInstitution):
        return change.institution
    if not isinstance(change, ballot.RemoveValidator):
        return None
    validators = (await session.rpc.status())["validators"]
    owners = [one["institution"] for one in validators if one["key"] == change.key.hex()]
    is_last = bool(owners) and sum(one["institution"] == owners[0] for one in validators) == 1
    return bytes.fromhex(owners[0]) if is_last else None
