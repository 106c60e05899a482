"""Merge two of the institution's patients, and undo a merge. The portal, the commands and the review queue use this."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.client.operations.charts.accounting_export import instant
from consilium.client.operations.network.history import records_of
from consilium.client.session import Session
from consilium.database import DatabaseTransaction, referrals, staff_merges
from consilium.database.exchange import registrations, schema as exchange, work
from consilium.database.staff_merges import Decision, Merge, MergedPatient
from consilium.gateway.protocols.audit.events import REVIEW, Activity
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.workflows.review.actions import Reviewer
from consilium.ingest.denials import Denials
from consilium.ingest.matching import merged_numbers
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.review.items import MERGE_UNDONE, NO_ORIGINAL, Detail, Finding
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

PAGE_MERGES: Final = 25
_QUESTION: Final = (
    "A merge was undone, and each record is in the account where it was written. Check the records that arrived "
    "during the merge, also any that were still queued, and move those that are in the wrong chart."
)


class MergeService:
    """One staff member's access to the merges. The constructor blocks. Methods raise Refused `merge.*` or `database.*`.

    The caller checks that the staff member may see the patients.
    """

    def __init__(
        self, queue: ReviewQueue, institution: Session, staff: Reviewer, audit: AuditTrail | None
    ) -> None:
        for store in (referrals, exchange):
            queue.database.prepare(store.SCHEMA)
        self._queue = queue
        self._database = queue.database
        self._journal = IntakeJournal(queue.database)
        self._institution = institution
        self._staff = staff
        self._audit = audit

    async def find(self, number: int) -> Merge:
        """Return the merge with a number."""
        return await self._database.query(self._find, number)

    async def patient_of(self, account: bytes) -> MergedPatient:
        """Return the patient to whom an account belongs."""
        return await self._database.query(self._patient_of, account)

    async def merge(self, survivor: bytes, retired: bytes, reason: str) -> Merge:
        """Retire an account in favour of another. It is idempotent."""

        def store() -> Merge:
            with self._database.write() as transaction:
                for account in (survivor, retired):
                    if self._journal.find_person(account) is None:
                        raise Refused("merge.conflict", f"{account.hex()} is not this institution's patient")
                made_merge = staff_merges.merge_accounts(
                    transaction, survivor, retired, self._decision(reason)
                )
                _update_sharing(transaction, staff_merges.patient_of(transaction, survivor).accounts)
                return made_merge

        merge = await self._audited("made", await self._database.run(store))
        await Denials(self._institution, self._database).review_merge(survivor, merge.number)
        return merge

    async def merge_numbers(
        self, account: bytes, identifiers: Sequence[Mapping[str, Any]], reason: str
    ) -> Merge:
        """Make record numbers lead to an account, in searches and for later messages. It is idempotent."""

        def store() -> Merge:
            with self._database.write() as transaction:
                added_keys = merged_numbers.add(transaction, account, identifiers, self._queue.systems)
                encoded_identifiers = [json.dumps(identifier).encode() for identifier in identifiers]
                return staff_merges.merge_identifiers(
                    transaction, account, encoded_identifiers, added_keys, self._decision(reason)
                )

        return await self._audited("made", await self._database.run(store))

    async def undo(self, number: int, reason: str) -> Merge:
        """End a merge, and open a review item about the records that arrived during it. It is idempotent."""
        merge = await self.find(number)
        if merge.undone is not None:
            return merge
        accounts = (await self.patient_of(merge.survivor)).accounts
        finding = Finding(
            key=f"merge {number} of {merge.made.time_ms} undone".encode(),
            kind=MERGE_UNDONE,
            source=str(self._staff),
            label=f"Merge {number}",
            format=NO_ORIGINAL,
            original=b"",
            message=_QUESTION,
            details=await self._records_since(accounts, merge.made.time_ms),
            accounts=accounts,
        )

        def store() -> Merge:
            with self._database.write() as transaction:
                if (current_merge := self._find(number)).undone is not None:
                    return current_merge
                merged_numbers.remove(transaction, current_merge.survivor, current_merge.added_keys)
                self._queue.hold(finding, is_acknowledged=True)
                referrals.wake_all(
                    transaction, accounts
                )  # A block in one account no longer binds the others.
                _update_sharing(transaction, accounts)
                return staff_merges.undo(transaction, current_merge, self._decision(reason))

        return await self._audited("undone", await self._database.run(store))

    async def _records_since(self, accounts: Sequence[bytes], since_ms: int) -> list[Detail]:
        """List the institution's records. An outage must not keep two different people merged."""
        try:
            return [
                Detail(
                    f"account {account.hex()}", f"Recorded at {instant(line.anchored_ms)}", line.record.hex()
                )
                for account in accounts
                for line in await records_of(self._institution.rpc, account)
                if line.author == self._institution.identity
                and line.anchored_ms >= since_ms
                and not line.erased
            ]
        except Refused as refusal:
            if not is_node_error(refusal):
                raise
            return [
                Detail(
                    "", f"The node could not list the records. Check both charts from {instant(since_ms)}."
                )
            ]

    def _find(self, number: int) -> Merge:
        with self._database.read() as transaction:
            merge = staff_merges.find(transaction, number) if 0 < number < 2**63 else None
        if merge is None:
            raise Refused("merge.unknown", str(number))
        return merge

    def _patient_of(self, account: bytes) -> MergedPatient:
        with self._database.read() as transaction:
            return staff_merges.patient_of(transaction, account)

    def _decision(self, reason: str) -> Decision:
        return Decision(str(self._staff), self._institution.clock_ms, reason)

    async def _audited(self, action: str, merge: Merge) -> Merge:
        if self._audit is not None:
            await self._audit.record(
                Activity(
                    REVIEW,
                    f"merge {merge.number} of patients: {action}",
                    system="" if self._staff.practitioner else self._staff.name,
                    person=self._staff.practitioner,
                    patients=merge.accounts,
                )
            )
        return merge


def describe(merge: Merge) -> dict[str, Any]:
    """Return a merge as JSON, for the commands and the portal."""

    def decision_value(decision: Decision) -> dict[str, Any]:
        return {"by": decision.staff, "at_ms": decision.time_ms, "reason": decision.reason}

    return {
        "id": merge.number,
        "survivor": merge.survivor.hex(),
        "retired": None if merge.retired is None else merge.retired.hex(),
        "numbers": [json.loads(identifier)["value"] for identifier in merge.identifiers],
        "made": decision_value(merge.made),
        "undone": None if merge.undone is None else decision_value(merge.undone),
    }


def _update_sharing(transaction: DatabaseTransaction, accounts: Sequence[bytes]) -> None:
    """Queue the accounts, because choices and treatments follow the whole patient."""
    for account in accounts:
        if registrations.find(transaction, account) is not None:
            work.request(transaction, account)
