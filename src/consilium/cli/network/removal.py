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
"""How long a vote waits for the node to find the records that depend on an institution. The wait is short because a
removal may be urgent.
"""


async def proposed_change(session: Session, proposal_id: bytes) -> ballot.Votable | None:
    """Return a proposal's change, or None if the proposal is unknown.

    If the proposal is not found at first, the function waits until the newest block is visible and looks again.
    """
    proposal_state = await session.state(ballot.PROPOSALS, proposal_id)
    if proposal_state is None:
        await wait_until_visible(session.rpc)
        proposal_state = await session.state(ballot.PROPOSALS, proposal_id)
    return None if proposal_state is None else proposal_state.change


async def preview(session: Session, report: Report, change: ballot.Votable) -> dict[str, Any]:
    """Report the effect of a change before it is approved, and return the fields to add to the JSON result.

    If records may become unreadable, the function asks for confirmation, but only in an interactive terminal.
    """
    if not isinstance(change, ballot.SuspendInstitution | ballot.RemoveValidator):
        return {}
    status = await session.rpc.status()
    institution = _departing_institution(status, change)
    if institution is None:
        return {}
    try:
        dependency_counts = await dependencies(session.rpc, institution, SCAN_S_MAX)
        effect_text = (
            "the node is still scanning"
            if dependency_counts is None
            else describe_dependencies(dependency_counts)
        )
    except Refused as refusal:
        dependency_counts, effect_text = (
            None,
            f"the node cannot determine which records are affected ({refusal.code})",
        )
    report.note(f"without {institution.hex()}: {effect_text}")
    risks = _risks(status, institution)
    if risks:
        report.note(
            f"{' and '.join(risks)}, so more records may depend on that institution; every member should finish "
            "`consilium node wait-repaired` first"
        )
    if (
        (dependency_counts is None or dependency_counts.unreadable_epochs or risks)
        and sys.stdin.isatty()
        and not report.as_json
    ):
        typer.confirm("Approve although records may become unreadable?", abort=True, err=True)
    return {
        "dependencies": None if dependency_counts is None else msgspec.structs.asdict(dependency_counts),
        "risks": risks,
    }


def describe_dependencies(counts: Dependencies) -> str:
    """Describe in one sentence which records depend on the departing institution."""
    if counts.unreadable_epochs:
        return (
            f"the records in {plural(counts.unreadable_epochs, 'compartment epoch')} of "
            f"{plural(counts.unreadable_patients, 'patient')} would become unreadable; if the institution can, it "
            "should run `consilium network leave` first"
        )
    if counts.epochs:
        return (
            f"no record would become unreadable, but {plural(counts.patients, 'patient')} would have one custodian "
            "fewer until re-sharing replaces it"
        )
    return "no record would become unreadable, because it is no longer a custodian"


def _risks(status: Mapping[str, Any], institution: bytes) -> list[str]:
    """Return the reasons to doubt that the remaining custodians hold their key shares and envelopes.

    The counts of dependencies come from the ledger, which knows who should hold a record but not who does.
    """
    repair, risks = status.get("repair") or {}, []
    if missing_shares := repair.get("missing_shares"):
        risks.append(f"this node lacks {plural(missing_shares, 'key share')}")
    if missing_envelopes := repair.get("missing_envelopes", 0) - repair.get("lost_envelopes", 0):
        risks.append(f"this node lacks {plural(missing_envelopes, 'envelope')}")
    if repair.get("scanning") or repair.get("scanning_envelopes"):
        risks.append("this node is still checking what it holds")
    remaining_validators = [
        validator for validator in status["validators"] if validator["institution"] != institution.hex()
    ]
    if unreachable_count := sum(not validator["connected"] for validator in remaining_validators):
        risks.append(f"this node cannot reach {plural(unreachable_count, 'remaining validator')}")
    return risks


def _departing_institution(
    status: Mapping[str, Any], change: ballot.SuspendInstitution | ballot.RemoveValidator
) -> bytes | None:
    """Return the institution that the change suspends or leaves without a validator, or None."""
    if isinstance(change, ballot.SuspendInstitution):
        return change.institution
    validators = status["validators"]
    owners = [validator["institution"] for validator in validators if validator["key"] == change.key.hex()]
    is_last_validator = (
        bool(owners) and sum(validator["institution"] == owners[0] for validator in validators) == 1
    )
    return bytes.fromhex(owners[0]) if is_last_validator else None
