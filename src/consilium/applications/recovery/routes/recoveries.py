"""Start, approve and cancel recoveries in the institution's name, and complete them after the waiting period.

The ledger holds all of their state. The gateway only remembers which patients may have an open recovery.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Annotated, Final

import msgspec

from consilium.appkit import (
    Context,
    ItemId,
    JobContext,
    JobItems,
    Request,
    Response,
    RouteError,
    identity_documents,
    managed_session,
)
from consilium.applications.recovery import client, contract
from consilium.applications.recovery.errors import NOT_ENROLLED, WRONG_NUMBER
from consilium.applications.recovery.routes.linked_safeguards import record_check
from consilium.applications.recovery.routes.patients import Id, require_own_patient
from consilium.client import BEFORE_ALL, Cursor, RefusedByLedger, Session, events_of

NUMBER_DIGITS: Final = 12
NEW_PROPOSAL_DELAY_MS_MAX: Final = 10_000
"""How late the job that completes recoveries may learn of one. Its waiting period is far longer."""
REJECTED_PAUSE_MS: Final = 60 * 60 * 1000
"""The ledger rejects a completion if a veto came first, an approver no longer qualifies, or the patient has died."""
CERTIFIED_WITHIN_MS: Final = 10 * 60 * 1000
"""Certified state lags behind events, so a patient without a visible proposal is still watched for this long."""

Key = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class Proposal(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The public keys of the patient's new device, and its proof of possession."""

    patient: Id
    key: Key
    encryption_key: Key
    proof: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{128}\Z")]


