"""Validate a batch and split it by patient.

Unlike a file import, there is no partial mode: one invalid resource rejects the whole batch.
"""

from __future__ import annotations

import asyncio
import hmac
import re
from collections.abc import Iterable, Mapping, Sequence, Set
from contextlib import closing
from dataclasses import dataclass, field, replace
from secrets import token_bytes
from typing import Final

from consilium.config.result_rules import result_rules_of
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.database import patient_secrets, queued_patients
from consilium.formats.results.ranking import ResultRules, raw_needs_person
from consilium.ingest.matching.registrations import is_queued_report
from consilium.ingest.queue.api import IngestionBatch
from consilium.ingest.queue.contents import Item, Person, Share, decode_person, encode
from consilium.ingest.queue.inbox import Inbox, QueuedPatient, ReferenceMapping, Row
from consilium.ingest.queue.patients import PatientResolver, ResolvedPatient, absolute_url, as_referenced
from consilium.ingest.readers import reference_names as names
from consilium.ingest.readers.charts import Assembly, Chart, GroupingResult
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import ValidatedResource, check
from consilium.ingest.readers.spool import Spool
from consilium.ingest.validation.problems import Problem, refuse, shown
from consilium.ingest.validation.reserved_records import PRESCRIBERS_SOURCE
from consilium.ingest.validation.source_versions import BEFORE_ANY_ADT_MS, SourceVersion
from consilium.ledger.errors import Refused

LOCAL_SPLIT_CHANGES_MAX: Final = 100
SMALL_BATCH_RECORDS_MAX: Final = 50
"""Even an idle recorder may need more than a moment for a larger batch."""
LIVE_CHANGES_MAX: Final = 200
"""A larger part is a patient's history, and not today's news."""
ROUTINE_TYPES: Final = frozenset({"Observation", "DiagnosticReport", "Specimen", "DocumentReference"})
"""The records of a routine result. A part with a registration, a visit, an allergy or a correction never waits."""
_CHANGED_STATUS: Final = re.compile(
    rb'"status"\s*:\s*"(?:corrected|amended|appended|cancelled|entered-in-error)"'
)
CHANGES_MAX: Final = 20_000
"""The maximum number of changes in a batch."""

_PLAIN_PATIENT: Final = re.compile(r"Patient/[A-Za-z0-9.-]{1,64}")


@dataclass(slots=True)
class _PatientParts:
    """Accumulates each patient's items and each change's record id."""

    records: list[bytes | None]
    patients: dict[bytes, ResolvedPatient] = field(default_factory=dict)
    items: dict[bytes, list[tuple[int, Item]]] = field(default_factory=dict)
    references: list[ReferenceMapping] = field(default_factory=list)
    secrets: dict[bytes, bytes] = field(default_factory=dict)

    def record_id(self, batch_key: bytes, change_index: int, account: bytes) -> bytes:
        """Return the ledger id of a change's record in a chart. It is the same if the batch is sent again."""
        return hmac.digest(self.secrets[account], change_index.to_bytes(4, "big") + batch_key, "sha256")[
            :ID_BYTES
        ]

    def add(self, patient: ResolvedPatient, change_index: int, queued_change: Item) -> None:
        """Add a queued change to a patient's list, with its index in the batch."""
        self.patients[patient.identity] = patient
        self.items.setdefault(patient.identity, []).append((change_index, queued_change))


