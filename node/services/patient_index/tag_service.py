"""The node's service for enrolment tags, which are random values that represent a person in a trial or programme.

The node stores the link from a person's national identifier to each tag. The application's `TagPolicy` decides who may
obtain a tag or delete its link.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from nacl.utils import random

from consilium.appkit import plugins
from consilium.appkit.tag_policy import TagPolicy
from consilium.client.rpc.enrolment_tags import FIND, LOOKUPS, STORE, UNLINK, ScopeValue
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people.representation import require_patient
from consilium.contracts.records.tombstones import patient_erased
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index.api import LookupLogEntry, SignedLookup
from consilium.node.services.patient_index.requests import Requests
from consilium.runtime.cache import ExpiringCache

if TYPE_CHECKING:
    from consilium.node.services.patient_index.tag_table import Link, TagTable

NONCE_BYTES: Final = 32
NONCE_KEPT_MS: Final = 10 * 60 * 1000
"""How long after its last use a nonce stays in memory, so that concurrent enrolments derive the same tag."""
NONCES_MAX: Final = 16_384
UNUSED_KEPT_MS: Final = 7 * DAY_MS
"""The age at which the link from an identifier to an enrolment tag is deleted if no enrolment on the ledger uses that
tag.
"""
SWEEP_INTERVAL_MS: Final = 60 * 60 * 1000


class EnrolmentTagService:
    """Implements `EnrolmentTags`."""

    def __init__(self, requests: Requests) -> None:
        self._requests = requests
        self._lock = threading.Lock()
        self._nonces: ExpiringCache[bytes, bytes] = ExpiringCache(
            NONCES_MAX, NONCE_KEPT_MS / 1_000, lambda: requests.clock() / 1_000
        )
        self._swept_ms = 0

    async def find(
        self, question: SignedLookup, scope: ScopeValue, via: bytes, locator: bytes
    ) -> tuple[bytes | None, bytes]:
        """See `EnrolmentTags`."""
        return await asyncio.to_thread(self._find, question, scope, via, locator)

    async def store(
        self,
        question: SignedLookup,
        scope: ScopeValue,
        locator: bytes,
        tag: bytes,
        directory_locator: bytes | None,
        patient: bytes | None = None,
    ) -> None:
        """See `EnrolmentTags`."""
        await asyncio.to_thread(self._store, question, scope, locator, tag, directory_locator, patient)

    async def lookups(self, question: SignedLookup, scope: ScopeValue) -> tuple[int, list[LookupLogEntry]]:
        """See `EnrolmentTags`."""
        keys = await asyncio.to_thread(self._links_of, question, LOOKUPS, scope)
        return len(keys), await asyncio.to_thread(self._with_table, lambda table: table.lookups(keys))

    async def unlink(self, question: SignedLookup, scope: ScopeValue) -> int:
        """See `EnrolmentTags`."""
        return await asyncio.to_thread(self._unlink, question, scope)

    def assign(self, directory_locator: bytes, patient: bytes) -> None:
        """Assign the enrolment tag links of a newly registered national identifier to the patient's account. This
        blocks.
        """
        self._with_table(lambda table: table.assign(directory_locator, patient))

    def erase(self, patient: bytes) -> None:
        """Delete the links from an erased patient's identifier to their enrolment tags. This blocks."""
        self._with_table(lambda table: table.erase(patient))

    def expire(self, block_ms: int) -> None:
        """Delete old links from identifiers to enrolment tags if no enrolment on the ledger uses the tag. This blocks.

        Ages are measured in block time, so that a node that is catching up deletes no link of a later enrolment.
        """
        if block_ms < self._swept_ms + SWEEP_INTERVAL_MS:
            return

        def is_stale(link: Link) -> bool:
            is_old = link.since_ms + UNUSED_KEPT_MS < block_ms
            return (
                is_old and plugins.tag_policy(link.application) is not None and self._person_of(link) is None
            )

        self._with_table(lambda table: table.delete(table.keys_where(is_stale)))
        self._swept_ms = block_ms

    # Blocking helpers

    def _with_table[T](self, work: Callable[[TagTable], T]) -> T:
        from consilium.node.services.patient_index.tag_table import TagTable

        return self._requests.with_database(lambda database: work(TagTable(database)))

    def _find(
        self, request: SignedLookup, scope: ScopeValue, via: bytes, locator: bytes
    ) -> tuple[bytes | None, bytes]:
        digest, institution = self._requests.from_member(request, FIND, scope.payload(via, locator))
        self._require_need(scope, via, institution)
        link_key, now_ms = self._key(scope, locator), self._requests.clock()
        lookup = LookupLogEntry(now_ms, institution, request.requester)
        return self._with_table(lambda table: table.find(link_key, digest, lookup)), self._nonce(link_key)

    def _store(
        self,
        request: SignedLookup,
        scope: ScopeValue,
        locator: bytes,
        tag: bytes,
        directory_locator: bytes | None,
        patient: bytes | None,
    ) -> None:
        from consilium.node.services.patient_index.tag_table import Link

        requests, scope_id = self._requests, bytes(scope.id)
        payload = scope.payload(locator, tag, directory_locator, patient)
        _, institution = requests.from_member(request, STORE, payload)
        self._require_need(scope, scope_id, institution)
        own_institution = requests.require_wallet().identity
        if institution != own_institution and own_institution not in _policy(scope.application).hosts(
            requests.state(), scope_id
        ):
            raise Refused(
                "patients.no_tag_store",
                f"{own_institution.hex()} does not store tags for {institution.hex()}",
            )
        if patient is not None:
            if patient_erased(requests.state(), patient):
                raise Refused("erasure.erased", patient.hex())
            require_patient(requests.state(), patient)
        link_key, link = (
            self._key(scope, locator),
            Link(scope.application, scope_id, tag, patient, requests.clock()),
        )
        local_locator = directory_locator if institution == own_institution else None
        self._with_table(
            lambda table: table.store(
                link_key, link, local_locator, lambda old_link: self._person_of(old_link) is not None
            )
        )

    def _unlink(self, request: SignedLookup, scope: ScopeValue) -> int:
        link_keys, requests = self._links_of(request, UNLINK, scope), self._requests
        if not _policy(scope.application).may_unlink(
            requests.state(), bytes(scope.id), request.requester, requests.clock()
        ):
            raise Refused("patients.still_enrolled")
        self._with_table(lambda table: table.delete(link_keys))
        with self._lock:
            for link_key in link_keys:
                self._nonces.pop(link_key, None)
        return len(link_keys)

    def _links_of(self, request: SignedLookup, method: str, scope: ScopeValue) -> list[bytes]:
        """Verify a request that a person signed under their pseudonym, and return the row keys of their enrolment tag
        links in this trial or programme.
        """
        pseudonym, scope_id = request.requester, bytes(scope.id)
        is_persons_key = _policy(scope.application).signs_for(
            self._requests.state(), scope_id, pseudonym, request.key
        )
        self._requests.signed(
            request, method, scope.payload(), None if is_persons_key else "patients.bad_signature"
        )
        scope_filter = (scope.application, scope_id)
        return self._with_table(
            lambda table: table.keys_where(lambda link: self._person_of(link) == pseudonym, scope_filter)
        )

    def _require_need(self, scope: ScopeValue, via: bytes, institution: bytes) -> None:
        state, now_ms = self._requests.state(), self._requests.clock()
        if not _policy(scope.application).may_find(state, bytes(scope.id), via, institution, now_ms):
            raise Refused("patients.tag_not_needed", institution.hex())

    def _person_of(self, link: Link) -> bytes | None:
        return _policy(link.application).person_of(self._requests.state(), link.scope, link.tag)

    def _key(self, scope: ScopeValue, locator: bytes) -> bytes:
        return self._with_table(lambda table: table.row_key(scope.application, bytes(scope.id), locator))

    def _nonce(self, link_key: bytes) -> bytes:
        """Return the cached nonce for deriving a person's enrolment tag, or a new random one."""
        with self._lock:
            nonce = self._nonces[link_key] = self._nonces.get(link_key) or random(NONCE_BYTES)
        return nonce


def _policy(application: str) -> TagPolicy:
    policy = plugins.tag_policy(application)
    if policy is None:
        raise Refused("patients.tag_not_needed", f"the application {application} has no enrolment tags")
    return policy
