"""In strict mode, let a staff member open a chart only with a treatment relationship or a stated reason.

A stated reason is stored under the patient's key, so it holds at all gateways of the institution and an erasure
destroys it. The patient's access log shows it with every read that depends on it. An emergency that the reader has
declared counts as a treatment relationship, and so does the care that the institution's daily work has recorded
(`database.care_relationships`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from typing import Final, NamedTuple
from urllib.parse import unquote

from consilium.client.certified_state import CertifiedState
from consilium.client.session import Session
from consilium.contracts.access.emergency import EMERGENCY_PURPOSE, glasses_between
from consilium.contracts.access.treatment import relationships_between
from consilium.contracts.kernel.purposes import covers
from consilium.database import Database, care_relationships
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.purpose import REASON_CHARS_MAX, REASON_HEADER
from consilium.gateway.shared.core.requester import FhirRequester, is_foreign
from consilium.gateway.shared.gate.ledger_limits import FRESH_MS, RESULTS_MAX
from consilium.gateway.shared.gate.role_limits import is_staff
from consilium.gateway.workflows.staff.draft_store import DraftStore, Limits
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.decision_cache import DecisionCache
from consilium.runtime.transient_errors import is_node_error

REASON_CHARS_MIN: Final = 3
LIMITS: Final = Limits(life_s=12 * 3_600, bytes_max=4 * REASON_CHARS_MAX, own_max=2_000, items_max=1_000_000)
"""A reason lasts for one long shift."""
LOOKUP_TIMEOUT_S: Final = 3.0
CHECKS_AT_ONCE: Final = 8


class _Relationship(NamedTuple):
    until_ms: int
    checked_ms: int


class AccessReasons:
    """Checks why a staff member opens a chart. The constructor blocks.

    `linked_accounts` returns the same person's other accounts, whose care and stated reasons count too.
    """

    def __init__(
        self,
        institution: Session,
        database: Database,
        linked_accounts: Callable[[bytes], Awaitable[Collection[bytes]]] | None = None,
    ) -> None:
        database.prepare(care_relationships.SCHEMA)
        self._linked_accounts = linked_accounts
        self._institution = institution
        self._database = database
        self._store = DraftStore(database, "reason", LIMITS, lambda: institution.clock_ms / 1_000)
        self._relationships: DecisionCache[tuple[bytes, bytes], _Relationship] = DecisionCache(
            RESULTS_MAX, lambda: institution.clock_ms
        )

    async def require(self, requester: FhirRequester, patient: bytes) -> None:
        """Check that the requester may open the chart, and report the reason to the access log.

        An emergency waits for neither the node nor the database. Another network decides on its own patients.

        Raises:
            Refused: `gateway.reason_required`, `gateway.bad_request`, `staffroom.full` or `database.*`.
        """
        if not is_staff(requester) or covers(EMERGENCY_PURPOSE, requester.purpose) or is_foreign(patient):
            return
        if requester.subscription_reason:
            request_facts.report_reason(patient, requester.subscription_reason)
            return
        reader = requester.session.identity
        stated_reason = parse_reason(requester.stated_reason) if requester.stated_reason else ""
        if not stated_reason and (
            await self._is_caring(reader, patient) or await self._is_treating(reader, patient)
        ):
            return
        stored_reason = (await self._database.query(self._store.find, reader, patient.hex()) or b"").decode()
        if not (stated_reason or stored_reason):
            for account in await self._other_accounts(patient):
                if await self._is_treating(reader, account):
                    return
                if other_reason := await self._database.query(self._store.find, reader, account.hex()):
                    request_facts.report_reason(patient, other_reason.decode())
                    return
        if not (reason := stated_reason or stored_reason):
            # The error names no patient, because a list can have members who are hidden from the reader.
            raise Refused("gateway.reason_required")
        if reason != stored_reason:
            try:
                await self._database.run(self._store.put, reader, patient.hex(), reason.encode())
            except Refused as refusal:
                if refusal.code != "database.erased":
                    raise
                return  # An erased member must not make a request for a whole list fail.
        request_facts.report_reason(patient, reason)

    async def require_all(self, requester: FhirRequester, patients: Sequence[bytes]) -> None:
        """Check several charts like `require`."""
        for start in range(0, len(patients), CHECKS_AT_ONCE):
            batch = patients[start : start + CHECKS_AT_ONCE]
            await asyncio.gather(*(self.require(requester, patient) for patient in batch))

    async def _is_caring(self, reader: bytes, patient: bytes) -> bool:
        """Return whether a care relationship covers the reader. During an outage, only this account's care counts."""
        if await self._database.query(self._is_covered, reader, [patient]):
            return True
        accounts = await self._other_accounts(patient)
        return bool(accounts) and await self._database.query(self._is_covered, reader, accounts)

    async def _other_accounts(self, patient: bytes) -> Collection[bytes]:
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                accounts = await self._linked_accounts(patient) if self._linked_accounts else ()
        except (Refused, TimeoutError) as error:
            if isinstance(error, Refused) and not is_node_error(error):
                raise
            return ()
        return accounts

    def _is_covered(self, reader: bytes, accounts: Collection[bytes]) -> bool:
        now_ms = self._institution.clock_ms
        with self._database.read() as transaction:
            relationships_by_account = care_relationships.of_patients(transaction, accounts, now_ms)
        return any(
            relationship.covers(reader, now_ms)
            for relationships in relationships_by_account.values()
            for relationship in relationships
        )

    async def _is_treating(self, reader: bytes, patient: bytes) -> bool:
        """Return whether a treatment relationship covers the reader.

        During an outage, the last result applies, unless an event has concerned the reader or the patient since.
        """
        key, now_ms = (reader, patient), self._institution.clock_ms
        last_result = self._relationships.get(key)
        if last_result is not None and now_ms - last_result.checked_ms < FRESH_MS:
            return True
        rule = partial(_treated_until_ms, self._institution.identity, reader, patient)
        with self._relationships.computing() as computation:
            try:
                async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                    until_ms = await CertifiedState(self._institution.rpc).judge(rule)
            except (Refused, TimeoutError) as error:
                if isinstance(error, Refused) and not is_node_error(error):
                    raise
                last_result = self._relationships.get(key)
                until_ms = 0 if last_result is None else last_result.until_ms
            relationship = _Relationship(until_ms, self._institution.clock_ms)
            parties = (reader, patient, self._institution.identity)
            self._relationships.put(computation, key, relationship, parties=parties, until_ms=until_ms)
        return now_ms < until_ms


def parse_reason(header: str) -> str:
    """Decode the header's percent-encoded UTF-8. Raises Refused `gateway.bad_request`."""
    try:
        reason = " ".join(unquote(header, errors="strict").split())
    except UnicodeError:
        reason = ""
    if not REASON_CHARS_MIN <= len(reason) <= REASON_CHARS_MAX or not all(map(_is_text, reason)):
        raise Refused(
            "gateway.bad_request",
            f"{REASON_HEADER}: expected {REASON_CHARS_MIN} to {REASON_CHARS_MAX} characters of percent-encoded UTF-8",
        )
    return reason


def _is_text(character: str) -> bool:
    """Return whether a character is printable, or one of the joiners that Persian and Indic scripts need."""
    return character.isprintable() or character in "\u200c\u200d"


def _treated_until_ms(institution: bytes, reader: bytes, patient: bytes, state: StateReader) -> int:
    relationship_ends = [
        relationship.not_after
        for _, relationship in relationships_between(state, patient, institution)
        if relationship.ended_ms is None
        and (relationship.practitioners is None or reader in relationship.practitioners)
    ]
    emergency_ends = [emergency.not_after for _, emergency in glasses_between(state, patient, reader)]
    return max([*relationship_ends, *emergency_ends], default=0)
