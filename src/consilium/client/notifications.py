"""Notify a patient by Web Push or email that the portal has an update. A notification never says what the update is."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Final

import structlog

from consilium.client import patient_requests
from consilium.client.certified_state import CertifiedState
from consilium.client.custody import institutions
from consilium.client.rpc.patient_requests import (
    CONFIGURE_NOTIFICATIONS,
    NOTIFY,
    Accepted,
    NotificationChange,
    NotificationSettings,
)
from consilium.client.session import Session
from consilium.contracts.people import identity, representation
from consilium.ledger.errors import Refused

NOTIFY_TIMEOUT_S: Final = 5.0

_log = structlog.get_logger("consilium.notifications")


async def notify(session: Session, patient: bytes, *, representatives: bool = True) -> bool:
    """Notify a person of an update that is not on the ledger, such as a message. Nobody is notified for a patient
    who has died.

    Args:
        session: An institution's session.
        patient: The person to notify.
        representatives: Whether to notify the patient's guardians and delegates too, unless they are blocked.

    Returns:
        False if a node did not accept the call in time. The result does not say whether anybody has subscribed.
    """
    try:
        async with asyncio.timeout(NOTIFY_TIMEOUT_S):
            recipients = [patient, *(await _representatives(session, patient) if representatives else ())]
            return all(await asyncio.gather(*(_notify(session, recipient) for recipient in recipients)))
    except (Refused, TimeoutError) as error:
        _log.warning("notifications.not_queued", code=getattr(error, "code", "rpc.timeout"))
        return False


async def _representatives(session: Session, patient: bytes) -> list[bytes]:
    now_ms = session.clock_ms
    acting = await CertifiedState(session.rpc).judge(
        lambda state: representation.acting(state, patient, now_ms)
    )
    return [representative.identity for representative in acting]


async def _notify(session: Session, person_id: bytes) -> bool:
    try:
        nodes = await institutions.discover(session.rpc)
        home_institution = await _home_institution(session, person_id, nodes)
        await patient_requests.send(
            session, home_institution, NOTIFY, person_id, b"", Accepted, nodes[home_institution]
        )
    except Refused as refusal:
        if refusal.code == "records.not_a_patient":
            return True  # A representative can be an institution, which has no subscriptions.
        _log.warning("notifications.not_queued", code=refusal.code)
        return False
    return True


async def configure(session: Session, change: NotificationChange) -> NotificationSettings:
    """Show or change the notification settings of the session's patient. Raises Refused `notifications.*`."""
    nodes = await institutions.discover(session.rpc)
    home_institution = await _home_institution(session, session.identity, nodes)
    return await patient_requests.send(
        session,
        home_institution,
        CONFIGURE_NOTIFICATIONS,
        session.identity,
        change,
        NotificationSettings,
        nodes[home_institution],
    )


async def _home_institution(session: Session, person_id: bytes, member_ids: Collection[bytes]) -> bytes:
    """Return the institution that notifies a person: the one that enrolled them, or else the first member."""
    person_identity = await session.state(identity.IDENTITIES, person_id)
    return (
        person_identity.sponsor
        if person_identity and person_identity.sponsor and person_identity.sponsor in member_ids
        else min(member_ids)
    )
