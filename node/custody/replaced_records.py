"""Find out whether a record's author has since restricted it, or withdrawn it from the chart.

For example, staff move a letter to the right patient. The ledger then shows a new version that has no content, and the
author's request to erase the others as recorded in error. That erasure waits 30 days, but other institutions must lose
the letter now. A move by the SDK writes no new version, but its erasure has a recognisable id.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Protocol

from consilium.client.content_ids import is_content, is_listing, listing_id, move_erasure_id
from consilium.client.continuations import next_chain
from consilium.contracts.access.access import Decision, Verdict
from consilium.contracts.erasure.erasure_types import ERASURES, Erasure
from consilium.contracts.records.records import Record
from consilium.contracts.writing.corrections import VERSIONS
from consilium.contracts.writing.versions import gained_compartments
from consilium.ledger.state import StateReader


class ChartListings(Protocol):
    """The part of `custodian.Ledger` that lists a chart."""

    def records_in(self, patient: bytes, compartment: bytes) -> Iterable[bytes]: ...

    def erasures_of(self, patient: bytes) -> Iterable[bytes]: ...

    def versions_in(self, patient: bytes) -> Collection[bytes] | None: ...


def later_version(state: StateReader, record_id: bytes) -> bytes | None:
    """Return the id of the version that has replaced a record, if there is one."""
    version = VERSIONS.get(state, record_id)
    return None if version is None else version.later or next_chain(state, record_id, ())


class ReplacedRecords:
    """Checks the records of one verdict. Methods block, and raise Refused if the custodian cannot list the chart.

    A current record costs two lookups, or none if the verdict is for a whole compartment.
    """

    def __init__(
        self, ledger: ChartListings, state: StateReader, decision: Decision, verdict: Verdict
    ) -> None:
        self._ledger = ledger
        self._state = state
        self._reader_ids = (decision.reader, decision.institution)
        self._patient = verdict.patient or b""
        self._may_contest = decision.reader == verdict.patient or verdict.basis == "representative"
        self._newest_ids: dict[bytes, bytes] = {}
        self._owner_by_listing: dict[bytes, bytes] | None = None
        self._erasure_by_record: dict[bytes, Erasure] | None = None
        self._changed_ids: set[bytes] | None = None
        if verdict.records is None and (version_ids := ledger.versions_in(self._patient)) is not None:
            # The erasure's id and the moved record's id are derived from each other in the same way.
            self._changed_ids = {*version_ids, *map(move_erasure_id, ledger.erasures_of(self._patient))}

    def further_compartments(self, record_id: bytes, record: Record) -> tuple[bytes, ...] | None:
        """Return the compartments that the reader needs besides the record's own, or None if it is withdrawn."""
        if self._changed_ids is not None and not self._changed_ids:
            return ()
        if is_listing(record_id):
            record_id = self._owner_of(record_id, record)
        may_have_changed = self._changed_ids is None or record_id in self._changed_ids
        newest_id = self._newest(record_id) if may_have_changed else record_id
        if newest_id == record_id:
            is_moved = may_have_changed and ERASURES.get(self._state, move_erasure_id(record_id)) is not None
            return (
                None if (is_moved or is_content(record_id)) and self._is_withdrawn(record_id, record) else ()
            )
        if self._is_withdrawn(record_id, record):
            return None
        return gained_compartments(self._state, record, newest_id)

    def _newest(self, record_id: bytes) -> bytes:
        if VERSIONS.get(self._state, record_id) is None:
            return record_id
        chain, last_id = {record_id}, record_id
        while last_id not in self._newest_ids and (version := VERSIONS.get(self._state, last_id)):
            if (next_id := version.later or next_chain(self._state, last_id, chain)) is None:
                break
            chain.add(last_id := next_id)
        newest_id = self._newest_ids.get(last_id, last_id)
        self._newest_ids.update(dict.fromkeys(chain, newest_id))
        return newest_id

    def _owner_of(self, record_id: bytes, record: Record) -> bytes:
        """Return the large record that a listing describes."""
        if self._owner_by_listing is None:
            self._owner_by_listing = {
                listing: owner_id
                for owner_id in self._ledger.records_in(self._patient, record.compartment)
                if (listing := listing_id(owner_id)) != owner_id
            }
        return self._owner_by_listing.get(record_id, record_id)

    def _is_withdrawn(self, record_id: bytes, record: Record) -> bool:
        """Return whether the author wants a record erased as an error. Whoever may contest that still reads it."""
        if self._may_contest or record.author in self._reader_ids:
            return False
        if self._erasure_by_record is None:
            erasures = (
                ERASURES.get(self._state, erasure_id)
                for erasure_id in self._ledger.erasures_of(self._patient)
            )
            self._erasure_by_record = {
                erased_id: erasure
                for erasure in erasures
                if erasure is not None and erasure.basis == "recorded-in-error"
                if erasure.requested_by != self._patient and self._stands(erasure)
                for erased_id in erasure.records or ()
            }
        erasure = self._erasure_by_record.get(record_id)
        return erasure is not None and erasure.requested_by == record.author

    def _stands(self, erasure: Erasure) -> bool:
        """Return False if the erasure was stopped, and the author has neither replaced nor moved any of its records."""
        return erasure.outcome == "pending" or any(
            self._newest(record_id) != record_id
            or ERASURES.get(self._state, move_erasure_id(record_id)) == erasure
            for record_id in erasure.records or ()
        )
