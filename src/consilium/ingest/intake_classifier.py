"""Classify a patient's files using the institution's table, the authors' credentials and earlier imports."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir.strict_json import parse_validated
from consilium.ingest.classification.classifier import Author
from consilium.ingest.classification.links import SourcedResource, links_of, named_classes, plain_reference
from consilium.ingest.classification.part2 import IssuedCredentials, Part2Lookup
from consilium.ingest.classification.table import Table, network_table
from consilium.ingest.matching.deduplication import DeduplicationResult
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.payloads import Prepared, prepare
from consilium.ingest.validation.bundle import Bundle, Entry


class ImportClassifier:
    """Classifies the files of one import run. Raises Refused `database.*`, and as `RpcClient.events`."""

    def __init__(
        self,
        session: Session,
        journal: IntakeJournal,
        table: Table | None = None,
        issued: IssuedCredentials | None = None,
    ) -> None:
        self.table = table or network_table()
        self._journal = journal
        self._programs = Part2Lookup(session, issued)
        self._earlier = EarlierClasses(journal, session.wallet)
        self._met: dict[bytes, dict[str, tuple[int, ...]]] = {}

    async def prepare(self, bundle: Bundle, patient: bytes, birth_date: str = "") -> Prepared:
        """Classify a bundle's entries. `patient` is the account id or a placeholder for it.

        `birth_date` is the one in the patient's chart. It applies if the bundle's Patient has none.
        """
        return await asyncio.to_thread(
            self.classify, bundle, patient, await self.author_of(bundle), birth_date
        )

    async def author_of(self, bundle: Bundle) -> Author:
        """Return what the ledger says about a bundle's authors, for `classify`."""
        return await self._programs.author_of(bundle)

    async def note(self, bundle: Bundle, patient: bytes, prepared: Prepared) -> None:
        """Durably store a bundle's categories before it is recorded, so that later imports can inherit them after a
        crash.
        """
        if any(one.classes != (GENERAL,) for one in prepared.classified):
            named = self.remember(bundle, patient, prepared)
            await self._journal.database.write_grouped(self._earlier.note, patient, named)

    async def note_served_ids(self, patient: bytes, recorded: DeduplicationResult) -> None:
        """Durably store categories under the ids that the FHIR endpoint gives to the records.

        A client that writes a resource back refers to other records by those ids, not by their names in the file.
        """
        if any(one.classes != (GENERAL,) for one in recorded.payloads):
            await self._journal.database.write_grouped(self._note_served_ids, patient, recorded)

    def _note_served_ids(self, patient: bytes, recorded: DeduplicationResult) -> None:
        # The endpoint serves a resource under the id of its oldest readable version.
        classes = {
            f"{payload.header.resource_type}/{record.hex()}": payload.classes
            for payload, new in zip(recorded.payloads, recorded.noted, strict=True)
            if payload.header.resource_type not in self.table.no_links_to
            for record in (new.record, *(one.record for one in recorded.history.get(new.record, ())))
        }
        self._earlier.note(patient, classes)

    async def note_found(
        self, patient: bytes, found: Iterable[tuple[RecordFingerprint, tuple[int, ...]]]
    ) -> None:
        """Durably store the categories of sensitive records that the journal did not know, under all their names."""
        classes = {
            name: codes
            for one, codes in found
            if one.kind not in self.table.no_links_to
            for name in (f"{one.kind}/{one.record.hex()}", one.reference, plain_reference(one.reference))
            if name
        }
        await asyncio.to_thread(self._earlier.note, patient, classes)

    def remember(self, bundle: Bundle, patient: bytes, prepared: Prepared) -> dict[str, tuple[int, ...]]:
        """Remember a bundle's categories for later files of this run, and return them by reference name."""
        found = zip(bundle.entries, prepared.classified, strict=True)
        sensitive = [(entry, one.classes) for entry, one in found if one.classes != (GENERAL,)]
        sourced = _sourced(entry for entry, _ in sensitive)
        named = named_classes(sourced, [classes for _, classes in sensitive], self.table)
        self._met.setdefault(patient, {}).update(named)
        return named

    def classify(self, bundle: Bundle, patient: bytes, author: Author, birth_date: str) -> Prepared:
        """Do the work of `prepare` in this thread."""
        sourced = _sourced(bundle.entries)
        references = (link for one in sourced for link in links_of(one.resource, self.table))
        known = self._earlier.known(patient, references) | self._met.get(patient, {})
        resources = [one.resource for one in sourced]
        if bundle.beside is not None:
            birth_date = parse_validated(bundle.beside.raw).get("birthDate", birth_date)
        return prepare(
            bundle, self.table, author, known, resources=resources, obeys=True, birth_date=birth_date
        )


def _sourced(entries: Iterable[Entry]) -> list[SourcedResource]:
    return [SourcedResource(entry.full_url, parse_validated(entry.raw)) for entry in entries]