class Approval(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The approval number that the patient reads from their new device. It may contain spaces.

    `document` is the identity document that the approver has checked. The holders of her linked accounts compare it
    with their registrations, so that she need not show it again.
    """

    patient: Id
    number: Annotated[str, msgspec.Meta(max_length=4 * NUMBER_DIGITS)]
    document: identity_documents.IdentityDocument | None = None


class Cancellation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to cancel the recovery that this institution started for a patient."""

    patient: Id


class Row(msgspec.Struct, frozen=True):
    """An open recovery. Names are empty if this institution does not know them."""

    patient: str
    name: str
    proposer: str
    proposer_name: str
    proposed_ms: int
    ready_ms: int | None
    is_ours: bool
    is_approved: bool


@dataclass(slots=True)
class _WatchedPatients:
    """The patients who may have an open recovery, each with the time of their latest proposal."""

    after: Cursor = BEFORE_ALL
    searched_ms: int = 0
    patients: dict[bytes, int] = field(default_factory=dict)
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


def recovery_number(key: bytes) -> str:
    """Derive a 12-digit number from a proposed key. The patient reads it out, so that an approver can check the key."""
    return f"{int.from_bytes(key[:8], 'big') % 10**NUMBER_DIGITS:0{NUMBER_DIGITS}d}"


async def open_recoveries(context: JobContext, age_ms_max: int = 0) -> list[tuple[bytes, contract.Recovery]]:
    """Return the network's open proposals, each with its patient. It may omit those of the last `age_ms_max`."""
    watch: _WatchedPatients = context.state.setdefault("recoveries", _WatchedPatients())
    session, patient_proposals = context.session, []
    async with watch.lock:
        if not watch.patients and 0 <= session.clock_ms - watch.searched_ms < age_ms_max:
            return []
        started_ms = session.clock_ms
        async for logged_event in events_of(session.rpc, [contract.PROPOSED.name], None, watch.after):
            watch.after, watch.patients[logged_event.event.subjects[0]] = (
                logged_event.cursor,
                logged_event.event.time_ms,
            )
        watch.searched_ms = started_ms
        for patient, proposed_ms in list(watch.patients.items()):
            proposals = await client.proposals(session, patient)
            patient_proposals += [(patient, proposal) for proposal in proposals]
            if not proposals and proposed_ms + CERTIFIED_WITHIN_MS < await session.tip_ms():
                del watch.patients[patient]
    return patient_proposals


async def worklist(context: Context, request: Request) -> Response:
    """List the network's open recoveries."""
    patient_proposals, institution = await open_recoveries(context), context.session.identity
    visible_patients = await context.visible({patient for patient, _ in patient_proposals})
    names = await context.names(visible_patients)
    rows = [
        Row(
            patient=patient.hex(),
            name=names.get(patient, ""),
            proposer=proposal.proposer.hex(),
            proposer_name=context.institution_name(proposal.proposer),
            proposed_ms=proposal.proposed_ms,
            ready_ms=proposal.ready_ms,
            is_ours=proposal.proposer == institution,
            is_approved=institution in proposal.approved_by,
        )
        for patient, proposal in patient_proposals
        if patient in visible_patients
    ]
    return Response(rows, patients=sorted(visible_patients))


async def start(context: Context, request: Request) -> Response:
    """Propose the key of a patient's new device. The proposal has no effect until a second party approves it."""
    body: Proposal = request.value
    patient = await require_own_patient(context, body.patient)
    if await managed_session(context, patient) is not None:
        raise NOT_ENROLLED()
    key, encryption_key, proof = map(bytes.fromhex, (body.key, body.encryption_key, body.proof))
    if all(proposal.key != key for proposal in await client.proposals(context.session, patient)):
        await client.propose(context.session, contract.ProposeRecovery(patient, key, encryption_key, proof))
    return Response(patients=[patient])


async def approve(context: Context, request: Request) -> Response:
    """Approve the recovery whose number the patient has read out."""
    session, patient = context.session, bytes.fromhex(request.value.patient)
    proposal = await find_by_number(session, patient, request.value.number)
    if request.value.document is not None:
        await record_check(context, patient, proposal.key, request.value.document)
    if session.identity not in proposal.approved_by:
        await client.approve(session, patient, proposal.key)
    return Response(patients=[patient])


async def find_by_number(session: Session, patient: bytes, number: str) -> contract.Recovery:
    """Return the patient's open proposal that has an approval number. Raises Refused `recovery.wrong_number`."""
    approval_number = "".join(filter(str.isdigit, number))
    matching_proposals = [
        proposal
        for proposal in await client.proposals(session, patient)
        if recovery_number(proposal.key) == approval_number
    ]
    if len(matching_proposals) != 1:
        raise RouteError(WRONG_NUMBER(), 422, field="number")
    return matching_proposals[0]


async def cancel(context: Context, request: Request) -> Response:
    """Withdraw the institution's proposal, if it has one."""
    session, patient = context.session, bytes.fromhex(request.value.patient)
    for proposal in await client.proposals(session, patient):
        if proposal.proposer == session.identity:
            await client.cancel(session, patient, proposal.key)
    return Response(patients=[patient])


async def complete_due(context: JobContext) -> None:
    """Complete the recoveries that this institution has approved and whose waiting period has ended."""
    session = context.session
    retry_times: dict[tuple[bytes, bytes], int] = context.state.get("rejected", {})
    retry_times = context.state["rejected"] = {
        recovery: retry_ms for recovery, retry_ms in retry_times.items() if session.clock_ms < retry_ms
    }

    async def complete(recovery: tuple[bytes, bytes]) -> None:
        try:
            await client.complete(session, *recovery)
        except RefusedByLedger:  # An operator can do nothing about this, so it is not a failed item.
            retry_times[recovery] = session.clock_ms + REJECTED_PAUSE_MS

    ready_recoveries = [
        (patient, proposal.key)
        for patient, proposal in await open_recoveries(context, NEW_PROPOSAL_DELAY_MS_MAX)
        if proposal.ready_ms is not None
        and session.identity in proposal.approved_by
        and (patient, proposal.key) not in retry_times
        and proposal.ready_ms <= await session.tip_ms()
    ]
    await JobItems(context, "recovery.complete").for_each(
        ready_recoveries,
        complete,
        lambda recovery: ItemId(b"".join(recovery), recovery[0]),
    )
