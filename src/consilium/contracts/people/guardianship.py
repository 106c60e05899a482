"""The representation contract of protocol version 7, in which two institutions can end a guardianship.

For example, a court ends a parent's custody. The hospital sends `representation.end`, which records its request. When
the authority sends the same operation within REQUEST_MS, the guardianship ends. The reason stays off the chain.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
    amended,
)
from consilium.contracts.kernel.switches import has_strict_powers
from consilium.contracts.people import blocks, identity, representation, suspensions
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

REQUEST_MS: Final = 30 * DAY_MS
"""How long the first institution's request waits for a second one."""


class EndGuardianship(codec.Wire, frozen=True):
    """`representation.end`: an institution asks to end a guardianship.

    The guardianship ends when a second institution asks within 30 days. The guardian cannot be one of the two.
    """

    patient: fields.Patient
    guardian: fields.Proxy


class EndRequest(codec.Wire, frozen=True):
    """The first institution's request to end a guardianship, and the block time at which the request expires."""

    guardian: fields.Proxy
    institution: fields.Who
    not_after: fields.Instant


class EndOutcome(codec.Wire, frozen=True):
    """The result of `representation.end`: whether the guardianship has ended, or still needs a second institution."""

    has_ended: Annotated[bool, fields.OUTCOME]


END_REQUESTS: Final = Slot(keys.ENDING, (ID_BYTES, ID_BYTES), EndRequest, 128)
END_REQUESTED: Final = EventKind("representation.end_requested", EndRequest)


def pending_request(state: StateReader, patient: bytes, guardian: bytes, time_ms: int) -> EndRequest | None:
    """Return the request to end this guardianship, unless it has expired or its institution is suspended."""
    request = END_REQUESTS.get(state, patient, guardian)
    if request is None or request.not_after <= time_ms:
        return None
    return request if identity.standing(state, request.institution) is None else None


def is_guardian(state: StateReader, patient: bytes, person: bytes, time_ms: int) -> bool:
    """Return whether a person has a guardianship that institutions can end, even if it is blocked or suspended."""
    guardians = representation.current(
        representation.account_of(state, patient), representation.GUARDIAN, time_ms
    )
    is_appointed = any(guardian.identity == person for guardian in guardians)
    return is_appointed or _suspension_without(state, patient, person) is not None


def _end(body: EndGuardianship, context: OperationContext) -> EndOutcome:
    state, sender = context.state, context.sender
    if identity.require(state, sender).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", sender.hex())
    if sender == body.guardian:
        raise Refused("attestation.not_independent", "a guardian resigns with `representation.dismiss`")
    if not is_guardian(state, body.patient, body.guardian, context.time_ms):
        raise Refused("representation.not_appointed", body.guardian.hex())
    first_request = pending_request(state, body.patient, body.guardian, context.time_ms)
    if first_request is None or first_request.institution == sender:
        request = EndRequest(body.guardian, sender, context.time_ms + REQUEST_MS)
        END_REQUESTS.put(state, request, body.patient, body.guardian)
        END_REQUESTED.emit(context, [body.patient, sender], request)
        return EndOutcome(has_ended=False)
    state.delete(END_REQUESTS.key(body.patient, body.guardian))
    if (remaining_suspension := _suspension_without(state, body.patient, body.guardian)) is not None:
        suspensions.SUSPENSIONS.put(state, remaining_suspension, body.patient)
    if is_guardian(state, body.patient, body.guardian, context.time_ms):
        representation.remove(representation.Dismiss(body.patient, body.guardian), context)
    else:
        event = representation.RepresentationChanged(body.guardian, representation.GUARDIAN, context.time_ms)
        representation.DISMISSED.emit(context, [body.patient, body.guardian], event)
    return EndOutcome(has_ended=True)


def _suspension_without(state: StateReader, patient: bytes, guardian: bytes) -> suspensions.Suspension | None:
    """Return the patient's suspension without this guardian, or None if the guardian does not await confirmation."""
    suspension = suspensions.SUSPENSIONS.get(state, patient)
    if suspension is None or suspension.generation != representation.account_of(state, patient).generation:
        return None
    others = [
        appointee
        for appointee in suspension.representatives
        if (appointee.identity, appointee.capacity) != (guardian, representation.GUARDIAN)
    ]
    return (
        None
        if others == suspension.representatives
        else msgspec.structs.replace(suspension, representatives=others)
    )


def _appoint(body: representation.Appoint, context: OperationContext) -> None:
    representation.appoint(body, context)
    state, time_ms = context.state, context.time_ms
    is_manager = context.sender != body.patient
    if (
        is_manager
        and has_strict_powers(state, time_ms)
        and blocks.is_blocked(state, context.sender, body.patient, time_ms)
    ):
        raise Refused("representation.not_the_patient", "the patient has blocked this institution")


REPRESENTATION: Final = replace(
    representation.CONTRACT,
    operations=(
        *amended(representation.CONTRACT, {"representation.appoint": _appoint}).operations,
        OperationSpec(
            "representation.end", EndGuardianship, _end, EndOutcome, rank=Rank.TAKES_RIGHTS, quota=Quota.CARE
        ),
    ),
    slots=(*representation.CONTRACT.slots, END_REQUESTS),
    events=(*representation.CONTRACT.events, END_REQUESTED),
)
