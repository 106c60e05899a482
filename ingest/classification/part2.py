"""Detect authors that are 42 CFR Part 2 programmes, whose records are substance use records by law.

The status comes from a ledger credential, not from an import option. The credential belongs to the institution, or
to a practitioner whose ledger identity appears in the file.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network.history import events_of
from consilium.client.session import Session
from consilium.client.wallet.did import parse_did
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import credentials
from consilium.ingest.classification.classifier import Author
from consilium.ingest.validation.bundle import Bundle
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.transaction import identity_of

PART2: Final = "part2"
_STANDING: Final = (None, "credential.unknown")
"""`credential.unknown` counts as valid, because certified state lags one block behind a new credential."""
_PRACTITIONERS: Final = ("Practitioner", "PractitionerRole")


class Part2Lookup:
    """Looks up Part 2 credentials on the ledger, caching the result for each identity."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._known: dict[bytes, bool] = {}

    async def author_of(self, bundle: Bundle) -> Author:
        """Return the Part 2 status of the session's institution and of the bundle's practitioners."""
        if await self._is_program(self._session.identity):
            return Author(is_part2=True)
        named = _practitioners(bundle)
        return Author(
            part2_references=frozenset([one for one in named if await self._is_program(named[one])])
        )

    async def _is_program(self, identity: bytes) -> bool:
        if identity not in self._known:
            self._known[identity] = await is_program(self._session, identity)
        return self._known[identity]


async def is_program(session: Session, identity: bytes) -> bool:
    """Return whether an identity (16 bytes) holds a valid Part 2 credential."""
    state, now_ms = CertifiedState(session.rpc), await session.tip_ms()
    async for item in events_of(session.rpc, (credentials.ISSUED.name,), identity):
        issued = codec.decode(item.event.data, credentials.IssueCredential, EVENT_BYTES_MAX)
        if issued.subject == identity and issued.kind == PART2:
            asked = partial(
                credentials.problem_of,
                credential=issued.credential,
                subject=identity,
                kind=PART2,
                time_ms=now_ms,
            )
            if await state.judge(asked) in _STANDING:
                return True
    return False


def _practitioners(bundle: Bundle) -> dict[str, bytes]:
    """Map references to ledger identities, for the bundle's practitioners that state one."""
    found: dict[str, bytes] = {}
    for entry in bundle.entries:
        if entry.resource_type not in _PRACTITIONERS:
            continue
        identity = _identity(json.loads(entry.raw))
        if identity is not None:
            references = (entry.full_url, entry.resource_id and f"{entry.resource_type}/{entry.resource_id}")
            found.update((reference, identity) for reference in references if reference)
    return found


def _identity(practitioner: Mapping[str, Any]) -> bytes | None:
    for one in practitioner.get("identifier", []):
        system, value = one.get("system"), str(one.get("value", ""))
        if value.startswith("did:key:"):
            try:
                return identity_of(parse_did(value).key)
            except Refused:
                continue
        if system == IDENTITY_SYSTEM and len(value) == 2 * ID_BYTES:
            try:
                return bytes.fromhex(value)
            except ValueError:
                continue
    return None