class BatchSplitter:
    """Validates batches and converts them to queue rows."""

    def __init__(self, resolver: PatientResolver, inbox: Inbox) -> None:
        self._resolver = resolver
        self._inbox = inbox

    def split_locally(self, batch: IngestionBatch) -> Row | None:
        """Split a small batch of new records for known patients, using only local data. This method blocks on disk I/O.

        This is the fast path for most batches. It returns None if `split` is needed.
        """
        if len(batch.changes) > LOCAL_SPLIT_CHANGES_MAX or any(
            change.resource is None or change.patient for change in batch.changes
        ):
            return None
        validated_resources = _validate_batch(batch)
        patient_references = {
            reference for resource in validated_resources.values() for reference in resource.about
        }
        known_patients = self._resolver.resolve_locally(batch.source, patient_references)
        if (
            any(resource.kind == "Patient" for resource in validated_resources.values())
            or not patient_references
            or known_patients.keys() != patient_references
        ):
            return None
        parts = _PatientParts([None] * len(batch.changes))
        self._load_secrets(batch, known_patients.values(), parts)
        reference, patient = next(iter(known_patients.items()))
        if _all_reference_only(validated_resources.values(), reference):
            for change_index, resource in validated_resources.items():
                self._add(batch, change_index, resource, patient, parts)
            return self._row(batch, parts)
        assembly = _BatchAssembly(validated_resources, batch.source, known_patients)
        with closing(assembly.spool):
            for chart in assembly.group().charts:
                if chart.person is None or not chart.person.places:
                    return None
                patient = assembly.patients_by_position[chart.person.places[0]]
                for position in chart.places:
                    if position in assembly.changes:
                        self._add_from_spool(batch, assembly, position, patient, parts)
        return self._row(batch, parts)

    async def split(self, batch: IngestionBatch) -> Row:
        """Validate and split a batch. Raises Refused `bundle.*`, and the errors of `PatientResolver`."""
        changes = batch.changes
        if not 1 <= len(changes) <= CHANGES_MAX:
            raise Refused("bundle.oversized", f"{len(changes)} changes; a batch must have 1 to {CHANGES_MAX}")
        validated_resources = await asyncio.to_thread(_validate_batch, batch)
        parts = _PatientParts([None] * len(changes))
        subjectless_resources = {
            change_index: resource
            for change_index, resource in validated_resources.items()
            if changes[change_index].patient and not resource.about
        }
        if resources_to_group := {
            change_index: resource
            for change_index, resource in validated_resources.items()
            if change_index not in subjectless_resources
        }:
            await self._add_grouped(batch, resources_to_group, parts)
        await self._add_subjectless(batch, subjectless_resources, parts)
        await self._add_deletions(batch, parts)
        return await asyncio.to_thread(self._row, batch, parts)

    async def _add_grouped(
        self,
        batch: IngestionBatch,
        validated_resources: Mapping[int, ValidatedResource],
        parts: _PatientParts,
    ) -> None:
        source = batch.source
        batch_patient_names = {
            name
            for resource in validated_resources.values()
            if resource.kind == "Patient"
            for name in _reference_names(resource)
        }
        patient_references = {
            name
            for resource in validated_resources.values()
            if resource.kind != "Patient"
            for name in resource.about
        }
        known_patients = await self._resolver.resolve(source, batch_patient_names | patient_references)
        _require_known(validated_resources, batch_patient_names | known_patients.keys())
        assembly = _BatchAssembly(
            validated_resources,
            source,
            {
                name: known_patient
                for name, known_patient in known_patients.items()
                if name not in batch_patient_names
            },
        )
        with closing(assembly.spool):
            grouping = await asyncio.to_thread(assembly.group)
            for chart in grouping.charts:
                patient = await self._resolve_chart_patient(batch, chart, assembly, known_patients)
                await asyncio.to_thread(self._load_secrets, batch, [patient], parts)
                for position in chart.places:
                    if position in assembly.changes:
                        self._add_from_spool(batch, assembly, position, patient, parts)

    async def _resolve_chart_patient(
        self,
        batch: IngestionBatch,
        chart: Chart,
        assembly: _BatchAssembly,
        known_patients: Mapping[str, ResolvedPatient],
    ) -> ResolvedPatient:
        person = chart.person
        if person is None and not chart.called:
            raise Refused("bundle.no_patient", "the resource does not reference a patient")
        if person is None or not person.places:
            raise Refused("receiving.unknown_patient", chart.called)
        earlier_match = next(
            (known_patients[name] for name in sorted(person.names) if name in known_patients), None
        )
        batch_positions = [position for position in person.places if position in assembly.changes]
        if not batch_positions:
            return assembly.patients_by_position[person.places[0]]
        patient_resource = assembly.spool.get(batch_positions[-1])
        reference_hashes = [self._resolver.hash_reference(batch.source, name) for name in person.names]
        version = batch.changes[assembly.changes[batch_positions[-1]]].version
        is_new_beside_records = earlier_match is None and not set(chart.places) <= set(person.places)
        kinds = {
            assembly.validated_resources[assembly.changes[position]].kind
            for position in chart.places
            if position in assembly.changes
        }
        if version is None and (is_new_beside_records or is_queued_report(batch.source, {"Patient", *kinds})):
            # A Patient that only accompanies records is checked like the patient of an HL7 v2 result.
            version = SourceVersion(sent_ms=BEFORE_ANY_ADT_MS)
        return await self._resolver.match(
            Person(patient_resource.raw, patient_resource.full_url),
            earlier_match,
            reference_hashes,
            batch.choice,
            version,
        )

    def _load_secrets(
        self, batch: IngestionBatch, patients: Iterable[ResolvedPatient], parts: _PatientParts
    ) -> None:
        """Load the secrets from which the patients' record ids derive, if the batch needs them. This call blocks.

        A batch's key may be a hash of its content, so the ids need a secret that the patient's erasure destroys.
        """
        accounts = [patient.identity for patient in patients]
        if len(accounts) == 1 and not parts.items and all(change.record for change in batch.changes):
            return
        with self._inbox.database.read() as transaction:
            for account in set(accounts) - parts.secrets.keys():
                try:
                    parts.secrets[account] = patient_secrets.derive(
                        transaction, patient_secrets.RECORD_IDS, account
                    )
                except Refused as refusal:
                    if refusal.code != "database.erased":
                        raise
                    parts.secrets[account] = (
                        token_bytes()
                    )  # The queue will not record an erased patient's changes.

    def _add_from_spool(
        self,
        batch: IngestionBatch,
        assembly: _BatchAssembly,
        position: int,
        patient: ResolvedPatient,
        parts: _PatientParts,
    ) -> None:
        change_index = assembly.changes[position]
        self._add(batch, change_index, assembly.validated_resources[change_index], patient, parts)

    def _add(
        self,
        batch: IngestionBatch,
        change_index: int,
        validated: ValidatedResource,
        patient: ResolvedPatient,
        parts: _PatientParts,
    ) -> None:
        change = batch.changes[change_index]
        # A shared resource becomes a separate record in each chart.
        is_first = parts.records[change_index] is None
        record_id = (change.record if is_first else None) or parts.record_id(
            batch.key, change_index, patient.identity
        )
        queued_change = Item(
            record_id,
            validated.kind,
            validated.resource.raw,
            validated.resource.full_url,
            validated.id,
            change.condition,
            version=change.version,
        )
        parts.add(patient, change_index, queued_change)
        if is_first:
            parts.records[change_index] = record_id
            reference_hash = (
                self._resolver.hash_reference(batch.source, change.reference) if change.reference else None
            )
            parts.references.append(ReferenceMapping(reference_hash, patient.identity, record_id))

    async def _add_subjectless(
        self,
        batch: IngestionBatch,
        subjectless_resources: Mapping[int, ValidatedResource],
        parts: _PatientParts,
    ) -> None:
        """Add each resource without a subject, such as a Practitioner, to the chart given in its `Change.patient`."""
        patients = (
            await self._resolver.resolve(
                batch.source, {batch.changes[change_index].patient for change_index in subjectless_resources}
            )
            if subjectless_resources
            else {}
        )
        if patients:
            await asyncio.to_thread(self._load_secrets, batch, patients.values(), parts)
        for change_index, validated in subjectless_resources.items():
            change = batch.changes[change_index]
            if (patient := patients.get(change.patient)) is None:
                raise Refused("receiving.unknown_patient", change.patient)
            record_id = change.record or parts.record_id(batch.key, change_index, patient.identity)
            queued_change = Item(
                record_id,
                validated.kind,
                validated.resource.raw,
                validated.resource.full_url,
                validated.id,
                change.condition,
                version=change.version,
            )
            parts.add(parts.patients.get(patient.identity, patient), change_index, queued_change)
            parts.records[change_index] = record_id
            reference_hash = (
                self._resolver.hash_reference(batch.source, change.reference) if change.reference else None
            )
            parts.references.append(ReferenceMapping(reference_hash, patient.identity, record_id))

    async def _add_deletions(self, batch: IngestionBatch, parts: _PatientParts) -> None:
        """Add each deletion to its patient's items. If the patient is unknown, there is nothing to delete."""
        deletions = {
            change_index: deletion
            for change_index, deletion in enumerate(batch.changes)
            if deletion.resource is None
        }
        if not deletions:
            return
        reference_hashes = {
            change_index: self._resolver.hash_reference(batch.source, deletion.reference)
            for change_index, deletion in deletions.items()
        }
        matches_by_hash = await asyncio.to_thread(self._inbox.resolve_references, reference_hashes.values())
        patients = await self._resolve_deletion_patients(
            batch.source, {deletion.patient for deletion in deletions.values()}, parts
        )
        for change_index, change in deletions.items():
            patient, record_id = patients.get(change.patient), b""
            if reference_hashes[change_index] in matches_by_hash:
                queued_patient, mapped_record_id = matches_by_hash[reference_hashes[change_index]]
                if (
                    patient is None and queued_patient.resource
                ):  # Without the resource, the patient is already erased.
                    patient = ResolvedPatient(queued_patient.identity, decode_person(queued_patient.resource))
                record_id = (
                    mapped_record_id
                    if patient is not None and patient.identity == queued_patient.identity
                    else b""
                )
            if patient is None:
                continue
            record_id = (change.condition.record if change.condition else b"") or record_id
            *_, resource_type, resource_id = f"/{change.reference}".split("/")
            url = absolute_url(batch.source, change.reference) if change.reference else None
            queued_change = Item(
                record_id,
                resource_type,
                None,
                url,
                resource_id,
                change.condition,
                change.is_error,
                change.version,
            )
            parts.add(parts.patients.get(patient.identity, patient), change_index, queued_change)
            parts.records[change_index] = record_id or None

    async def _resolve_deletion_patients(
        self, source: str, references: Set[str], parts: _PatientParts
    ) -> dict[str, ResolvedPatient]:
        """Resolve the patient references of deletions, also to Patients in the same batch. Erased ones are omitted."""
        accounts_by_hash = {mapping.reference_hash: mapping.account for mapping in parts.references}
        patients: dict[str, ResolvedPatient] = {}
        for reference in references - {""}:
            if (
                identity := accounts_by_hash.get(self._resolver.hash_reference(source, reference))
            ) is not None:
                patients[reference] = parts.patients[identity]
                continue
            try:
                patients |= await self._resolver.resolve(source, [reference])
            except Refused as refusal:
                if refusal.code != "erasure.erased":
                    raise
        return patients

    def _row(self, batch: IngestionBatch, parts: _PatientParts) -> Row:
        recorder_id = b"" if batch.recorder is None else batch.recorder.identity
        encoded_parts, rules = [], result_rules_of(self._inbox.database.config)
        for identity, items in parts.items.items():
            person = parts.patients[identity].person
            ordered_items = [item for _, item in sorted(items, key=lambda indexed_item: indexed_item[0])]
            part = Share(
                batch.source,
                person.raw,
                person.full_url,
                ordered_items,
                recorder_id,
                batch.is_retry,
                batch.writer,
            )
            encoded_parts.append((identity, encode(part)))
        patients = [
            QueuedPatient(patient.identity, encode(patient.person)) for patient in parts.patients.values()
        ]
        return Row(
            batch.key,
            parts.records,
            encoded_parts,
            patients,
            parts.references,
            bool(recorder_id),
            batch.retry_seed,
            [
                (account, _priority([item for _, item in items], rules, is_routine=batch.is_routine))
                for account, items in parts.items.items()
            ],
            [
                (account, item.raw)
                for account, items in parts.items.items()
                for _, item in items
                if item.kind == "Consent" and item.raw
            ],
            is_unhurried=len(parts.records) > SMALL_BATCH_RECORDS_MAX
            or _are_plain_results(item for items in parts.items.values() for _, item in items),
        )


