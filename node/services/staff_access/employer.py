"""Decide what this institution's staff may do with a key of their own, such as a browser's session key.

A node cannot tell a record's type, or one sensitive category from another. Such a key therefore needs a role that
allows every resource type, and every category if a record is sensitive. The gateway's keys never leave it, and its gate
applies the finer rules.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from typing import Any, Final, NamedTuple

from consilium.appkit.policy.access import UNLIMITED, Access, Assignment, access_of, configured_roles
from consilium.appkit.policy.licences import Licence, issued_licences, licence_state
from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.policy.roles import ANY
from consilium.config.sections.gateway import GatewaySection
from consilium.contracts.access.access import AccessRequest
from consilium.contracts.kernel import classes
from consilium.contracts.people import identity, licences
from consilium.contracts.records import records
from consilium.database.lazy import LazyDatabase
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Transaction
from consilium.node.services.gateway_registrations import is_gateway_key, list_staff, roles_of
from consilium.node.services.restrictions.service import PendingRestrictions
from consilium.runtime.cache import BoundedCache
from consilium.runtime.threads import Bulkhead

REMEMBERED_MAX: Final = 10_000
QUERY_S: Final = 2.0
FIRST_QUERY_S: Final = 15.0
"""The timeout if no earlier result can stand in. The node may have to open the database first."""
ACCESS_REQUEST: Final = "access.request"
OPERATION_CLASSES: Final = {
    ACCESS_REQUEST: OperationClass.READ,
    "corrections.announce": OperationClass.WRITE,
    "corrections.correct": OperationClass.WRITE,
    "delegation.pass_on": OperationClass.HANDOVER,
    "disclosure.consult": OperationClass.AUDIT,
    "emergency.declare": OperationClass.EMERGENCY,
    "records.anchor": OperationClass.WRITE,
    "records.anchor_segment": OperationClass.WRITE,
    "treatment.attest": OperationClass.WRITE,
}
"""The ledger operations for which a practitioner needs a role, in addition to what the contracts require."""

Issuances = Callable[[bytes], Awaitable[Sequence[bytes]]]
"""Returns the bodies of the `credential.issued` events about a practitioner."""


class Ledger(NamedTuple):
    """The node's newest state and the time of its newest block."""

    state: StateReader
    time_ms: int


def categories_of(state: StateReader, compartment_ids: Collection[bytes]) -> Collection[int]:
    """Return the categories that records in these compartments could have."""
    compartments = (records.COMPARTMENTS.get(state, compartment_id) for compartment_id in compartment_ids)
    is_general = all(compartment is None or compartment.general for compartment in compartments)
    return (classes.GENERAL,) if is_general else classes.CLASSES


