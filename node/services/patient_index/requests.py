"""Authenticate and log the signed requests of patient discovery, and give their handlers the database."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import structlog

from consilium.client.rpc.patients import question_digest
from consilium.client.wallet import Wallet
from consilium.contracts.people import identity
from consilium.contracts.people.attestation import institution_of
from consilium.database import errors as database_errors
from consilium.database.lazy import LazyDatabase
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.services.patient_index.api import SignedLookup
from consilium.runtime.clock import NodeClock

if TYPE_CHECKING:
    from consilium.database import Database

QUESTION_AGE_MS_MAX: Final = 5 * 60 * 1000
"""The maximum clock difference between the requester and the node."""

_log = structlog.get_logger("consilium.node")


@dataclass(frozen=True, slots=True, kw_only=True)
class Requests:
    """The checks that all requests share. `questions_per_day` limits each institution's requests of each kind."""

    wallet: Wallet | None
    database: LazyDatabase | None
    chain_id: bytes
    state: Callable[[], StateReader]
    clock: NodeClock
    questions_per_day: int

    def require_wallet(self) -> Wallet:
        """Return the institution's wallet. Raises Refused `patients.disabled` if the node has none."""
        if self.wallet is None:
            raise Refused("patients.disabled")
        return self.wallet

    def with_database[T](self, work: Callable[[Database], T]) -> T:
        """Call a function with the database. Other institutions learn only the code of a failure. This blocks."""
        if self.database is None:
            raise Refused("patients.disabled")
        try:
            return work(self.database())
        except Refused as refusal:
            if refusal.code not in database_errors.CODES:
                raise
            _log.warning(refusal.code, reason=refusal.detail)
            raise Refused("patients.directory_unusable", refusal.code) from None

    def from_member(self, signed_lookup: SignedLookup, method: str, payload: bytes) -> tuple[bytes, bytes]:
        """Verify and log a member's request. Return its digest and the responsible institution. This blocks."""
        from consilium.node.services.patient_index.directory import Directory

        digest = self.from_identity(signed_lookup, method, payload)
        institution = institution_of(self.state(), signed_lookup.requester)
        if institution is None:
            raise Refused("patients.not_a_member", signed_lookup.requester.hex())
        now_ms, limit = self.clock(), self.questions_per_day
        self.with_database(
            lambda database: Directory(database).note(
                digest, method, institution, signed_lookup.requester, now_ms, limit
            )
        )
        return digest, institution

    def from_identity(self, signed_lookup: SignedLookup, method: str, payload: bytes) -> bytes:
        """Verify the request of an identity on the ledger, and return its digest."""
        problem = identity.key_standing(
            self.state(), signed_lookup.requester, signed_lookup.key, self.clock()
        )
        return self.signed(signed_lookup, method, payload, problem)

    def signed(
        self, signed_lookup: SignedLookup, method: str, payload: bytes, key_problem: str | None
    ) -> bytes:
        """Verify a request's time and signature, and return its digest.

        `key_problem` is the error code if the key may not sign for the requester.
        """
        wallet = self.require_wallet()
        if self.clock.apart_ms(signed_lookup.time_ms) > QUESTION_AGE_MS_MAX:
            raise Refused(
                "patients.stale_question", f"requested at {signed_lookup.time_ms} ms; it is {self.clock()} ms"
            )
        if key_problem is not None:
            raise Refused(key_problem, signed_lookup.requester.hex())
        digest = question_digest(
            self.chain_id,
            wallet.identity,
            method,
            signed_lookup.requester,
            signed_lookup.key,
            signed_lookup.time_ms,
            payload,
        )
        if not verify(signed_lookup.key, digest, signed_lookup.signature):
            raise Refused("patients.bad_signature", signed_lookup.requester.hex())
        return digest
