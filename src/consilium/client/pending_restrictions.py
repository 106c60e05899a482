"""Submit and enforce the restrictions that wait for the ledger at one institution (`database.pending_restrictions`)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from consilium.client.linking.blocks import is_overridden
from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.contracts.access.personal_denials import has_personal_denials
from consilium.contracts.kernel.consents import Provision
from consilium.contracts.kernel.purposes import covers
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import Transaction, Verified
from consilium.runtime.clock import monotonic_s

FRESH_S: Final = 1.0
LOOKUP_TIMEOUT_S: Final = 2.0
SILENT_DATABASE_S: Final = 5.0
"""How long the last result applies after a failed lookup, so that a database's outage delays few requests."""
POLL_S: Final = 0.5
PENDING_NOTICE: Final = (
    "The node has no quorum. This restriction is in force at its institution, and other institutions do not know of it "
    "yet. The node submits it when the network returns."
)


class RestrictionPending(Exception):
    """The node is cut off from the network. It has stored the restriction, enforces it, and submits it later."""


class RestrictingSession(Session):
    """A copy of a session for a waiting person's restriction. During an outage, it raises `RestrictionPending`."""

    _needs_quorum = False

    def __init__(self, session: Session) -> None:
        super().__init__(
            session.rpc,
            session.genesis,
            session.wallet,
            clock_ms=lambda: session.clock_ms,
            sender=session.identity,
            certified=session._certified,
        )

    async def send(self, signed: Verified[Transaction], *, certified: bool = False) -> Committed:
        """Submit a transaction, and wait until it is committed or the node says that it is pending."""
        delivery = asyncio.create_task(super().send(signed, certified=certified))
        try:
            while not (await asyncio.wait([delivery], timeout=POLL_S))[0]:
                with suppress(Refused):  # The delivery reports the node's errors.
                    if (await self.rpc.submit([signed.raw]))[0].is_pending:
                        raise RestrictionPending
            return delivery.result()
        finally:
            delivery.cancel()


class PendingRestriction(msgspec.Struct, frozen=True):
    """A block, refusal, revocation or suspension. It has either a signed `transaction` or a queued FHIR `consent`.

    Attributes:
        key: A keyed hash of what the restriction says, so that a repetition adds nothing.
        patient: The patient's account, or None for a suspension.
        denials: The denying provisions of a block.
        suspended: The identities that a suspension names.
        is_held: Whether the institution cannot submit it, and has opened a review item instead.
    """

    key: bytes
    patient: bytes | None
    accepted_ms: int
    denials: tuple[Provision, ...] = ()
    suspended: tuple[bytes, ...] = ()
    transaction: bytes = b""
    consent: bytes = b""
    is_held: bool = False

    @property
    def readers(self) -> set[bytes]:
        """The identities that the restriction names."""
        return {*self.suspended, *(actor for denial in self.denials for actor in denial.actors or ())}


class EnforcedRestrictions(NamedTuple):
    """The suspended identities, and each patient's restrictions under all of her merged and linked accounts."""

    suspended: frozenset[bytes] = frozenset()
    by_account: Mapping[bytes, Sequence[PendingRestriction]] = {}

    def is_blocked(self, reader: bytes, patient: bytes, purpose: str, time_ms: int) -> bool:
        """Return whether a block that names a reader closes a chart. While it is pending, it covers every category."""
        return any(
            reader in (denial.actors or ()) and denies(denial, purpose, time_ms)
            for restriction in self.by_account.get(patient, ())
            for denial in restriction.denials
        )


class RestrictionCache:
    """Remembers all readers' restrictions for FRESH_S. While the database fails, the last result applies."""

    def __init__(self, load: Callable[[], Awaitable[EnforcedRestrictions]]) -> None:
        self._load, self._lock = load, asyncio.Lock()
        self._last_known, self._fresh_until_s = EnforcedRestrictions(), 0.0

    async def current(self, *, refresh: bool = False) -> EnforcedRestrictions:
        """Return the restrictions. Concurrent callers share one lookup."""
        if not refresh and not self._lock.locked() and monotonic_s() < self._fresh_until_s:
            return self._last_known
        async with self._lock:
            if refresh or monotonic_s() >= self._fresh_until_s:
                try:
                    async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                        self._last_known = await self._load()
                    self._fresh_until_s = monotonic_s() + FRESH_S
                except Refused, TimeoutError:
                    self._fresh_until_s = monotonic_s() + SILENT_DATABASE_S
        return self._last_known


def binds(reader: bytes, patient: bytes, purpose: str, time_ms: int, state: StateReader) -> bool:
    """Return whether a block that names a reader applies. It spares an institution, an emergency and a mandate."""
    return has_personal_denials(reader, state) and not is_overridden(reader, patient, purpose, time_ms, state)


def denies(denial: Provision, purpose: str, time_ms: int) -> bool:
    """Return whether a denial's period and purposes cover a read."""
    return denial.not_before <= time_ms < denial.not_after and any(
        covers(denied_purpose, purpose) for denied_purpose in denial.purposes or (purpose,)
    )
