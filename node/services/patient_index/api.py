"""The patient discovery part of the node's API (`node.rpc.api`).

Callers outside the node's institution sign each request (`client.rpc.patients`). Every method can raise Refused
`patients.*`, and those that take a signed request also `identity.*`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from consilium.client.crypto.release import Partial
from consilium.client.rpc.enrolment_tags import ScopeValue
from consilium.client.rpc.patients import Agreed


class LookupLogEntry(NamedTuple):
    """A log entry for a lookup that matched a patient."""

    at_ms: int
    institution: bytes
    asker: bytes


class SignedLookup(NamedTuple):
    """The authentication of a lookup request: the requester, their key, their time and their signature."""

    requester: bytes
    key: bytes
    time_ms: int
    signature: bytes


class EnrolmentTags(Protocol):
    """The links from national identifiers to the tags with which people are enrolled in trials and programmes."""

    async def find(
        self, question: SignedLookup, scope: ScopeValue, via: bytes, locator: bytes
    ) -> tuple[bytes | None, bytes]:
        """Return the enrolment tag stored under a locator, if any, and a nonce for a new tag.

        The requester must be entitled to enrol people in the trial or programme `via`.
        """
        ...

    async def store(
        self,
        question: SignedLookup,
        scope: ScopeValue,
        locator: bytes,
        tag: bytes,
        directory_locator: bytes | None,
        patient: bytes | None = None,
    ) -> None:
        """Store a new tag under a locator. A tag that the ledger uses is never replaced. `patient` is its account."""
        ...

    async def lookups(self, question: SignedLookup, scope: ScopeValue) -> tuple[int, list[LookupLogEntry]]:
        """Return how many national identifiers link to the requester's enrolment tag, and the lookups that obtained the
        tag.
        """
        ...

    async def unlink(self, question: SignedLookup, scope: ScopeValue) -> int:
        """Delete the links from national identifiers to the requester's enrolment tag, and return their number."""
        ...


class PatientDiscovery(Protocol):
    """The patient discovery service."""

    @property
    def tags(self) -> EnrolmentTags:
        """The service for enrolment tags."""
        ...

    async def key(self) -> list[bytes]:
        """Return the deals (key generation contributions) that define the tag key, or none if there is no key."""
        ...

    async def install_key(self, deals: Sequence[bytes], replace: bool) -> None:
        """Install a tag key and this institution's share, if any.

        A key with a different secret needs `replace` and empties the index. Only the node's institution may call
        this.
        """
        ...

    async def part(self, question: SignedLookup, key: bytes, blinded_point: bytes) -> Partial:
        """Return this institution's partial evaluation of a lookup tag, using the key with that digest."""
        ...

    async def look(self, question: SignedLookup, locator: bytes) -> bytes | None:
        """Return the id of the patient registered under a locator, encrypted so that only a holder of the tag can read
        it.
        """
        ...

    async def register(self, patient: bytes, locator: bytes, sealed: bytes, agreed: Agreed) -> None:
        """Register a patient's identifier in the index. Only the node's institution may call this."""
        ...

    async def forget(self, patient: bytes) -> int:
        """Remove all of a patient's identifiers from the index. Only the node's institution may call this."""
        ...

    async def seen(self, question: SignedLookup) -> tuple[int, list[LookupLogEntry]]:
        """Return how many identifiers the requesting patient has in the index, and who looked them up."""
        ...

    async def withdraw(self, question: SignedLookup) -> int:
        """Remove all of the requesting patient's identifiers from the index."""
        ...

    async def leave_card(self, card_slot: bytes, card: str) -> None:
        """Store a patient's card for the holder of its one-time key."""
        ...

    async def take_card(self, question: SignedLookup, card_slot: bytes) -> str | None:
        """Return a stored patient card, once only."""
        ...
