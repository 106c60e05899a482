"""Classify a patient's files using the institution's table, the authors' credentials and earlier imports."""

from __future__ import annotations

import asyncio
import json

from consilium.client.session import Session
from consilium.ingest.classification.classifier import Author
from consilium.ingest.classification.links import SourcedResource, links_of, named_classes
from consilium.ingest.classification.part2 import Part2Lookup
from consilium.ingest.classification.table import Table, network_table
from consilium.ingest.matching.deduplication import DeduplicationResult
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.payloads import Prepared, prepare
from consilium.ingest.validation.bundle import Bundle


class ImportClassifier:
    """Classifies the files of one import run. Raises Refused `database.*`, and as `RpcClient.events`."""

    def __init__(self, session: Session, journal: IntakeJournal, table: Table | None = None) -> None:
        self.table = table or network_table()
        self._journal = journal
        self._programs = Part2Lookup(session)
        self._earlier = EarlierClasses(journal, session.wallet)
        self._met: dict[bytes, dict[str, tuple[int, ...]]] = {}
        self._last: tuple[Bundle, list[SourcedResource]] | None = None

    async def prepare(self, bundle: Bundle, patient: bytes) -> Prepared:
        """Classify a bundle's entries. `patient` is the account id or a placeholder for it."""
        author = await self._programs.author_of(bundle)
        return await asyncio.to_thread(self._prepare, bundle, patient, author)

    async def note(self, bundle: Bundle, patient: bytes, prepared: Prepared) -> None:
        """Durably store a bundle's categories before it is recorded, so that later imports can inherit them after a
        crash.
        """
        await asyncio.to_thread(self._earlier.note, patient, self.remember(bundle, patient, prepared))

    async def note_served_ids(self, patient: bytes, recorded: DeduplicationResult) -> None:
        """Durably store categories under the ids that the FHIR endpoint gives to the records.

        A client that writes a resource back refers to other records by those ids, not by their names in the file.
        """
        await asyncio.to_thread(self._note_served_ids, patient, recorded)

    def _note_served_ids(self, patient: bytes, recorded: DeduplicationResult) -> None:
        # The endpoint serves a resource under the id of its oldest readable version.
        versions: dict[bytes, list[bytes]] = {}
        for one in self._journal.recorded(patient) if recorded.corrected else ():
            versions.setdefault(one.name, []).append(one.record)
        classes = {
            f"{payload.header.resource_type}/{record.hex()}": payload.classes
            for payload, new in zip(recorded.payloads, recorded.noted, strict=True)
            if payload.header.resource_type not in self.table.no_links_to
            for record in (new.record, *versions.get(new.name, ()))
        }
        self._earlier.note(patient, classes)

    def remember(self, bundle: Bundle, patient: bytes, prepared: Prepared) -> dict[str, tuple[int, ...]]:
        """Remember a bundle's categories for later files of this run, and return them by reference name."""
        named = named_classes(
            self._sourced(bundle), [found.classes for found in prepared.classified], self.table
        )
        self._met.setdefault(patient, {}).update(named)
        return named

    def _prepare(self, bundle: Bundle, patient: bytes, author: Author) -> Prepared:
        references = {
            one for sourced in self._sourced(bundle) for one in links_of(sourced.resource, self.table)
        }
        known = self._earlier.known(patient, references) | self._met.get(patient, {})
        resources = [sourced.resource for sourced in self._sourced(bundle)]
        return prepare(bundle, self.table, author, known, resources=resources, obeys=True)

    def _sourced(self, bundle: Bundle) -> list[SourcedResource]:
        """Return the bundle's parsed entries. The last bundle is cached because it is needed several times."""
        if self._last is None or self._last[0] is not bundle:
            self._last = (
                bundle,
                [SourcedResource(entry.full_url, json.loads(entry.raw)) for entry in bundle.entries],
            )
        return self._last[1]
