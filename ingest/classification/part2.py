"""Who of those that wrote a file is a program under 42 CFR Part 2: what it writes is about substance use, by law.

Nobody says so at an import: a credential on the ledger does, of the institution, or of a practitioner whom the file
names by their identity there.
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
"""Certified state is a block behind: it does not know yet what the newest block issued."""
_PRACTITIONERS: Final = ("Practitioner", "PractitionerRole")


class Programs:
    """Asks the ledger, and of each identity once."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._known: dict[bytes, bool] = {}

    async def author_of(self, bundle: Bundle) -> Author:
        """Whether the session's institution is such a program, and which practitioners of the bundle are."""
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
    """Whether a credential that stands says so of an identity (16 bytes)."""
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
    """Reference -> identity on the ledger, of the practitioners in a bundle that say theirs."""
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
