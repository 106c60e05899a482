"""Read the institution's own records in a chart, and work out which of them need more protection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from consilium.client.content_ids import content_ids_in
from consilium.client.continuations import chain_from
from consilium.client.events import wait_until_visible
from consilium.client.operations.charts.family import Family
from consilium.client.operations.charts.moving import made_of
from consilium.client.operations.charts.parts import family_of
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.operations.records.records import general_compartment
from consilium.client.session import Session
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED, SENSITIVE
from consilium.ingest.classification.inheritance import StoredRecord, inherit
from consilium.ingest.classification.links import SourcedResource, plain_reference
from consilium.ingest.classification.message_visits import visit_names
from consilium.ingest.classification.table import Table
from consilium.ingest.matching.assigned_numbers import number_pairs_in
from consilium.ingest.matching.fingerprints import RecordFingerprint, original_bytes
from consilium.ingest.matching.reconciliation import OwnRecord, read_versions
from consilium.ingest.matching.record_index import RecordIndex, last_record
from consilium.ingest.revisions import categories_of

RESTRICTION: Final = "restriction"
"""The prefix of the name from which a record inherits the categories that its application has added."""

NotedCategories: TypeAlias = Callable[[Iterable[str]], Mapping[str, Sequence[int]]]
"""A blocking function that returns the categories which the institution has noted for some names, outside the chart."""


@dataclass(eq=False, slots=True)
class CurrentRecord:
    """A record's current version. `lines` has all its versions, newest first."""

    version: RecordFingerprint
    history: Sequence[RecordFingerprint]
    lines: Sequence[RecordLine]
    stored: StoredRecord
    content_ids: Sequence[bytes] = field(default_factory=list)


