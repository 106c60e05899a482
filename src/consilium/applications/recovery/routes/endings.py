"""End a guardianship in the institution's name. The ledger ends it once a second institution has asked too."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

import msgspec

from consilium.appkit import Context, Request, Response
from consilium.applications.recovery.routes.patients import Id, require_own_patient
from consilium.client import Bookmark, CertifiedState, Session, events_of
from consilium.contracts.api import guardianship
from consilium.ledger.api import OPERATION_BODY_BYTES_MAX, codec


class Ending(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to end a guardianship."""

    patient: Id
    guardian: Id


class EndingOutcome(msgspec.Struct, frozen=True):
    """Whether the guardianship has ended. If it has not, a second institution must ask too."""

    has_ended: bool


class PendingEnding(msgspec.Struct, frozen=True):
    """A request that waits for a second institution. Names are empty if this institution does not know them."""

    patient: str
    patient_name: str
    guardian: str
    guardian_name: str
    institution: str
    is_ours: bool


@dataclass(slots=True)
class _WatchedRequests:
    """The time at which the latest request lapses, by patient and guardian, for the events up to `bookmark`."""

    bookmark: str | None = None
    lapse_times_ms: dict[tuple[bytes, bytes], int] = field(default_factory=dict)
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


async def end(context: Context, request: Request) -> Response:
    """Ask to end the guardianship of one of the institution's patients, or confirm another institution's request."""
    session = context.session
    patient, guardian = bytes.fromhex(request.value.patient), bytes.fromhex(request.value.guardian)
    if await _requester(session, patient, guardian) is None or not await context.visible([patient]):
        await require_own_patient(context, request.value.patient)
    await session.act("representation.end", guardianship.EndGuardianship(patient, guardian), certified=True)
    return Response(EndingOutcome(not await _is_guardian(session, patient, guardian)), patients=[patient])


async def worklist(context: Context, request: Request) -> Response:
    """List the network's requests to end a guardianship that wait for a second institution."""
    session, guardianships = context.session, await _requested_endings(context)
    visible_patients = await context.visible({patient for patient, _ in guardianships})
    rows: list[PendingEnding] = []
    named_patients: set[bytes] = set()
    for patient, guardian in guardianships:
        if patient not in visible_patients or not await _is_guardian(session, patient, guardian):
            continue
        if (institution := await _requester(session, patient, guardian)) is None:
            continue
        names = await context.names([patient, guardian])
        named_patients |= {patient, *names}
        rows.append(
            PendingEnding(
                patient=patient.hex(),
                patient_name=names.get(patient, ""),
                guardian=guardian.hex(),
                guardian_name=names.get(guardian, ""),
                institution=context.institution_name(institution),
                is_ours=institution == session.identity,
            )
        )
    return Response(rows, patients=sorted(named_patients))


async def _requested_endings(context: Context) -> list[tuple[bytes, bytes]]:
    """Return the patient and the guardian of each request that has not lapsed. Each event is read only once."""
    watch: _WatchedRequests = context.state.setdefault("guardian endings", _WatchedRequests())
    rpc, kinds = context.session.rpc, [guardianship.END_REQUESTED.name]
    async with watch.lock:
        bookmark = await Bookmark.resume(rpc, watch.bookmark)
        async for logged_event in events_of(rpc, kinds, None, bookmark.position):
            end_request = codec.decode(
                logged_event.event.data, guardianship.EndRequest, OPERATION_BODY_BYTES_MAX
            )
            watch.lapse_times_ms[logged_event.event.subjects[0], end_request.guardian] = end_request.not_after
            bookmark = bookmark.at(logged_event.cursor)
        watch.bookmark, now_ms = str(bookmark), await context.session.tip_ms()
        watch.lapse_times_ms = {
            people: lapse_ms for people, lapse_ms in watch.lapse_times_ms.items() if now_ms < lapse_ms
        }
        return list(watch.lapse_times_ms)


async def _requester(session: Session, patient: bytes, guardian: bytes) -> bytes | None:
    """Return the institution whose request to end this guardianship is waiting, or None."""
    now_ms = await session.tip_ms()
    end_request = await CertifiedState(session.rpc).judge(
        lambda state: guardianship.pending_request(state, patient, guardian, now_ms)
    )
    return None if end_request is None else end_request.institution


async def _is_guardian(session: Session, patient: bytes, guardian: bytes) -> bool:
    now_ms = await session.tip_ms()
    return await CertifiedState(session.rpc).judge(
        lambda state: guardianship.is_guardian(state, patient, guardian, now_ms)
    )
