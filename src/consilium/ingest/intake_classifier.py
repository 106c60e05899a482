"""Classify a patient's files using the institution's table, the authors' credentials and earlier imports."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial

from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir.strict_json import parse_validated
from consilium.ingest.classification.classifier import Author, Classified, classify
from consilium.ingest.classification.links import (
    SourcedResource,
    answered_orders,
    listed_results,
    listing_of,
    listings_of,
    named_classes,
    own_orders_of,
    plain_reference,
    sources_of,
    targets,
)
from consilium.ingest.classification.message_visits import with_message_visits
from consilium.ingest.classification.part2 import IssuedCredentials, Part2Lookup
from consilium.ingest.classification.table import Table, network_table
from consilium.ingest.matching import unread_files
from consilium.ingest.matching.assigned_numbers import number_pairs_of
from consilium.ingest.matching.chart_changes import DeduplicationResult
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
        self._part2_lookup = Part2Lookup(session, issued)
        self._earlier_classes = EarlierClasses(journal, session.wallet)
        self._run_classes_by_patient: dict[bytes, dict[str, tuple[int, ...]]] = {}

    async def prepare(self, bundle: Bundle, patient: bytes, birth_date: str = "") -> Prepared:
        """Classify a bundle's entries. `patient` is the account id or a placeholder for it.

        `birth_date` is the one in the patient's chart. It applies if the bundle's Patient has none.
        """
        return await asyncio.to_thread(
            self.classify, bundle, patient, await self.author_of(bundle), birth_date
        )

    async def author_of(self, bundle: Bundle) -> Author:
        """Return whether the ledger lists the bundle's authors as substance use programmes under 42 CFR Part 2."""
        return await self._part2_lookup.author_of(bundle)

    async def note(self, bundle: Bundle, patient: bytes, prepared: Prepared) -> None:
        """Durably store a bundle's categories before it is recorded, so that later imports can inherit them after a
        crash. Also store the names from which the bundle would inherit, in case those records arrive later.
        """
        await self.queue_unread_files(patient, prepared.classified)
        if prepared.sources:
            await self._journal.database.write_grouped(
                self._journal.note_dependencies, patient, prepared.sources
            )
        if prepared.listings:  # Those results may be in the chart already.
            await self._journal.database.write_grouped(self._journal.queue_reclassification, patient)
        if prepared.assigned_numbers or any(
            classification.classes != (GENERAL,) for classification in prepared.classified
        ):
            classes_by_name = self.remember(bundle, patient, prepared)
            await self._journal.database.write_grouped(self._earlier_classes.note, patient, classes_by_name)

    async def queue_unread_files(self, patient: bytes, classifications: Iterable[Classified]) -> None:
        """Durably queue the files that keep these records restricted, if a later attempt may read them."""
        database = self._journal.database
        if files := unread_files.readable_later(database, patient, classifications):
            await database.run(unread_files.queue, database, files)

    async def note_served_ids(self, patient: bytes, changes: DeduplicationResult) -> None:
        """Durably store categories under the ids that the FHIR endpoint gives to the records.

        A client that writes a resource back refers to other records by those ids, not by their names in the file.
        """
        if any(payload.classes != (GENERAL,) for payload in changes.payloads):
            await self._journal.database.write_grouped(self._note_served_ids, patient, changes)

    def _note_served_ids(self, patient: bytes, changes: DeduplicationResult) -> None:
        self._earlier_classes.note(patient, self._classes_by_served_id(changes))

    def remember_served_ids(self, patient: bytes, changes: DeduplicationResult) -> None:
        """Remember what `note_served_ids` stores, but only for later files of this run."""
        self._run_classes_by_patient.setdefault(patient, {}).update(
            (name, classes)
            for name, classes in self._classes_by_served_id(changes).items()
            if classes != (GENERAL,)
        )

    def _classes_by_served_id(self, changes: DeduplicationResult) -> dict[str, tuple[int, ...]]:
        # The endpoint serves a resource under the id of its oldest readable version.
        return {
            f"{payload.header.resource_type}/{record_id.hex()}": payload.classes
            for payload, fingerprint in zip(changes.payloads, changes.fingerprints, strict=True)
            if payload.header.resource_type not in self.table.no_links_to
            for record_id in (
                fingerprint.record,
                *(earlier_version.record for earlier_version in changes.history.get(fingerprint.record, ())),
            )
        }

    async def note_found(
        self, patient: bytes, sensitive_records: Iterable[tuple[RecordFingerprint, tuple[int, ...]]]
    ) -> None:
        """Durably store the sensitivity categories of records that are in the chart but were missing from the import
        journal. Each is stored under every reference by which later resources may refer to it.
        """
        classes_by_name = {
            name: codes
            for fingerprint, codes in sensitive_records
            if fingerprint.kind not in self.table.no_links_to
            for name in (
                f"{fingerprint.kind}/{fingerprint.record.hex()}",
                fingerprint.reference,
                plain_reference(fingerprint.reference),
            )
            if name
        }
        await asyncio.to_thread(self._earlier_classes.note, patient, classes_by_name)

    def remember_named(self, patient: bytes, classes_by_name: Mapping[str, tuple[int, ...]]) -> None:
        """Remember the categories of earlier records that the caller knows, for the files of this run."""
        self._run_classes_by_patient.setdefault(patient, {}).update(classes_by_name)

    def remember(self, bundle: Bundle, patient: bytes, prepared: Prepared) -> dict[str, tuple[int, ...]]:
        """Remember a bundle's categories for later files of this run, and return them by reference name."""
        classified_entries = zip(bundle.entries, prepared.classified, strict=True)
        sensitive_entries = [
            (entry, classification.classes)
            for entry, classification in classified_entries
            if classification.classes != (GENERAL,)
        ]
        sourced_resources = _sourced(entry for entry, _ in sensitive_entries)
        classes_by_name = named_classes(
            sourced_resources, [classes for _, classes in sensitive_entries], self.table
        ) | {**prepared.assigned_numbers, **prepared.listings}
        self._run_classes_by_patient.setdefault(patient, {}).update(classes_by_name)
        return classes_by_name

    def classify(self, bundle: Bundle, patient: bytes, author: Author, birth_date: str) -> Prepared:
        """Classify a bundle's entries in the calling thread, using the categories of the patient's earlier imports."""
        sourced_resources = _sourced(bundle.entries)
        sources = self._sources(sourced_resources)
        number_pairs = number_pairs_of(entry.version for entry in bundle.entries)
        classes_by_reference = self._linked_classes(patient, sourced_resources, sources.union(*number_pairs))
        resources = [sourced_resource.resource for sourced_resource in sourced_resources]
        if bundle.beside is not None:
            birth_date = parse_validated(bundle.beside.raw).get("birthDate", birth_date)
        prepare_with = partial(
            prepare, bundle, self.table, author, resources=resources, obeys=True, birth_date=birth_date
        )
        prepared, assigned_numbers = prepare_with(classes_by_reference), {}
        if number_pairs:
            classes = [classification.classes for classification in prepared.classified]
            own_classes = named_classes(sourced_resources, classes, self.table)
            if assigned_numbers := _shared_classes(number_pairs, classes_by_reference, own_classes):
                prepared = prepare_with(classes_by_reference | assigned_numbers)
        outside_sources = sources.difference(targets(sourced_resources, self.table)) if sources else set()
        return replace(
            prepared,
            sources=frozenset(name for name in outside_sources if name[:1] != "#"),
            assigned_numbers=assigned_numbers,
            listings=self._listings(sourced_resources, prepared, classes_by_reference, outside_sources),
        )

    def _listings(
        self,
        resources: list[SourcedResource],
        prepared: Prepared,
        earlier_classes: Mapping[str, tuple[int, ...]],
        outside_sources: set[str],
    ) -> dict[str, tuple[int, ...]]:
        """Return the categories that the orders of a bundle's reports give to results outside the bundle."""
        classes = [classification.classes for classification in prepared.classified]
        outside_results = [
            (resource, name)
            for (_, resource), resource_classes in zip(resources, classes, strict=True)
            if resource_classes != (GENERAL,)
            for name in outside_sources.intersection(listed_results(resource))
        ]
        if not outside_results:
            return {}
        known_classes = earlier_classes, named_classes(resources, classes, self.table)
        listings: dict[str, tuple[int, ...]] = {}
        for report, name in outside_results:
            orders = own_orders_of(report)
            if codes := {
                code for known in known_classes for order in orders for code in known.get(order, ())
            }:
                listings[listing_of(name)] = tuple(sorted(codes.union(listings.get(listing_of(name), ()))))
        return listings

    def classify_stored(
        self, bundle: Bundle, patient: bytes, author: Author, birth_date: str, screens_letters: bool
    ) -> list[Classified]:
        """Classify stored records again in the calling thread, with or without the screening of letters."""
        resources, table = _sourced(bundle.entries), self.table.with_screening(screens_letters)
        return classify(
            resources,
            table,
            author,
            self._linked_classes(patient, resources, self._sources(resources)),
            birth_date,
        )

    def _sources(self, resources: list[SourcedResource]) -> set[str]:
        resources = with_message_visits(resources, self.table) if self.table.screens_letters else resources
        return {name for _, resource in resources for name in sources_of(resource, self.table)}

    def _linked_classes(
        self, patient: bytes, resources: list[SourcedResource], sources: set[str]
    ) -> dict[str, tuple[int, ...]]:
        references = sources.union(
            *(answered_orders(resource) + own_orders_of(resource) for _, resource in resources),
            *(listings_of(resource, self.table) for resource in resources),
        )
        run_classes = self._run_classes_by_patient.get(patient, {})
        return run_classes | {
            name: tuple(sorted({*classes, *run_classes.get(name, ())}))
            for name, classes in self._earlier_classes.by_reference(patient, references).items()
        }


def _shared_classes(
    number_pairs: Iterable[tuple[str, ...]], *known_classes: Mapping[str, tuple[int, ...]]
) -> dict[str, tuple[int, ...]]:
    """Give each of an order's numbers the sensitive categories of the other."""
    classes_by_name: dict[str, tuple[int, ...]] = {}
    for names in number_pairs:
        codes = {
            code
            for known in (*known_classes, classes_by_name)
            for name in names
            for code in known.get(name, ())
        }
        classes_by_name |= dict.fromkeys(names if codes else (), tuple(sorted(codes)))
    return classes_by_name


def _sourced(entries: Iterable[Entry]) -> list[SourcedResource]:
    return [SourcedResource(entry.full_url, parse_validated(entry.raw)) for entry in entries]
