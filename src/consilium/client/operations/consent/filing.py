"""Decline the chart entries that an institution's applications file for prescriptions and visits.

The choice travels in an encrypted call, and only that institution stores it. Nothing about it reaches the ledger.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated, Final, Literal

import msgspec

from consilium.client.patient_calls import PatientChannel
from consilium.client.session import Session
from consilium.ledger.errors import Refused

SERVICE: Final = "filing"
"""The name that these calls have in place of an application's."""

Topic = Literal["medications", "visits"]
Topics = Annotated[list[Topic], msgspec.Meta(max_length=2)]


class Choice(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The topics that a patient has declined. A change must name the current `revision`, so a replay has no effect."""

    declined: Topics
    revision: int


async def declined(session: Session, institution: bytes) -> list[Topic]:
    """Return the topics that the session's patient has declined at an institution. Raises as `PatientChannel` does."""
    return (await _call(await PatientChannel.open(session, SERVICE, institution), "show")).declined


async def change(
    session: Session, institution: bytes, *, decline: Collection[Topic] = (), allow: Collection[Topic] = ()
) -> list[Topic]:
    """Decline or allow topics at an institution, and return those that are now declined.

    Raises Refused as `PatientChannel` does, and `rpc.busy` if another device has just changed the choice.
    """
    channel = await PatientChannel.open(session, SERVICE, institution)
    current = await _call(channel, "show")
    topics = sorted({*current.declined, *decline}.difference(allow))
    if (await _call(channel, "set", Choice(topics, current.revision))).declined != topics:
        raise Refused("rpc.busy", "another device changed the choice at the same time")
    return topics


async def _call(channel: PatientChannel, name: str, choice: Choice | None = None) -> Choice:
    return msgspec.json.decode(await channel.call(name, choice), type=Choice)
