"""Break-glass access: two licensed clinicians declare an emergency, and another institution reviews it.

Both must sign with the keys bound to their licences, not with session keys. They then request records as usual
(`charts.access`) with an emergency purpose.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from consilium.client.operations.identity.attestation import attested
from consilium.client.operations.network.history import events_of
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.access import (
    access,
    emergency,
    summaries,
)
from consilium.contracts.writing import corrections, writing
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX

PURPOSE: Final = "BTG"
"""The HL7 purpose code for break the glass, a child of `ETREAT`."""
_CORRECTIONS: Final = (corrections.CORRECTED.name, corrections.READ_BEFORE.name)


@dataclass(frozen=True, slots=True)
class Notice:
    """A notification for a patient, derived from a ledger event of type `kind`.

    `glass` is the emergency's id. For records written without a basis, `author` is the institution and `bundle` the
    bundle. For a correction, `record` is the new version and `outdated` the old one.
    """

    time_ms: int
    kind: str
    glass: bytes | None
    transaction: bytes
    subjects: tuple[bytes, ...]
    author: bytes | None = None
    bundle: bytes | None = None
    record: bytes | None = None
    outdated: bytes | None = None


def declaration(
    patient: bytes,
    reason: emergency.Reason,
    credential: bytes,
    not_after_ms: int,
    second_credential: bytes | None,
) -> emergency.Declare:
    """Build an emergency declaration without the second clinician's signature.

    Args:
        patient: The patient's id.
        reason: The coded reason.
        credential: The id of the declaring clinician's licence.
        not_after_ms: When the emergency access ends, in milliseconds since 1970.
        second_credential: The id of the second clinician's licence, or None.

    Returns:
        The body of `emergency.declare`, with a new id.
    """
    return emergency.Declare(new_id(), patient, reason, credential, not_after_ms, second_credential, None)


async def declare(
    session: Session,
    patient: bytes,
    reason: emergency.Reason,
    credential: bytes,
    not_after_ms: int,
    *,
    second: Wallet | None = None,
    second_credential: bytes | None = None,
    second_as: bytes | None = None,
) -> tuple[bytes, Committed]:
    """Declare a break-glass emergency for one patient.

    Args:
        session: The declaring clinician's session.
        patient: The patient's id.
        reason: The coded reason.
        credential: The declaring clinician's licence.
        not_after_ms: When the emergency access ends.
        second: The wallet of the second clinician, who co-signs locally.
        second_credential: The second clinician's licence.
        second_as: The identity that `second` signs for. The default is its own.

    Returns:
        The emergency's id and the committed transaction.

    Raises:
        Refused: `emergency.not_a_clinician`, `emergency.id_taken`, `emergency.bad_period`, and as `Session.submit`.
    """
    body = declaration(patient, reason, credential, not_after_ms, second_credential)
    if second is not None:
        body = attested(session, "emergency.declare", body, second, second_as)
    return body.glass, await session.act("emergency.declare", body, certified=True)


async def close(session: Session, glass: bytes) -> Committed:
    """End an emergency early, as the declaring clinician or their employer.

    Args:
        glass: The emergency's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `emergency.unknown`, `emergency.not_yours`, `emergency.over`, and as `Session.submit`.
    """
    return await session.act("emergency.close", emergency.Close(glass))


async def review(session: Session, glass: bytes, outcome: emergency.Outcome) -> Committed:
    """Record the outcome of an emergency's review. The reviewer must not be either clinician's institution.

    Args:
        glass: The emergency's id.
        outcome: The reviewer's finding.

    Returns:
        The committed transaction.

    Raises:
        Refused: `emergency.unknown`, `emergency.not_independent`, `emergency.reviewed_already`, and as
            `Session.submit`.
    """
    return await session.act("emergency.review", emergency.ReviewEmergency(glass, outcome))


async def report_overdue(session: Session, glass: bytes) -> Committed:
    """Report on the chain that an emergency's review is overdue. Any identity may; nodes also do so automatically.

    Args:
        glass: The emergency's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `emergency.unknown`, `emergency.not_overdue`, `emergency.reported_already`, and as `Session.submit`.
    """
    return await session.act("emergency.report_overdue", emergency.ReportOverdue(glass))


async def glass_of(session: Session, glass: bytes) -> emergency.Glass | None:
    """Return an emergency from certified state, or None if it is unknown.

    Args:
        glass: The emergency's id.

    Returns:
        The state entry, or None.
    """
    return await session.state(emergency.GLASSES, glass)


async def notices_of(rpc: RpcClient, subject: bytes) -> list[Notice]:
    """Return the notifications for a patient, clinician or institution, oldest first.

    They cover emergencies and their reviews, records written without a basis, and corrections of records that the
    subject owns or has read. Alarms about too many declarations go to the clinician and institution, and name no
    emergency.

    Args:
        rpc: The client for a node.
        subject: The id of the patient, clinician or institution.

    Returns:
        The notifications.
    """
    notices: list[Notice] = []
    kinds = (
        *(emergency.DECLARED.name, emergency.CLOSED.name, emergency.REVIEWED.name),
        *(emergency.OVERDUE.name, summaries.OPENED.name, access.NOTICE.name, emergency.RATE_ALARM.name),
        *(writing.WITHOUT_REASON.name, writing.CONFIRMED_BY.name, writing.HIDDEN_BY.name),
        *_CORRECTIONS,
    )
    async for event_entry in events_of(rpc, kinds, subject):
        event = event_entry.event
        notices.append(
            Notice(
                event.time_ms,
                event.kind,
                _emergency_id(event.kind, event.data),
                event.transaction,
                tuple(event.subjects),
                *_author_and_bundle(event.kind, event.data, event.subjects),
                *_corrected_records(event.kind, event.data),
            )
        )
    return notices


def _emergency_id(event_kind: str, event_data: bytes) -> bytes | None:
    match event_kind:
        case emergency.DECLARED.name:
            return codec.decode(event_data, emergency.Declared, EVENT_BYTES_MAX).glass
        case emergency.CLOSED.name:
            return codec.decode(event_data, emergency.Close, EVENT_BYTES_MAX).glass
        case emergency.REVIEWED.name:
            return codec.decode(event_data, emergency.Reviewed, EVENT_BYTES_MAX).glass
        case emergency.OVERDUE.name:
            return codec.decode(event_data, emergency.ReportOverdue, EVENT_BYTES_MAX).glass
        case summaries.OPENED.name:
            return codec.decode(event_data, summaries.SummaryOpened, EVENT_BYTES_MAX).glass
        case access.NOTICE.name:
            return codec.decode(event_data, access.AccessNotice, EVENT_BYTES_MAX).ground
    return None


def _author_and_bundle(
    event_kind: str, event_data: bytes, subjects: Sequence[bytes]
) -> tuple[bytes | None, bytes | None]:
    """Return the author and bundle id from an event about records that were written without authorisation. Return two
    Nones for any other event.
    """
    match event_kind:
        case writing.WITHOUT_REASON.name:
            return subjects[1], codec.decode(event_data, writing.Recorded, EVENT_BYTES_MAX).bundle
        case writing.CONFIRMED_BY.name | writing.HIDDEN_BY.name:
            decision = codec.decode(event_data, writing.Decided, EVENT_BYTES_MAX)
            return decision.author, decision.bundle
    return None, None


def _corrected_records(event_kind: str, event_data: bytes) -> tuple[bytes | None, bytes | None]:
    """Return the new and old record from a correction notification, otherwise two Nones."""
    if event_kind not in _CORRECTIONS:
        return None, None
    correction = codec.decode(event_data, corrections.Corrected, EVENT_BYTES_MAX)
    return correction.record, correction.outdated
