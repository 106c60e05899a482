"""Tell from ledger state whether a practitioner has a valid licence, had one, or never had one."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import StrEnum
from functools import partial

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network.history import events_of
from consilium.client.session import Session
from consilium.contracts.people import credentials, licences
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader


class Licence(StrEnum):
    """The state of a person's professional licences."""

    NEVER = "never"
    VALID = "valid"
    ENDED = "ended"


def issued_licences(event_bodies: Iterable[bytes], practitioner: bytes) -> list[bytes]:
    """Return the ids of a practitioner's licences among the bodies of `credential.issued` events."""
    issuances = (codec.decode(body, credentials.IssueCredential, EVENT_BYTES_MAX) for body in event_bodies)
    return [
        issuance.credential
        for issuance in issuances
        if (issuance.subject, issuance.kind) == (practitioner, credentials.LICENCE)
    ]


def licence_state(
    practitioner: bytes, unindexed_ids: Collection[bytes], time_ms: int, state: StateReader
) -> Licence:
    """Return the state of a practitioner's licences.

    The ledger indexes licences from protocol version 5. For a practitioner without an entry in that index, pass the
    result of `issued_licences` as `unindexed_ids`.
    """
    index = licences.LICENCES.get(state, practitioner)
    licence_ids = unindexed_ids if index is None else [licence.credential for licence in index.unrevoked]
    problems = {
        credentials.problem_of(state, licence_id, practitioner, credentials.LICENCE, time_ms)
        for licence_id in licence_ids
    }
    if None in problems:
        return Licence.VALID
    # An event appears one block before the state that contains its licence.
    return Licence.NEVER if index is None and problems <= {"credential.unknown"} else Licence.ENDED


async def licence_of(session: Session, practitioner: bytes) -> Licence:
    """Ask the session's node for the state of a practitioner's licences. Raises Refused `rpc.*`."""
    unindexed_ids = []
    if await session.state(licences.LICENCES, practitioner) is None:
        events = events_of(session.rpc, (credentials.ISSUED.name,), practitioner)
        unindexed_ids = issued_licences([entry.event.data async for entry in events], practitioner)
        if not unindexed_ids:
            return Licence.NEVER
    rule = partial(licence_state, practitioner, unindexed_ids, await session.tip_ms())
    return await CertifiedState(session.rpc).judge(rule)