class Employer:
    """The roles of this institution's staff. Use it from one event loop."""

    def __init__(
        self,
        institution: bytes,
        settings: GatewaySection,
        database: LazyDatabase,
        ledger: Callable[[], Ledger],
        issuances: Issuances,
        pending: PendingRestrictions | None = None,
    ) -> None:
        self._pending = pending
        self.institution = institution
        self._denies_unassigned = settings.deny_unassigned
        self._listed_roles = configured_roles(settings.reviewers, settings.privacy_officers)
        self._database = database
        self._ledger = ledger
        self._issuances = issuances
        self._queries = Bulkhead("staff roles", "rpc.busy")
        self._last_known: BoundedCache[tuple[bytes, bytes], tuple[Assignment, bool]] = BoundedCache(
            REMEMBERED_MAX
        )
        """The last result of `_load` for each practitioner and key, which applies while the database is down."""

    async def access(self, practitioner: bytes, key: bytes) -> Access:
        """Return what a key may do. Roles limit only this institution's practitioners. Raises Refused `rpc.busy`."""
        ledger = self._ledger()
        person = identity.IDENTITIES.get(ledger.state, practitioner)
        if person is None or (person.kind, person.sponsor) != (identity.PRACTITIONER, self.institution):
            return UNLIMITED
        if self._pending is not None and practitioner in (await self._pending.cache.current()).suspended:
            return Access(())
        if licences.has_lapsed(ledger.state, practitioner, ledger.time_ms):
            return UNLIMITED  # The ledger denies this person, and logs the attempt.
        if (loaded := await self._load_or_recall(practitioner, key)) is None:
            if await self.may_read_without_roles(practitioner, key):
                return UNLIMITED
            raise Refused("rpc.busy", "your roles cannot be checked, because the database does not answer")
        assignment, is_exempt = loaded
        if is_exempt:
            return UNLIMITED
        return access_of(
            assignment,
            await self.licence(practitioner),
            denies_unassigned=self._denies_unassigned,
            listed_roles=self._listed_roles.get(practitioner, ()),
        )

    async def require_local_read(
        self, practitioner: bytes, key: bytes, purpose: str, record_ids: Collection[bytes]
    ) -> None:
        """Check that a key may read the institution's own records. Raises Refused `policy.denied` or `rpc.busy`."""
        access = (await self.access(practitioner, key)).for_purpose(purpose)
        if not access.is_unlimited:
            state = self._ledger().state
            access.require(
                OperationClass.READ, ANY, categories_of(state, set(_compartments(state, record_ids)))
            )

    async def require_transaction(self, transaction: Transaction) -> None:
        """Check that the sender's roles allow each operation. Raises Refused `policy.denied` or `rpc.busy`."""
        operations = [
            operation for operation in transaction.operations if operation.name in OPERATION_CLASSES
        ]
        for operation in operations:
            if operation.name == ACCESS_REQUEST and self._pending is not None:
                await self._pending.check_request(transaction.sender, operation)
        if not operations or (access := await self.access(transaction.sender, transaction.key)).is_unlimited:
            return
        for operation in operations:
            if operation.name != ACCESS_REQUEST:
                access.require(OPERATION_CLASSES[operation.name], ANY)
                continue
            request, state = (
                codec.decode(operation.body, AccessRequest, OPERATION_BODY_BYTES_MAX),
                self._ledger().state,
            )
            compartment_ids = {*(request.compartments or ()), *_compartments(state, request.records or ())}
            access.for_purpose(request.purpose).require(
                OperationClass.READ, ANY, categories_of(state, compartment_ids)
            )

    async def unassigned(self) -> list[dict[str, Any]]:
        """Return the gateway's logins whose users never had a role or a licence. Raises Refused `database.*`."""

        def without_roles() -> list[dict[str, Any]]:
            logins = list_staff(self._database()) if self._database.was_created else []
            return [
                login
                for login in logins
                if not roles_of(self._database(), bytes.fromhex(login["practitioner"])).has_had_role
            ]

        return [
            login
            for login in await self._queries.run(without_roles)
            if await self.licence(bytes.fromhex(login["practitioner"])) == Licence.NEVER
        ]

    async def _load_or_recall(self, practitioner: bytes, key: bytes) -> tuple[Assignment, bool] | None:
        if not self._database.was_created:
            return Assignment(), not self._denies_unassigned
        try:
            async with asyncio.timeout(QUERY_S if (practitioner, key) in self._last_known else FIRST_QUERY_S):
                self._last_known[practitioner, key] = await self._queries.run(self._load, practitioner, key)
        except Refused, TimeoutError:
            return self._last_known.get((practitioner, key))
        return self._last_known[practitioner, key]

    def _load(self, practitioner: bytes, key: bytes) -> tuple[Assignment, bool]:
        """Return a practitioner's roles, and whether only the ledger and the gate limit the key. This blocks."""
        database = self._database()
        assignment = roles_of(database, practitioner)
        is_limited = assignment.has_had_role or self._denies_unassigned
        ledger = self._ledger()
        key_entry = identity.KEYS.get(ledger.state, key)
        is_permanent = key_entry is not None and key_entry.not_after is None
        return assignment, not is_limited or is_gateway_key(
            database, practitioner, key, ledger.time_ms, is_permanent=is_permanent
        )

    async def may_read_without_roles(self, practitioner: bytes, key: bytes) -> bool:
        """Return whether a key may read while any practitioner's roles are unavailable.

        A session key needs a licence. With `deny_unassigned`, so does a permanent key, which could be a clerk's.
        """
        key_entry = identity.KEYS.get(self._ledger().state, key)
        if key_entry is not None and key_entry.not_after is None and not self._denies_unassigned:
            return True
        return await self.licence(practitioner) == Licence.VALID

    async def licence(self, practitioner: bytes) -> Licence:
        """Return the state of any practitioner's licences, including those from before the ledger's index."""
        is_indexed = licences.LICENCES.get(self._ledger().state, practitioner) is not None
        unindexed_ids = (
            [] if is_indexed else issued_licences(await self._issuances(practitioner), practitioner)
        )
        ledger = self._ledger()
        return licence_state(practitioner, unindexed_ids, ledger.time_ms, ledger.state)


def _compartments(state: StateReader, record_ids: Collection[bytes]) -> Iterator[bytes]:
    for record_id in record_ids:
        if (record := records.RECORDS.get(state, record_id)) is not None:
            yield record.compartment
