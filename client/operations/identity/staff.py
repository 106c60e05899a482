"""What people are called on whom the ledger has an id: their institution says it, to the patients whom they concern.

    called = await names_of(session, [line.reader for line in log])
    called[reader].name                                             # Dr. Ada Miller

It is the institution's word, signed. Nothing fails without it: who is not named stays an id.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from consilium.client.operations.network.history import in_parts
from consilium.client.rpc.staff import staff_names
from consilium.client.rpc.staff_names import PRACTITIONERS_MAX, Question, names_digest
from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused

WAIT_S: Final = 4.0
"""So long an institution has to say who its people are."""


@dataclass(frozen=True, slots=True)
class Called:
    """What an institution calls somebody who works for it: its own text, up to 64 characters of any script."""

    name: str
    institution: bytes


async def names_of(
    session: Session, people: Iterable[bytes], patients: Sequence[bytes] = ()
) -> dict[bytes, Called]:
    """Those of these people whom their institutions name to the session's identity. `patients` are those for whom it
    speaks and asks, itself where none is given."""
    asked = list(dict.fromkeys(people))
    entries = await in_parts(asked, lambda one: session.state(identity.IDENTITIES, one))
    staff: dict[bytes, list[bytes]] = {}
    for who, entry in zip(asked, entries, strict=True):
        if entry is not None and entry.kind == identity.PRACTITIONER and entry.sponsor is not None:
            staff.setdefault(entry.sponsor, []).append(who)
    parts = [
        (institution, own[start : start + PRACTITIONERS_MAX])
        for institution, own in staff.items()
        for start in range(0, len(own), PRACTITIONERS_MAX)
    ]
    found = await in_parts(parts, lambda one: _named(session, *one, tuple(patients) or (session.identity,)))
    return {who: called for part in found for who, called in part.items()}


async def _named(
    session: Session, institution: bytes, people: list[bytes], patients: tuple[bytes, ...]
) -> dict[bytes, Called]:
    try:
        async with asyncio.timeout(WAIT_S):
            return await _asked(session, institution, people, patients)
    except (Refused, TimeoutError):
        return {}


async def _asked(
    session: Session, institution: bytes, people: list[bytes], patients: tuple[bytes, ...]
) -> dict[bytes, Called]:
    signing = session.wallet.signing
    question = Question(session.identity, signing.public, patients, tuple(people), session.clock_ms)
    digest = question.digest(session.chain_id, institution)
    question = replace(question, signature=signing.sign(digest))
    employer = await session.identity_of(institution)
    said = await staff_names(session.rpc, institution, employer.encryption_key, question)
    key = await session.state(identity.KEYS, said.key)
    is_theirs = key is not None and key.identity == institution
    if not is_theirs or not verify(said.key, names_digest(digest, said.names), said.signature):
        raise Refused("staff.bad_answer", institution.hex())
    wanted = set(people)
    return {
        one.practitioner: Called(one.name, institution)
        for one in said.names
        if one.practitioner in wanted and one.name
    }
