"""Store the resources that the connector skips in the review queue, and close their items once a retry succeeds."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from consilium.database import Database
from consilium.gateway.protocols.connector.state_store import ResourceState
from consilium.gateway.protocols.connector.versions import Version, is_json
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review import findings, items
from consilium.ingest.review.bundles import encode_changes
from consilium.ingest.review.items import Decision, Finding, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.patient_identifiers import PatientKey, record_number_keys
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

ERASED: Final = "erasure.erased"
CONNECTOR: Final = "the FHIR connector"


class SkippedResources:
    """One server's items in the review queue. Methods block, and raise Refused `review.full` or `database.*`."""

    def __init__(self, database: Database, base: str) -> None:
        self._queue = ReviewQueue(database)
        self._inbox = Inbox(database, 0)
        self._hasher = QueueHasher.of(database)
        self._base = base

    def open_items(self) -> int:
        """Return the number of this server's open items."""
        return self._queue.totals(self._base).open

    def numbers(self, patient: Version) -> Sequence[PatientKey]:
        """Return the lookup keys for a Patient's medical record numbers. This does not block."""
        return record_number_keys(patient.value.get("identifier"), self._queue.systems)

    def hold(
        self, state: ResourceState, versions: Sequence[Version], patient: Version | None, refusal: Refused
    ) -> None:
        """Put a rejected resource in the review queue. `versions` contains the resource and those that it references,
        and is empty for a deletion.

        Raises Refused `erasure.erased` if the patient has been erased.
        """
        raw_by_name = (
            {version.name: version.raw for version in (patient, *versions) if version is not None}
            if versions
            else {}
        )
        finding = Finding(
            self._key(state.name, state.mark),
            items.NOT_RECORDED,
            self._base,
            state.name,
            items.CHANGES,
            encode_changes(raw_by_name.items() or [(state.name, None)]),
            accounts=self.accounts(state.patient),
            identifiers=[_identifiers(patient)] if patient else (),
        )
        with self._queue.database.write():
            review_item = self._queue.get(self._queue.hold(findings.rejected(finding, refusal)))
            if review_item.state is not State.OPEN and review_item.decisions[-1].by == CONNECTOR:
                decision = Decision("reopen", CONNECTOR, "The server has sent this version again.", wall_ms())
                self._queue.decide(review_item.number, decision, state=State.OPEN)

    def hold_unreadable(self, resource_type: str, entries: Iterable[bytes]) -> None:
        """Hold entries that are not JSON, are too large, or lack a type or an id."""
        for raw in entries:
            is_readable = is_json(raw)
            self._queue.hold(
                Finding(
                    self._key("", raw),
                    items.UNKNOWN_CONTENT,
                    self._base,
                    f"an entry among the {resource_type} resources",
                    items.CHANGES if is_readable else items.FILE,
                    encode_changes([("", raw)]) if is_readable else raw,
                    "following.bad_answer",
                    "The entry is not a FHIR R4 resource with a type and an id, or it is too large.",
                )
            )

    def hold_merge(self, merged: Version, survivor: Version | None) -> None:
        """Put the source server's assertion that a Patient was merged into another in the review queue."""
        accounts_by_side = [self.accounts(name) for name in (merged.replaced_by, merged.name)]
        finding = Finding(
            self._key(merged.name, merged.replaced_by.encode()),
            items.MERGE,
            self._base,
            f"{merged.name} replaced by {merged.replaced_by}",
            items.CHANGES,
            encode_changes([(merged.name, merged.raw)]),
            accounts=[account for side_accounts in accounts_by_side for account in side_accounts],
            context={
                name: side_accounts[0].hex()
                for name, side_accounts in zip(findings.SIDES, accounts_by_side, strict=True)
                if side_accounts
            },
        )
        assertion = MergeAssertion("one", _identifiers(survivor), _identifiers(merged))
        try:
            self._queue.hold(findings.merge(finding, assertion))
        except Refused as refusal:
            if refusal.code != ERASED:  # An erased account cannot be linked.
                raise

    def reviewed_states(self, states: Iterable[ResourceState]) -> dict[str, State]:
        """Return the review state of each rejected resource whose review item a person has closed."""
        items_by_name = {state.name: self._queue.find(self._key(state.name, state.mark)) for state in states}
        return {
            name: review_item.state
            for name, review_item in items_by_name.items()
            if review_item
            and review_item.state is not State.OPEN
            and review_item.decisions[-1].by != CONNECTOR
        }

    def close(self, states: Iterable[ResourceState], reason: str) -> None:
        """Resolve the open review queue items of resources that were rejected earlier."""
        for state in states:
            with self._queue.database.write():
                review_item = self._queue.find(self._key(state.name, state.mark))
                if review_item is not None and review_item.state is State.OPEN:
                    decision = Decision("close", CONNECTOR, reason, wall_ms())
                    accounts = self.accounts(state.patient)
                    self._queue.decide(review_item.number, decision, state=State.RESOLVED, accounts=accounts)

    def accounts(self, patient_reference: str) -> list[bytes]:
        """Return the account of one of the server's patients, or nothing if the queue does not know her yet."""
        matching_patients = self._inbox.resolve_references(
            [self._hasher.hash_reference(f"{self._base}/{patient_reference}")]
        )
        return [known_patient.identity for known_patient, _ in matching_patients.values()]

    def _key(self, reference: str, version_hash: bytes) -> bytes:
        return hashlib.sha256(f"{self._base}\0{reference}\0".encode() + version_hash).digest()


def _identifiers(patient: Version | None) -> tuple[Mapping[str, Any], ...]:
    identifiers = None if patient is None else patient.value.get("identifier")
    return (
        tuple(identifier for identifier in identifiers if isinstance(identifier, dict))
        if isinstance(identifiers, list)
        else ()
    )
