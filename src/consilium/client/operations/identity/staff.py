"""Look up practitioners' display names, which their institutions disclose to the patients concerned.

    names = await names_of(session, [line.reader for line in log])
    names[reader].name  # Dr. Ada Miller

The institution signs its response. A failed lookup raises no error; the practitioner is then shown by id.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from consilium.client.operations.network.history import in_parts
from consilium.client.request_keys import request_key
from consilium.client.rpc.staff import staff_names
from consilium.client.rpc.staff_names import PRACTITIONERS_MAX, StaffNamesRequest, names_digest
from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused

WAIT_S: Final = 4.0
"""The timeout for an institution's response."""


@dataclass(frozen=True, slots=True)
class DisplayName:
    """A practitioner's display name (up to 64 characters of any script) and the institution that supplied it."""

    name: str
    institution: bytes


Called = DisplayName  # Earlier releases use this name.


async def names_of(
    session: Session, people: Iterable[bytes], patients: Sequence[bytes] = ()
) -> dict[bytes, DisplayName]:
    """Return the display names that institutions disclose for these practitioners, omitting the rest.

    Args:
        people: The practitioners' ids.
        patients: The patients on whose behalf the session asks. The default is its own identity.

    Returns:
        The names by practitioner id. An institution that fails or responds too late is skipped.
    """
    unique_ids = list(dict.fromkeys(people))
    identities = await in_parts(
        unique_ids, lambda practitioner: session.state(identity.IDENTITIES, practitioner)
    )
    staff_by_institution: dict[bytes, list[bytes]] = {}
    for practitioner, identity_state in zip(unique_ids, identities, strict=True):
        if (
            identity_state is not None
            and identity_state.kind == identity.PRACTITIONER
            and identity_state.sponsor is not None
        ):
            staff_by_institution.setdefault(identity_state.sponsor, []).append(practitioner)
    batches = [
        (institution, employees[start : start + PRACTITIONERS_MAX])
        for institution, employees in staff_by_institution.items()
        for start in range(0, len(employees), PRACTITIONERS_MAX)
    ]
    batch_results = await in_parts(
        batches, lambda batch: _names_or_empty(session, *batch, tuple(patients) or (session.identity,))
    )
    return {
        practitioner: display_name
        for batch_names in batch_results
        for practitioner, display_name in batch_names.items()
    }


async def _names_or_empty(
    session: Session, institution: bytes, practitioner_ids: list[bytes], patients: tuple[bytes, ...]
) -> dict[bytes, DisplayName]:
    try:
        async with asyncio.timeout(WAIT_S):
            return await _request_names(session, institution, practitioner_ids, patients)
    except Refused, TimeoutError:
        return {}


async def _request_names(
    session: Session, institution: bytes, practitioner_ids: list[bytes], patients: tuple[bytes, ...]
) -> dict[bytes, DisplayName]:
    signing_key = await request_key(session)
    request = StaffNamesRequest(
        session.identity, signing_key.public, patients, tuple(practitioner_ids), session.clock_ms
    )
    digest = request.digest(session.chain_id, institution)
    request = replace(request, signature=signing_key.sign(digest))
    employer = await session.identity_of(institution)
    response = await staff_names(session.rpc, institution, employer.encryption_key, request)
    key_entry = await session.state(identity.KEYS, response.key)
    is_institution_key = key_entry is not None and key_entry.identity == institution
    if not is_institution_key or not verify(
        response.key, names_digest(digest, response.names), response.signature
    ):
        raise Refused("staff.bad_answer", institution.hex())
    requested_ids = set(practitioner_ids)
    return {
        staff_name.practitioner: DisplayName(staff_name.name, institution)
        for staff_name in response.names
        if staff_name.practitioner in requested_ids and staff_name.name
    }
