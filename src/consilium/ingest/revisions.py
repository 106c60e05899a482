"""Complete a batch's new versions and withdrawals with the ledger's data about the records that they replace.

A new version inherits the sensitivity categories that did not come from the old version's own content, such as those
from a link or from the patient's age. A withdrawn record's final version inherits all of them.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.continuations import counterpart, next_chain
from consilium.client.crypto.envelope import LABELS_MAX, HeaderFields
from consilium.client.events import wait_until_visible
from consilium.client.operations.charts import moving
from consilium.client.operations.charts.accounting_export import instant
from consilium.client.operations.network.history import RecordLine, in_parts
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED, SENSITIVE
from consilium.contracts.records import records
from consilium.contracts.writing.corrections import VERSIONS, VERSIONS_MAX
from consilium.formats.clinical.decisions import DECISION, decision_of
from consilium.formats.fhir.values import parts, text
from consilium.ingest.classification.classifier import classify, is_withheld_by_label
from consilium.ingest.classification.letters import SCREENED_LABEL
from consilium.ingest.classification.links import SourcedResource, links_of
from consilium.ingest.classification.table import Table
from consilium.ingest.matching.chart_changes import (
    DeduplicationResult,
    RecordCopy,
    UnresolvedChange,
    replacement_key,
)
from consilium.ingest.matching.conflicts import report_kept_out
from consilium.ingest.matching.corrected_details import report_replaced_records, since_senders_version
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Withdrawal,
    is_address,
    parse,
)
from consilium.ingest.matching.order_status import with_status
from consilium.ingest.matching.reconciliation import OwnRecord, read_own_record
from consilium.ingest.payloads import FHIR_JSON
from consilium.ingest.validation.sender_addresses import base_in
from consilium.ingest.withdrawn_versions import RESTRICTED_LABEL, withdrawn
from consilium.ledger.state import StateReader

_CHART_REFERENCE: Final = re.compile(r"[A-Za-z]+/([0-9a-f]{32})")

Eraser = Callable[[bytes, Sequence[bytes]], Awaitable[None]]
"""Requests the erasure of a patient's records."""


class _Predecessor(NamedTuple):
    """The current version of a record on the ledger."""

    identifier: bytes
    record: records.Record
    is_general: bool
    number: int
    is_correction: bool = False
    """Whether a correction, and not only a move, leads to it from the record that the caller has named."""