class StoredChart:
    """The institution's current records in one chart. Methods raise Refused `rpc.*` or `database.*`."""

    def __init__(self, session: Session, patient: bytes, class_map: ClassMap | None, table: Table) -> None:
        self.patient = patient
        self.lines: Mapping[bytes, RecordLine] = {}
        self.birth_date = ""
        self.records: dict[bytes, CurrentRecord] = {}
        self.unread_ids: list[bytes] = []
        """The current records that did not open."""
        self._session = session
        self._class_map = class_map
        self._table = table
        self._general_id = b""
        self._visits_by_letter: dict[str, list[str]] = {}
        self._assigned_numbers: dict[str, set[str]] = {}

    async def load(self, index: RecordIndex, noted_by_name: NotedCategories) -> None:
        """Read the records, and set the categories that each has gained."""
        session, self.birth_date = self._session, index.birth_date
        await wait_until_visible(session.rpc)
        all_lines = await records_of(session.rpc, self.patient, with_parts=True)
        self.lines = {line.record: line for line in all_lines if line.author == session.identity}
        if not self.lines:
            return
        self._general_id, _, _ = await general_compartment(session, self.patient)
        await asyncio.to_thread(self._list_records, index, noted_by_name)
        async for version, own_record in read_versions(
            session, [record.version for record in self.records.values()], skips_missing=True
        ):
            if own_record is None:
                self.unread_ids.append(version.record)
            else:
                await asyncio.to_thread(self._describe, self.records[version.record], own_record)
        await asyncio.to_thread(self._inherit, noted_by_name)
        if relabelled := [
            record for record in self.records.values() if record.stored.gained or self.open_versions(record)
        ]:
            family = await family_of(session, self.patient, [record.version.record for record in relabelled])
            await asyncio.to_thread(self._pass_to_parts, relabelled, family)
            await asyncio.to_thread(self._inherit, noted_by_name)

    def exposed_records(self) -> list[CurrentRecord]:
        """Return the records that need a new version. Those with files come last, because copying takes long."""
        records = (
            record
            for record in self.records.values()
            if (record.stored.gained and not has_all_compartments(record.lines[0]))
            or self.open_content(record, record.content_ids)
        )
        return sorted(records, key=lambda record: bool(record.content_ids))

    def is_less_protected(self, line: RecordLine, other: RecordLine) -> bool:
        """Return whether a record lacks one of the sensitive compartments of another."""
        return bool({other.compartment, *other.also} - {line.compartment, *line.also, self._general_id})

    def newest_id(self, record_id: bytes) -> bytes:
        """Return the id of a record's newest version."""
        while (later_id := self.lines[record_id].later) is not None:
            record_id = later_id
        return record_id

    def open_versions(self, record: CurrentRecord) -> list[RecordLine]:
        """Return a record's earlier versions that are less protected than the current one."""
        return [
            line
            for line in record.lines[1:]
            if line.visible and self.is_less_protected(line, record.lines[0])
        ]

    def open_content(self, record: CurrentRecord, content_ids: Sequence[bytes]) -> list[bytes]:
        """Return those of some content records that are less protected than a record."""
        lines = (self.lines[content_id] for content_id in content_ids if content_id in self.lines)
        return [
            line.record for line in lines if line.visible and self.is_less_protected(line, record.lines[0])
        ]

    def categories_for(self, record: CurrentRecord) -> tuple[int, ...]:
        """Return the categories of a record's next version or content, which is then in no fewer compartments."""
        is_unsorted = has_all_compartments(record.lines[0]) and self._class_map is not None
        return tuple(
            sorted(SENSITIVE if is_unsorted else record.stored.categories | record.stored.gained)
        ) or (GENERAL,)

    def _list_records(self, index: RecordIndex, noted_by_name: NotedCategories) -> None:
        earlier_ids = {line.later: line.record for line in self.lines.values() if line.later}
        current_versions = [
            (version, versions)
            for versions in index.resources
            if (version := last_record(versions)) is not None and not version.withdrawal
            if (line := self.lines.get(version.record)) is not None and line.visible and line.later is None
        ]
        noted_categories = noted_by_name(
            (
                _served_name(version.kind, version.record)
                for version, _ in current_versions
                if self.lines[version.record].compartment != self._general_id
            ),
        )
        for version, versions in current_versions:
            lines = [self.lines[record_id] for record_id in chain_from(version.record, earlier_ids)]
            names = [_served_name(version.kind, line.record) for line in lines]
            if lines[0].compartment == self._general_id:
                categories: Sequence[int] = ()
            elif self._class_map is None or has_all_compartments(lines[0]):
                categories = noted_categories.get(names[0], (RESTRICTED,))
            else:
                categories = categories_of(lines[0], self._class_map)
            stored = StoredRecord(
                frozenset(categories),
                {line.bundle: line.compartment != self._general_id for line in lines},
                [] if version.kind in self._table.no_links_to else names,
            )
            history = [earlier for earlier in versions if earlier.record]
            self.records[version.record] = CurrentRecord(version, history, lines, stored)

    def _describe(self, record: CurrentRecord, own_record: OwnRecord) -> None:
        record.content_ids = content_ids_in(own_record.raw) if own_record.resource else []
        if own_record.resource:
            record.stored.describe(
                SourcedResource(own_record.header.full_url or None, own_record.resource), self._table
            )
            for names in number_pairs_in(original_bytes(own_record.resource)):
                for name in names:
                    self._assigned_numbers.setdefault(name, set()).update(names)
            if self._table.screens_letters:
                self._visits_by_letter |= visit_names(own_record.resource)

    def _pass_to_parts(self, relabelled: Sequence[CurrentRecord], family: Family) -> None:
        """Give a relabelled record's categories to its files, and those of its labels to its results.

        A report that only gains a sensitive result hides none of its other results, as in a first import.
        """
        for record in relabelled:
            own_family, stored = Family(family.chart, [record.version.record]), record.stored
            for part_id in own_family.select("relabel").taken & self.records.keys():
                if part_id in own_family.files:
                    self.records[part_id].stored.gain(
                        (stored.categories | stored.gained) - {RESTRICTED} | stored.labelled
                    )
                elif part_id in own_family.results and self.open_versions(record):
                    self.records[part_id].stored.gain(stored.labelled)

    def _inherit(self, noted_by_name: NotedCategories) -> None:
        moved_ids = {
            made_of(self._session.wallet, line.record)[0] for line in self.lines.values() if line.erased
        }
        for record in self.records.values():
            stored = record.stored
            assigned_names = {
                other for name in stored.names for other in self._assigned_numbers.get(name, ())
            }
            stored.names += assigned_names.difference(stored.names)
            if stored.is_narrative:
                stored.sources += self._visits_by_letter.get(plain_reference(record.version.reference), ())
            if record.version.record in moved_ids:  # A person has chosen its categories.
                stored.sources, stored.orders, stored.own_orders = [], (), ()
        stored_records = [record.stored for record in self.records.values()]
        names = {
            name
            for stored in stored_records
            for name in (*stored.sources, *stored.orders, *stored.own_orders)
        }
        restricted = {
            restriction_name(record.lines[-1].record): record.stored for record in self.records.values()
        }
        for name, categories in noted_by_name(restricted).items():
            restricted[name].gain(categories)
        inherit(stored_records, noted_by_name(names))


def has_all_compartments(line: RecordLine) -> bool:
    """Return whether a record is filed under every sensitive category, so that it cannot gain protection."""
    return 1 + len(line.also) == len(SENSITIVE)


def _served_name(resource_type: str, record_id: bytes) -> str:
    return f"{resource_type}/{record_id.hex()}"


def restriction_name(first_id: bytes) -> str:
    """Return the name of a record's restriction, given the id of its first version."""
    return f"{RESTRICTION}|{first_id.hex()}"
