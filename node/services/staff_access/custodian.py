"""Before a custodian releases records to a practitioner, ask their employer what their roles allow.

Roles are not on the ledger, and a practitioner can submit a request at any node. The employer's node is the only one
that knows them (docs/adr/0177-one-role-policy.md).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from consilium.appkit.policy.access import DENIED, Access
from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.policy.roles import ANY
from consilium.client.rpc.institutions import InstitutionCaller
from consilium.client.rpc.transport import decode_answer, request, result_of
from consilium.contracts.access import access
from consilium.contracts.kernel import classes
from consilium.contracts.people import identity
from consilium.ledger.errors import Refused
from consilium.node.services.proxy.api import CallForwarder
from consilium.node.services.staff_access.employer import (
    REMEMBERED_MAX,
    Employer,
    Ledger,
    categories_of,
)
from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import monotonic_s

METHOD: Final = "staff.access"
FRESH_S: Final = 2.0
"""How long a custodian reuses an employer's permission."""
NEEDED_ANSWER_S: Final = 10.0
OPTIONAL_ANSWER_S: Final = 2.0
"""The timeout if the custodian can also decide without the employer's answer."""


class Readable(msgspec.Struct, frozen=True):
    """The result of `staff.access`: which records a key may read."""

    general: bool
    sensitive: bool

    @classmethod
    def of(cls, staff_access: Access) -> Readable:
        """Return what an access allows a key that no gateway holds."""
        return cls(
            staff_access.allows(OperationClass.READ, ANY, (classes.GENERAL,)),
            staff_access.may_read_everything,
        )


EVERYTHING: Final = Readable(True, True)


class ReleaseCheck:
    """Checks a reader's roles for a custodian. Use it from one event loop."""

    def __init__(
        self,
        employer: Employer,
        ledger: Callable[[], Ledger],
        calls: CallForwarder,
    ) -> None:
        self._employer = employer
        self._ledger = ledger
        self._calls = calls
        self._caller = InstitutionCaller()
        self._answers: BoundedCache[tuple[bytes, str], tuple[Readable, float]] = BoundedCache(REMEMBERED_MAX)
        """The last answer for each key and purpose, with its time."""

    async def require(self, transaction_id: bytes, operation_index: int) -> None:
        """Check that the reader's roles allow a decision's records. Raises Refused `policy.denied` or `rpc.busy`."""
        state = self._ledger().state
        decision = access.DECISIONS.get(state, transaction_id, access.operation_bytes(operation_index))
        if decision is None or decision.institution is None:
            return
        compartment_ids = [
            verdict.compartment for verdict in decision.verdicts if verdict.allow and verdict.compartment
        ]
        if not compartment_ids:
            return
        is_sensitive = len(categories_of(state, compartment_ids)) > 1
        readable = await self._readable(decision.reader, decision.key, decision.purpose, decision.institution)
        if not (readable.sensitive if is_sensitive else readable.general):
            raise Refused(
                DENIED, "your roles at your institution do not allow reading these records directly"
            )

    async def require_reader(self, practitioner: bytes, key: bytes, employer: bytes) -> None:
        """Check that a key's roles allow general records. Raises Refused `policy.denied` or `rpc.busy`."""
        if not (await self._readable(practitioner, key, "TREAT", employer)).general:
            raise Refused(DENIED, "your roles at your institution do not allow lookups at another member")

    async def _readable(self, reader: bytes, key: bytes, purpose: str, institution: bytes) -> Readable:
        if institution == self._employer.institution:
            staff_access = await self._employer.access(reader, key)
            return Readable.of(staff_access.for_purpose(purpose))
        if identity.require(self._ledger().state, institution).kind != identity.INSTITUTION:
            return EVERYTHING  # A partner network's gateway applies its readers' roles.
        question = (key, purpose)
        last_answer, answered_s = self._answers.get(question, (None, 0.0))
        if last_answer == EVERYTHING and monotonic_s() - answered_s < FRESH_S:
            return EVERYTHING
        fallback = last_answer
        if fallback is None and await self._employer.may_read_without_roles(reader, key):
            fallback = EVERYTHING
        try:
            async with asyncio.timeout(NEEDED_ANSWER_S if fallback is None else OPTIONAL_ANSWER_S):
                answer = await self._ask(reader, key, purpose, institution)
        except Refused, TimeoutError:
            if fallback is None:
                raise Refused("rpc.busy", "your institution's node did not confirm your roles") from None
            answer = fallback
        self._answers[question] = (answer, monotonic_s())
        return answer

    async def _ask(self, reader: bytes, key: bytes, purpose: str, institution: bytes) -> Readable:
        encryption_key = identity.require(self._ledger().state, institution).encryption_key
        request_id, body = request(
            METHOD,
            {"practitioner": reader.hex(), "key": key.hex(), "purpose": purpose},
        )
        send, source = partial(self._calls.ask, institution), f"institution {institution.hex()}"
        response = await self._caller.exchange(send, source, encryption_key, body)
        try:
            return result_of(decode_answer(response, source), request_id, Readable, source)
        except Refused as refusal:
            if refusal.code != "rpc.unknown_method":
                raise
            return EVERYTHING  # An earlier release has no role policy.