class RevisionResolver:
    """Resolves the revisions that the institution of `session` makes to its own records."""

    def __init__(self, session: Session, table: Table) -> None:
        self._session = session
        self._table = table

    async def resolve(
        self,
        patient: bytes,
        changes: DeduplicationResult,
        class_map: ClassMap | None,
        erase: Eraser | None,
        *,
        may_start_chain: bool = True,
    ) -> None:
        """Complete `changes` from the ledger: the versions to replace, their categories, and the final versions.

        Without `erase`, nothing is erased. Without `may_start_chain`, a correction takes a record's last version number
        instead of starting a new history. Raises Refused `rpc.*`, and as `erase`.
        """
        await self._erase(patient, changes, erase)
        corrections = list(changes.corrected.items())
        predecessors = await in_parts(
            corrections, lambda pair: current_version(self._session, patient, pair[1])
        )
        if None in predecessors:
            # Another process may have only just recorded a version, which must not be taken for an erased one.
            await wait_until_visible(self._session.rpc)
            predecessors = await in_parts(
                corrections, lambda pair: current_version(self._session, patient, pair[1])
            )
        predecessors_by_id = {
            record_id: predecessor
            for (record_id, _), predecessor in zip(corrections, predecessors, strict=True)
            if predecessor is not None
        }
        erased_ids = changes.corrected.keys() - predecessors_by_id.keys()
        for fingerprint in (
            noted_fingerprint
            for noted_fingerprint in changes.fingerprints
            if noted_fingerprint.record in erased_ids
        ):
            if await self._session.state(records.RECORDS, changes.corrected[fingerprint.record]) is None:
                erased_ids.remove(
                    fingerprint.record
                )  # The ledger rejected the previous version, so this is the first.
        changes.observed += [
            withdrawal._replace(record=b"")
            for withdrawal in changes.withdrawn
            if withdrawal.record in erased_ids
        ]
        report_kept_out(changes, erased_ids)
        changes.erased += changes.drop(erased_ids)
        report_replaced_records(changes, self._replaced_corrections(changes, predecessors_by_id))
        changes.corrected = {
            record_id: predecessor.identifier for record_id, predecessor in predecessors_by_id.items()
        }
        for position, (payload, fingerprint) in enumerate(
            zip(changes.payloads, changes.fingerprints, strict=True)
        ):
            if fingerprint.record in predecessors_by_id:
                changes.payloads[position] = await self._protected(
                    payload,
                    fingerprint,
                    predecessors_by_id[fingerprint.record],
                    class_map,
                    keeps_content=fingerprint.record in changes.completed,
                )
        for copy in changes.copies:
            predecessor = predecessors_by_id[copy.new.record]
            if predecessor.is_correction:  # The copy keeps the correction, so it is no conversion.
                copy = copy._replace(new=copy.new._replace(source=b""))
            await self._copy(patient, copy, _categories(predecessor, class_map), changes)
        for withdrawal in changes.withdrawn:
            predecessor = predecessors_by_id[withdrawal.record]
            is_moved = withdrawal.withdrawal is Withdrawal.ERASED and is_address(withdrawal.reference)
            is_deleted = is_moved or base_in(withdrawal.reference) is not None
            final_payload = self._final_version(
                patient, withdrawal, _categories(predecessor, class_map), is_deleted=is_deleted
            )
            if final_payload is not None:
                changes.payloads.append(final_payload)
                changes.fingerprints.append(withdrawal)
                continue
            del changes.corrected[withdrawal.record]
            if erase is None:
                changes.unwithdrawn += 1
            else:
                await erase(patient, [predecessor.identifier])
                changes.observed.append(
                    withdrawal._replace(record=predecessor.identifier, withdrawal=Withdrawal.ERASED)
                )
        for fingerprint in [
            noted_fingerprint
            for noted_fingerprint in changes.fingerprints
            if noted_fingerprint.record in changes.corrected
        ]:
            predecessor = predecessors_by_id[fingerprint.record]
            if predecessor.number == VERSIONS_MAX - 1 and may_start_chain:
                self._add_placeholder(patient, fingerprint, _categories(predecessor, class_map), changes)
            elif predecessor.number == VERSIONS_MAX:
                # `records correct` or an earlier release used the last version number, so only the id links the chains.
                del changes.corrected[fingerprint.record]
                changes.rename(fingerprint.record, counterpart(predecessor.identifier))

    async def as_update(
        self, patient: bytes, payload: Payload, earlier_id: bytes, class_map: ClassMap | None
    ) -> Payload:
        """Return a FHIR update with the categories that `resolve` will let it inherit from an earlier version."""
        if (predecessor := await current_version(self._session, patient, earlier_id)) is None:
            return payload
        fingerprint = RecordFingerprint(
            earlier_id, earlier_id, b"", b"", 0, b"", payload.header.resource_type
        )
        return await self._protected(payload, fingerprint, predecessor, class_map, keeps_content=False)

    async def place_decisions(self, patient: bytes, changes: DeduplicationResult) -> None:
        """Put each medication decision in the compartments of the record that it is about.

        Whoever may read an order may then read its stop, even if the institution does not know which category each
        compartment has. A decision keeps its own classification if the ledger does not have that record yet.
        """
        for position, payload in enumerate(changes.payloads):
            if payload.header.resource_type != "MedicationStatement" or DECISION.encode() not in payload.raw:
                continue
            resource = parse(payload.raw)
            for link in parts(resource.get("derivedFrom")) if decision_of(resource) else ():
                match = _CHART_REFERENCE.fullmatch(text(link.get("reference")))
                if match and (
                    medicine := await current_version(self._session, patient, bytes.fromhex(match[1]))
                ):
                    compartments = (medicine.record.compartment, *medicine.record.also)
                    changes.payloads[position] = replace(payload, compartments=compartments)
                    break

    async def _copy(
        self, patient: bytes, copy: RecordCopy, classes: tuple[int, ...], changes: DeduplicationResult
    ) -> None:
        """Add a new version that copies an earlier record, optionally with a new status. Skip it if the status is
        unchanged.
        """
        fingerprint, is_current = copy.new, copy.origin in changes.current_ids
        own_records = await read_contents(self._session, patient, copy.origin, is_current=is_current)
        origin_record = own_records.get(replacement_key(copy.origin), own_records[copy.origin])
        if origin_record is None:
            reason = (
                "A message changes this record, but the record cannot be read. Ask the sender to resend it."
            )
            changes.unresolved.append(
                UnresolvedChange(fingerprint.record, f"{fingerprint.kind} {copy.origin.hex()}", reason)
            )
            changes.drop({fingerprint.record})
            return
        raw = (
            with_status(origin_record.raw, fingerprint.kind, copy.status)
            if copy.status
            else origin_record.raw
        )
        if copy.status and raw == origin_record.raw:
            changes.drop({fingerprint.record})
            return
        changes.payloads.append(Payload(raw, origin_record.header, classes, fingerprint.record))
        changes.fingerprints.append(
            Fingerprinter(self._session.wallet.root, patient).rewritten(
                fingerprint, origin_record.header, raw
            )
        )

    def _add_placeholder(
        self,
        patient: bytes,
        fingerprint: RecordFingerprint,
        classes: tuple[int, ...],
        changes: DeduplicationResult,
    ) -> None:
        """Withdraw a record with a placeholder version that is tagged as deleted, so that the incoming version starts a
        new version history.
        """
        placeholder_id = counterpart(fingerprint.record)
        placeholder = RecordFingerprint(
            placeholder_id,
            placeholder_id,
            b"",
            b"",
            0,
            b"",
            fingerprint.kind,
            withdrawal=Withdrawal.WITHDRAWN,
        )
        if (final_payload := self._final_version(patient, placeholder, classes, is_deleted=True)) is not None:
            changes.corrected[placeholder_id] = changes.corrected.pop(fingerprint.record)
            changes.payloads.append(final_payload)
            changes.fingerprints.append(placeholder)

    def _replaced_corrections(
        self, changes: DeduplicationResult, predecessors_by_id: Mapping[bytes, _Predecessor]
    ) -> dict[bytes, bytes]:
        """Return the id of each manual correction that a new version replaces, by the id of that version."""
        correction_ids = {}
        for new in changes.fingerprints:
            if (predecessor := predecessors_by_id.get(new.record)) is None:
                continue
            versions = since_senders_version(new, changes.history.get(new.record, ()))
            if predecessor.is_correction or any(
                is_manual_correction(self._session, *pair) for pair in pairwise(versions)
            ):
                correction_ids[new.record] = predecessor.identifier
        return correction_ids

    async def _erase(self, patient: bytes, changes: DeduplicationResult, erase: Eraser | None) -> None:
        erroneous_ids = [
            withdrawal.earlier
            for withdrawal in changes.withdrawn
            if withdrawal.withdrawal is Withdrawal.ERASED
        ]
        if erase is not None and (record_ids := [*changes.to_erase, *erroneous_ids]):
            await erase(patient, record_ids)

    async def _protected(
        self,
        payload: Payload,
        fingerprint: RecordFingerprint,
        predecessor: _Predecessor,
        class_map: ClassMap | None,
        *,
        keeps_content: bool,
    ) -> Payload:
        """Return a new version's payload with the sensitivity categories that it must inherit from the previous
        version. If it keeps some of that version's content, it inherits all of them.
        """
        if predecessor.is_general and payload.header.resource_type == "Binary":
            return await asyncio.to_thread(screened_file, payload, self._table)
        own_categories, inherited_categories = (
            set(payload.classes) - {GENERAL},
            set(_categories(predecessor, class_map)) - {GENERAL},
        )
        if inherited_categories <= own_categories:
            return payload
        if (
            not keeps_content
            and (previous_record := await read_own_record(self._session, predecessor.identifier)) is not None
        ):
            inherited_categories -= await asyncio.to_thread(
                self._categories_from_content,
                payload,
                fingerprint,
                previous_record,
                predecessor.record,
                class_map,
            )
        if inherited_categories <= own_categories:
            return payload
        classes = tuple(sorted(own_categories | inherited_categories))
        header = with_categories(payload.header, inherited_categories, self._table)
        return replace(payload, classes=classes, header=header)

    def _categories_from_content(
        self,
        payload: Payload,
        fingerprint: RecordFingerprint,
        previous_version: OwnRecord,
        ledger_record: records.Record,
        class_map: ClassMap | None,
    ) -> set[int]:
        """Return the categories that the previous version owed only to its content, so that the new version in
        `payload` need not inherit them. This blocks.
        """
        resource = previous_version.resource
        if fingerprint.essence or "meta" not in parse(payload.raw):
            # This source cannot say that a label is removed, so the old labels still apply.
            if is_withheld_by_label(resource, self._table):
                return set()
            resource = {name: part for name, part in resource.items() if name != "meta"}
        table = self._table.with_screening(SCREENED_LABEL in previous_version.header.labels)
        (classification,) = classify([SourcedResource(None, resource)], table)
        content_categories = set(classification.classes) - {GENERAL}
        compartment_count = 1 + len(ledger_record.also)
        is_sorted = compartment_count < len(SENSITIVE)
        if class_map is not None and is_sorted:
            return content_categories
        # The categories are unknown and count as restricted, unless the content is the only possible reason for them.
        has_reason = content_categories and (
            RESTRICTED_LABEL in previous_version.header.labels or payload.classes != (GENERAL,)
        )
        has_further_category = is_sorted and compartment_count > len(content_categories)
        may_be_linked = fingerprint.kind != "DocumentReference" and any(
            # An uploaded file names its patient, who passes on no category.
            link.partition("/")[0] not in self._table.no_links_to
            for link in links_of(resource, self._table)
        )
        return {RESTRICTED} if has_reason and not (has_further_category or may_be_linked) else set()

    def _final_version(
        self, patient: bytes, withdrawal: RecordFingerprint, classes: tuple[int, ...], *, is_deleted: bool
    ) -> Payload | None:
        """Return the version that withdraws a record, or None if its type has no entered-in-error status."""
        labels = _labels(set(classes), self._table)
        raw = withdrawn(withdrawal.kind, patient, labels, is_deleted=is_deleted)
        if raw is None:
            return None
        if withdrawal.updated_ms:
            # An importer without the journal can then tell which versions are older than the deletion.
            resource = json.loads(raw)
            resource["meta"] = {**resource.get("meta", {}), "lastUpdated": instant(withdrawal.updated_ms)}
            raw = json.dumps(resource).encode()
        full_url = withdrawal.reference if ":" in withdrawal.reference else ""
        resource_id = (
            "" if withdrawal.reference.startswith("urn:") else withdrawal.reference.rpartition("/")[2]
        )
        level = "N" if classes == (GENERAL,) else RESTRICTED_LABEL
        header = HeaderFields(
            withdrawal.kind, resource_id, FHIR_JSON, full_url, labels=tuple(dict.fromkeys([level, *labels]))
        )
        return Payload(raw, header, classes, withdrawal.record)


