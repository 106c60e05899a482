"""Look up practitioners' display names, which their institutions disclose to the patients concerned.

    called = await names_of(session, [line.reader for line in log])
    called[reader].name  # Dr. Ada Miller

The institution signs its response. A failed lookup raises no error; the practitioner is then shown by id.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from consilium.client.operations.network.history import in_parts
from consilium.client.rpc.staff import staff_names
from consilium.client.rpc.staff_names import PRACTITIONERS_MAX, StaffNamesRequest, names_digest
from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused

WAIT_S: Final = 4.0
"""The timeout for an institution's response."""


@dataclass(frozen=True, slots=True)
class Called:
    """A practitioner's display name (up to 64 characters of any script) and the institution that supplied it."""

    name: str
    institution: bytes


async def names_of(
    session: Session, people: Iterable[bytes], patients: Sequence[bytes] = ()
) -> dict[bytes, Called]:
    """Return the display names that institutions disclose for these practitioners, omitting the rest.

    Args:
        people: The practitioners' ids.
        patients: The patients on whose behalf the session asks. The default is its own identity.

    Returns:
        The names by practitioner id. An institution that fails or responds too late is skipped.
    """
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
    question = StaffNamesRequest(session.identity, signing.public, patients, tuple(people), session.clock_ms)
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