def _priority(items: Sequence[Item], rules: ResultRules, *, is_routine: bool) -> int:
    """Return how urgent a patient's part of a batch is. An entry in error may lead to an erasure."""
    if any(item.raw and raw_needs_person(item.kind, item.raw, rules) for item in items):
        return queued_patients.CRITICAL
    if any(item.kind == "Consent" or item.is_error for item in items):
        return queued_patients.RESTRICTION
    if len(items) > LIVE_CHANGES_MAX:
        return queued_patients.HISTORY
    return queued_patients.ROUTINE if is_routine and _are_plain_results(items) else queued_patients.LIVE


def _are_plain_results(items: Iterable[Item]) -> bool:
    return all(
        item.raw and item.kind in ROUTINE_TYPES and not _CHANGED_STATUS.search(item.raw) for item in items
    )


class _BatchAssembly:
    """A batch's resources together with the Patients that its source sent earlier."""

    def __init__(
        self,
        validated_resources: Mapping[int, ValidatedResource],
        source: str,
        known_patients: Mapping[str, ResolvedPatient],
    ) -> None:
        self.spool = Spool()
        self.validated_resources = validated_resources
        self.changes: dict[int, int] = {}
        """Maps each spool position to its change's index."""
        self.patients_by_position: dict[int, ResolvedPatient] = {}
        self._known_patients = {
            as_referenced(patient, source, reference): patient
            for reference, patient in known_patients.items()
        }

    def group(self) -> GroupingResult:
        """Group the resources by patient. Raises Refused `bundle.*` if any cannot be assigned."""
        assembly = Assembly(self.spool)
        for person, patient in self._known_patients.items():
            self.patients_by_position[self.spool.end] = patient
            assembly.add(Resource(person.raw, "Patient", person.full_url))
        for change_index, validated in self.validated_resources.items():
            self.changes[self.spool.end] = change_index
            assembly.add(replace(validated.resource, checked=validated))
        grouping = assembly.settle()
        if grouping.left_out:
            raise refuse(grouping.left_out.listed)
        return grouping