def screened_file(payload: Payload, table: Table) -> Payload:
    """Screen the new version of a general letter's file, which arrives without its letter. This blocks.

    A file on its own is restricted, because its origin is unknown. Here the earlier version shows an ordinary origin.
    """
    if not table.screens_letters or payload.classes != (RESTRICTED,):
        return payload
    file = parse(payload.raw)
    letter = {"resourceType": "DocumentReference", "content": [{"attachment": {"url": "urn:file"}}]}
    classifications = classify([SourcedResource(None, letter), SourcedResource("urn:file", file)], table)
    if "data" not in file or any(result.classes != (GENERAL,) for result in classifications):
        return payload
    return replace(payload, classes=(GENERAL,), header=msgspec.structs.replace(payload.header, labels=("N",)))


def with_categories(header: HeaderFields, categories: set[int], table: Table) -> HeaderFields:
    """Return a header with the labels of some inherited categories, to which a consent's conditions apply."""
    level, *labels = header.labels or (RESTRICTED_LABEL,)
    labels = list(
        dict.fromkeys(["V" if level == "V" else RESTRICTED_LABEL, *labels, *_labels(categories, table)])
    )
    is_cut = header.is_cut or len(labels) > LABELS_MAX
    return msgspec.structs.replace(header, labels=tuple(labels[:LABELS_MAX]), is_cut=is_cut)


