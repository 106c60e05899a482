"""Show what would become unreadable if the members removed or suspended an institution."""

from __future__ import annotations

import sys
from collections.abc import Mapping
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
    if not isinstance(change, ballot.SuspendInstitution | ballot.RemoveValidator):
        return {}
    status = await session.rpc.status()
    institution = _departing(status, change)
    if institution is None:
        return {}
    try:
        found = await dependencies(session.rpc, institution, SCAN_S_MAX)
        text = "the node is still scanning" if found is None else describe(found)
    except Refused as refusal:
        found, text = None, f"the node cannot tell ({refusal.code})"
    report.note(f"without {institution.hex()}: {text}")
    risks = _risks(status, institution)
    if risks:
        report.note(
            f"{' and '.join(risks)}, so more records may depend on that institution; every member should finish "
            "`consilium node wait-repaired` first"
        )
    if (found is None or found.unreadable_epochs or risks) and sys.stdin.isatty() and not report.as_json:
        typer.confirm("Approve although records may become unreadable?", abort=True, err=True)
    return {"dependencies": None if found is None else msgspec.structs.asdict(found), "risks": risks}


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


def _risks(status: Mapping[str, Any], institution: bytes) -> list[str]:
    """Return the reasons to doubt that the remaining custodians hold their key shares and envelopes.

    The counts of dependencies come from the ledger, which knows who should hold a record but not who does.
    """
    repair, risks = status.get("repair") or {}, []
    if shares := repair.get("missing_shares"):
        risks.append(f"this node lacks {plural(shares, 'key share')}")
    if envelopes := repair.get("missing_envelopes", 0) - repair.get("lost_envelopes", 0):
        risks.append(f"this node lacks {plural(envelopes, 'envelope')}")
    if repair.get("scanning") or repair.get("scanning_envelopes"):
        risks.append("this node is still checking what it holds")
    remaining = [one for one in status["validators"] if one["institution"] != institution.hex()]
    if absent := sum(not one["connected"] for one in remaining):
        risks.append(f"this node cannot reach {plural(absent, 'remaining validator')}")
    return risks


def _departing(
    status: Mapping[str, Any], change: ballot.SuspendInstitution | ballot.RemoveValidator
) -> bytes | None:
    """Return the institution that the change suspends or leaves without a validator, or None."""
    if isinstance(change, ballot.SuspendInstitution):
        return change.institution
    validators = status["validators"]
    owners = [one["institution"] for one in validators if one["key"] == change.key.hex()]
    is_last = bool(owners) and sum(one["institution"] == owners[0] for one in validators) == 1
    return bytes.fromhex(owners[0]) if is_last else None
