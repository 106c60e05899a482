"""Detect authors that are 42 CFR Part 2 programmes, whose records are substance use records by law.

The status comes from the node's setting `intake.part2_programmes` or from a ledger credential, not from an import
option. It belongs to the institution, or to a practitioner whose ledger identity appears in the file.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from consilium.client.certified_state import CertifiedState
from consilium.client.events import Bookmark, events_of
from consilium.client.rpc import Cursor, RpcClient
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
from consilium.runtime.batching import WAITING_CALLS_MAX, Batcher
from consilium.runtime.cache import ExpiringCache

PART2: Final = "part2"
IDENTITIES_MAX: Final = 10_000
DECLARED_METHOD: Final = "staff.programmes"
DECLARED_LIFE_S: Final = 10.0
_VALID_RESULTS: Final = (None, "credential.unknown")
"""`credential.unknown` counts as valid, because certified state lags one block behind a new credential."""
_PRACTITIONERS: Final = ("Practitioner", "PractitionerRole")


class IssuedCredentials:
    """A cache of the Part 2 credentials that were ever issued to each identity. A long-running importer shares one
    instance.

    An institution has an event for every record that it writes, so each lookup resumes where the previous one ended
    instead of scanning all events again.
    """

    def __init__(self, rpc: RpcClient) -> None:
        self._rpc = rpc
        self._cache: dict[bytes, tuple[Bookmark, set[bytes]]] = {}
        self._lookups = Batcher(self._look_up, WAITING_CALLS_MAX, "rpc.busy")
        self._declared: ExpiringCache[str, list[str]] = ExpiringCache(1, DECLARED_LIFE_S)

    async def is_declared(self, identity: bytes) -> bool:
        """Return whether the node's configuration names an identity as a programme. Raises Refused `rpc.*`.

        The node is the only source, so that gateways, commands and the SDK cannot disagree.
        """
        if (declared_ids := self._declared.get(DECLARED_METHOD)) is None:
            try:
                # With the token, the first node is the member's own. Another node would not know its programmes.
                declared_ids = await self._rpc.ask(
                    DECLARED_METHOD, {}, list[str], privileged=self._rpc.has_token
                )
            except Refused as refusal:
                if refusal.code != "rpc.unknown_method":
                    raise
                declared_ids = []  # An earlier release has no such setting.
            self._declared[DECLARED_METHOD] = declared_ids
        return identity.hex() in declared_ids

    async def of(self, identity: bytes) -> set[bytes]:
        """Return the ids of an identity's credentials, whether or not they are still valid."""
        return await self._lookups.call(identity)

    async def _look_up(self, identities: list[bytes]) -> list[set[bytes]]:
        if len(self._cache) > IDENTITIES_MAX:
            self._cache.clear()
        for identity in set(identities):
            stored_bookmark, credential_ids = self._cache.get(identity, (None, set[bytes]()))
            bookmark = await Bookmark.resume(
                self._rpc, None if stored_bookmark is None else str(stored_bookmark)
            )
            height = await self._rpc.certified_height()
            async for event_entry in events_of(
                self._rpc, (credentials.ISSUED.name,), identity, bookmark.position
            ):
                issuance = codec.decode(event_entry.event.data, credentials.IssueCredential, EVENT_BYTES_MAX)
                if issuance.subject == identity and issuance.kind == PART2:
                    credential_ids = credential_ids | {issuance.credential}
            self._cache[identity] = bookmark.at(Cursor(height + 1, -1)), credential_ids
        return [self._cache[identity][1] for identity in identities]


class Part2Lookup:
    """Looks up Part 2 credentials on the ledger, caching the result for each identity."""

    def __init__(self, session: Session, issued_credentials: IssuedCredentials | None = None) -> None:
        self._session = session
        self._issued_credentials = issued_credentials or IssuedCredentials(session.rpc)
        self._status_by_identity: dict[bytes, bool] = {}

    async def author_of(self, bundle: Bundle) -> Author:
        """Return the Part 2 status of the session's institution and of the bundle's practitioners."""
        if await self.is_program(self._session.identity):
            return Author(is_part2=True)
        identities_by_reference = _practitioners(bundle)
        return Author(
            part2_references=frozenset(
                [
                    reference
                    for reference in identities_by_reference
                    if await self.is_program(identities_by_reference[reference])
                ]
            )
        )

    async def is_program(self, identity: bytes) -> bool:
        """Return whether an institution or a practitioner is a declared programme or has a valid credential."""
        if identity not in self._status_by_identity:
            is_declared = await self._issued_credentials.is_declared(identity)
            self._status_by_identity[identity] = is_declared or await self._holds_valid(identity)
        return self._status_by_identity[identity]

    async def _holds_valid(self, identity: bytes) -> bool:
        state = CertifiedState(self._session.rpc)
        for credential_id in await self._issued_credentials.of(identity):
            check_credential = partial(
                credentials.problem_of,
                credential=credential_id,
                subject=identity,
                kind=PART2,
                time_ms=await self._session.tip_ms(),
            )
            if await state.judge(check_credential) in _VALID_RESULTS:
                return True
        return False


def _practitioners(bundle: Bundle) -> dict[str, bytes]:
    """Map references to ledger identities, for the bundle's practitioners that state one."""
    identities_by_reference: dict[str, bytes] = {}
    for entry in bundle.entries:
        if entry.resource_type not in _PRACTITIONERS:
            continue
        identity = _identity(json.loads(entry.raw))
        if identity is not None:
            references = (entry.full_url, entry.resource_id and f"{entry.resource_type}/{entry.resource_id}")
            identities_by_reference.update((reference, identity) for reference in references if reference)
    return identities_by_reference


def _identity(practitioner: Mapping[str, Any]) -> bytes | None:
    for identifier in practitioner.get("identifier", []):
        system, value = identifier.get("system"), str(identifier.get("value", ""))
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