def _labels(classes: set[int], table: Table) -> list[str]:
    labels = [RESTRICTED_LABEL] if RESTRICTED in classes else []
    return labels + [label for code in sorted(classes - {RESTRICTED}) if (label := table.label_of(code))]


def categories_of(record: records.Record | RecordLine, class_map: ClassMap | None) -> tuple[int, ...]:
    """Return the categories of a sensitive record. If its compartments do not reveal them, it counts as restricted."""
    compartments = {record.compartment, *record.also}
    if class_map is None or len(compartments) == len(SENSITIVE):
        return (RESTRICTED,)
    codes = map(class_map.class_of, compartments)
    return tuple(sorted({RESTRICTED if code is None else code for code in codes}))


def _categories(predecessor: _Predecessor, class_map: ClassMap | None) -> tuple[int, ...]:
    return (GENERAL,) if predecessor.is_general else categories_of(predecessor.record, class_map)


def is_manual_correction(session: Session, old: RecordFingerprint, new: RecordFingerprint) -> bool:
    """Return whether a version changes the one before it, and is neither a conversion, a withdrawal nor a move."""
    if new.source or new.withdrawal or new.content in (b"", old.content):
        return False
    return new.record != moving.made_of(session.wallet, old.record)[0]


async def current_version(session: Session, patient: bytes, record_id: bytes) -> _Predecessor | None:
    """Return a record's current version, after corrections and moves within the chart, or None if it is erased."""
    state, is_correction = CertifiedState(session.rpc), False
    while isinstance(outcome := await state.judge(partial(_newest_version, patient, record_id)), bytes):
        is_correction |= outcome != record_id
        record_id, _ = moving.made_of(session.wallet, outcome)
    return outcome and outcome._replace(is_correction=is_correction or outcome.identifier != record_id)


