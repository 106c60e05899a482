"""See who at an institution gets notices about a patient, and stop or resume those notices.

The calls are encrypted, and only that institution stores the choice. Nothing about it reaches the ledger.
"""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.client.patient_calls import PatientChannel
from consilium.client.session import Session
from consilium.ledger.errors import Refused

SERVICE: Final = "following"
"""The name that these calls have in place of an application's."""


class Follower(msgspec.Struct, frozen=True):
    """A clinician's hexadecimal id, or an empty string for a team, and why they follow the patient.

    `reason` is `care-plan`, `family-doctor`, `order` or `referral`.
    """

    clinician: str
    reason: str
    since_ms: int


class Following(msgspec.Struct, frozen=True):
    """An institution's followers of a patient. If `stopped_ms` is set, none of them gets notices."""

    followers: list[Follower]
    stopped_ms: int | None
    may_resume: bool
    revision: int


class Choice(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to stop or resume. It must name the current `revision`, so a replay has no effect."""

    is_stopped: bool
    revision: int


async def show(session: Session, institution: bytes, patient: bytes | None = None) -> Following:
    """Return who follows a patient at an institution. The default patient is the session's own.

    A representative does not see those who follow a sensitive plan or order. Raises as `PatientChannel` does.
    """
    return await _call(await _channel(session, institution, patient), "show")


async def change(
    session: Session, institution: bytes, patient: bytes | None = None, *, is_stopped: bool
) -> Following:
    """Stop or resume an institution's notices about a patient.

    Raises Refused as `PatientChannel` does, `representation.not_appointed` if a representative tries to undo the
    patient's own stop, and `rpc.busy` if another device has just changed the choice.
    """
    channel = await _channel(session, institution, patient)
    following = await _call(channel, "set", Choice(is_stopped, (await _call(channel, "show")).revision))
    if (following.stopped_ms is not None) != is_stopped:
        raise Refused("rpc.busy", "another device changed the choice at the same time")
    return await _call(channel, "show")


async def _channel(session: Session, institution: bytes, patient: bytes | None) -> PatientChannel:
    return await PatientChannel.open(session, SERVICE, institution, patient)


async def _call(channel: PatientChannel, name: str, choice: Choice | None = None) -> Following:
    return msgspec.json.decode(await channel.call(name, choice), type=Following)