def _validate_batch(batch: IngestionBatch) -> dict[int, ValidatedResource]:
    """Validate a batch's resources and return them by index. Raises Refused `bundle.*` with all problems."""
    validated_resources: dict[int, ValidatedResource] = {}
    problems: list[Problem] = []
    for change_index, change in enumerate(batch.changes):
        if change.resource is None:
            continue
        location = f"entry[{change_index}]" if len(batch.changes) > 1 else ""
        url = absolute_url(batch.source, change.reference) if change.reference else None
        resource, earlier_validation = (
            Resource(change.resource, location, url, condition=change.condition),
            change.validated,
        )
        if (
            earlier_validation is not None
            and not earlier_validation.faults
            and earlier_validation.resource.raw == resource.raw
        ):
            validated = replace(earlier_validation, resource=resource)
        else:
            validated = check(resource, is_by_prescriber=batch.source == PRESCRIBERS_SOURCE)
        problems += validated.faults
        validated_resources[change_index] = validated
    if problems:
        raise refuse(problems)
    return validated_resources


def _all_reference_only(resources: Iterable[ValidatedResource], reference: str) -> bool:
    """Return whether every resource names only this relative patient reference, so that the batch needs no grouping."""
    return _PLAIN_PATIENT.fullmatch(reference) is not None and all(
        resource.about == (reference,) and not resource.open and reference not in _reference_names(resource)
        for resource in resources
    )


def _require_known(validated_resources: Mapping[int, ValidatedResource], known_references: Set[str]) -> None:
    """Raise Refused `receiving.unknown_patient` if a record references a patient who was never received."""
    relative_references = {names.tail(known_reference) for known_reference in known_references}
    problems = [
        Problem(
            "receiving.unknown_patient", "", f"is about {shown(reference)}", place=resource.resource.place
        )
        for resource in validated_resources.values()
        for reference in resource.about
        if not (
            reference in known_references
            or names.is_urn(reference)
            or reference.startswith("?")
            or names.tail(reference) in relative_references
        )
    ]
    if problems:
        raise refuse(problems)


def _reference_names(validated: ValidatedResource) -> set[str]:
    """Return the names by which other resources may reference this one."""
    references = set() if validated.id is None else {f"{validated.kind}/{validated.id}"}
    if validated.resource.full_url is not None:
        references.add(names.normalise_reference(validated.resource.full_url))
    if validated.kind == "Patient":
        identifiers = validated.value.get("identifier") or ()
        references.update(
            f"?{identifier.get('system') or ''}|{identifier['value']}"
            for identifier in identifiers
            if "value" in identifier
        )
    return references