async def read_contents(
    session: Session, patient: bytes, record_id: bytes, *, is_current: bool, skips_missing: bool = False
) -> dict[bytes, OwnRecord | None]:
    """Return a record by its id, like `read_own_record`, and any replacement of the same type by `replacement_key`.

    The journal does not learn of `records correct`, so the ledger may have replaced a record that `is_current` there.
    """
    read = partial(read_own_record, session, skips_missing=skips_missing)
    own_records = {record_id: (record := await read(record_id))}
    current = await current_version(session, patient, record_id) if is_current else None
    if current is not None and current.identifier != record_id:
        if (replacement := await read(current.identifier)) is None and not skips_missing:
            return own_records  # The replacement is lost for ever.
        if len({version.resource.get("resourceType") for version in (record, replacement) if version}) <= 1:
            own_records[replacement_key(record_id)] = replacement
    return own_records


def _newest_version(patient: bytes, record_id: bytes, state: StateReader) -> _Predecessor | bytes | None:
    """Return a record's newest version, or only its id if it is erased, or None if it is not the patient's."""
    seen_ids = {record_id}
    while (version := VERSIONS.get(state, record_id)) is not None:
        if (next_id := version.later or next_chain(state, record_id, seen_ids)) is None:
            break
        seen_ids.add(record_id := next_id)
    record = records.RECORDS.get(state, record_id)
    if record is None or records.patient_of(state, record) != patient:
        return None
    if records.is_erased(state, record):
        return record_id
    compartment = records.COMPARTMENTS.get(state, record.compartment)
    version_number = 1 if version is None else version.number
    return _Predecessor(record_id, record, compartment is not None and compartment.general, version_number)
