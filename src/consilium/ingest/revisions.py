"""Complete a batch's new versions and withdrawals with what the ledger says about the records that they replace.

A new version keeps the sensitivity categories that the old one did not owe to its own content, such as those from a
link or from the patient's age. A withdrawn record's final version keeps all of them.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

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
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.classification.table import Table
from consilium.ingest.matching.deduplication import DeduplicationResult, RecordCopy, UnresolvedChange
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, Withdrawal, parse
from consilium.ingest.matching.order_status import with_status
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.payloads import FHIR_JSON
from consilium.ingest.validation.sender_addresses import base_in
from consilium.ingest.withdrawn_versions import RESTRICTED_LABEL, withdrawn
from consilium.ledger.state import StateReader

Eraser = Callable[[bytes, Sequence[bytes]], Awaitable[None]]
"""Requests the erasure of a patient's records."""


class _Predecessor(NamedTuple):
    """The current version of a record on the ledger."""

    identifier: bytes
    record: records.Record
    is_general: bool
    number: int


class RevisionResolver:
    """Resolves the revisions that the institution of `session` makes to its own records."""

    def __init__(self, session: Session, table: Table) -> None:
        self._session = session
        self._table = table

    async def resolve(
        self, patient: bytes, found: DeduplicationResult, class_map: ClassMap | None, erase: Eraser | None
    ) -> None:
        """Complete `found` from the ledger: the versions to replace, their categories, and the final versions.

        Without `erase`, nothing is erased. Raises Refused `rpc.*`, and as `erase`.
        """
        await self._erase(patient, found, erase)
        pairs = list(found.corrected.items())
        current = await in_parts(pairs, lambda pair: self._predecessor(patient, pair[1]))
        if None in current:
            # Another process may have only just recorded a version, which must not be taken for an erased one.
            await wait_until_visible(self._session.rpc)
            current = await in_parts(pairs, lambda pair: self._predecessor(patient, pair[1]))
        before = {new: one for (new, _), one in zip(pairs, current, strict=True) if one is not None}
        erased = found.corrected.keys() - before.keys()
        for new in (one for one in found.noted if one.record in erased):
            if await self._session.state(records.RECORDS, found.corrected[new.record]) is None:
                erased.remove(new.record)  # The ledger rejected the previous version, so this is the first.
        found.observed += [one._replace(record=b"") for one in found.withdrawn if one.record in erased]
        found.erased += found.drop(erased)
        found.corrected = {new: one.identifier for new, one in before.items()}
        for position, (payload, new) in enumerate(zip(found.payloads, found.noted, strict=True)):
            if new.record in before:
                found.payloads[position] = await self._protected(payload, new, before[new.record], class_map)
        for copy in found.copies:
            await self._copy(patient, copy, _categories(before[copy.new.record], class_map), found)
        for final in found.withdrawn:
            old = before[final.record]
            is_deleted = base_in(final.reference) is not None
            last = self._final_version(patient, final, _categories(old, class_map), is_deleted=is_deleted)
            if last is not None:
                found.payloads.append(last)
                found.noted.append(final)
                continue
            del found.corrected[final.record]
            if erase is None:
                found.unwithdrawn += 1
            else:
                await erase(patient, [old.identifier])
                found.observed.append(final._replace(record=old.identifier, withdrawal=Withdrawal.ERASED))
        for new in [one for one in found.noted if one.record in found.corrected]:
            old = before[new.record]
            if old.number == VERSIONS_MAX - 1:
                self._add_placeholder(patient, new, _categories(old, class_map), found)
            elif old.number == VERSIONS_MAX:
                # `records correct` or an earlier release has used the last place, so only the id links the chains.
                del found.corrected[new.record]
                found.rename(new.record, counterpart(old.identifier))

    async def _copy(
        self, patient: bytes, copy: RecordCopy, classes: tuple[int, ...], found: DeduplicationResult
    ) -> None:
        """Add the version that repeats an earlier record, unless that would change nothing."""
        new, own = copy.new, await read_own_record(self._session, copy.origin)
        if own is None:
            reason = (
                "A message changes this record, but the record cannot be read. Ask the sender to resend it."
            )
            found.unresolved.append(UnresolvedChange(new.record, f"{new.kind} {copy.origin.hex()}", reason))
            found.drop({new.record})
            return
        raw = with_status(own.raw, new.kind, copy.status) if copy.status else own.raw
        if copy.status and raw == own.raw:
            found.drop({new.record})
            return
        found.payloads.append(Payload(raw, own.header, classes, new.record))
        found.noted.append(Fingerprinter(self._session.wallet.root, patient).rewritten(new, own.header, raw))

    def _add_placeholder(
        self, patient: bytes, new: RecordFingerprint, classes: tuple[int, ...], found: DeduplicationResult
    ) -> None:
        """End a chain of versions with a placeholder, so that the new version starts the next chain."""
        identifier = counterpart(new.record)
        final = RecordFingerprint(
            identifier, identifier, b"", b"", 0, b"", new.kind, withdrawal=Withdrawal.WITHDRAWN
        )
        if (last := self._final_version(patient, final, classes, is_deleted=True)) is not None:
            found.corrected[identifier] = found.corrected.pop(new.record)
            found.payloads.append(last)
            found.noted.append(final)

    async def _erase(self, patient: bytes, found: DeduplicationResult, erase: Eraser | None) -> None:
        in_error = [one.earlier for one in found.withdrawn if one.withdrawal is Withdrawal.ERASED]
        if erase is not None and (named := [*found.to_erase, *in_error]):
            await erase(patient, named)

    async def _predecessor(self, patient: bytes, identifier: bytes) -> _Predecessor | None:
        """Return a record's current version, after corrections and moves within the chart, or None if it is erased."""
        state = CertifiedState(self._session.rpc)
        while isinstance(found := await state.judge(partial(_current, patient, identifier)), bytes):
            identifier, _ = moving.made_of(self._session.wallet, found)
        return found

    async def _protected(
        self, payload: Payload, new: RecordFingerprint, old: _Predecessor, class_map: ClassMap | None
    ) -> Payload:
        """Return a new version with the categories that it must keep from the old one."""
        own, kept = set(payload.classes) - {GENERAL}, set(_categories(old, class_map)) - {GENERAL}
        is_exact = class_map is not None and 1 + len(old.record.also) < len(SENSITIVE)
        if kept <= own or (own and not is_exact):
            return payload
        if (previous := await read_own_record(self._session, old.identifier)) is not None:
            resource = previous.resource
            if new.essence or "meta" not in parse(payload.raw):
                # This source cannot say that a label is removed, so the old labels still apply.
                resource = {name: part for name, part in resource.items() if name != "meta"}
            (alone,) = await asyncio.to_thread(classify, [SourcedResource(None, resource)], self._table)
            has_reason = alone.classes != (GENERAL,) and RESTRICTED_LABEL in previous.header.labels
            kept = kept - set(alone.classes) if is_exact or not has_reason else set()
        if kept <= own:
            return payload
        classes = tuple(sorted(own | kept))
        level, *labels = payload.header.labels or (RESTRICTED_LABEL,)
        labels = list(
            dict.fromkeys(["V" if level == "V" else RESTRICTED_LABEL, *labels, *self._labels(kept)])
        )
        is_cut = payload.header.is_cut or len(labels) > LABELS_MAX
        header = msgspec.structs.replace(payload.header, labels=tuple(labels[:LABELS_MAX]), is_cut=is_cut)
        return replace(payload, classes=classes, header=header)

    def _final_version(
        self, patient: bytes, final: RecordFingerprint, classes: tuple[int, ...], *, is_deleted: bool
    ) -> Payload | None:
        """Return the version that withdraws a record, or None if its type has no entered-in-error status."""
        labels = self._labels(set(classes))
        raw = withdrawn(final.kind, patient, labels, is_deleted=is_deleted)
        if raw is None:
            return None
        if final.updated_ms:
            # An importer without the journal can then tell which versions are older than the deletion.
            value = json.loads(raw)
            value["meta"] = {**value.get("meta", {}), "lastUpdated": instant(final.updated_ms)}
            raw = json.dumps(value).encode()
        full_url = final.reference if ":" in final.reference else ""
        identifier = "" if final.reference.startswith("urn:") else final.reference.rpartition("/")[2]
        level = "N" if classes == (GENERAL,) else RESTRICTED_LABEL
        header = HeaderFields(
            final.kind, identifier, FHIR_JSON, full_url, labels=tuple(dict.fromkeys([level, *labels]))
        )
        return Payload(raw, header, classes, final.record)

    def _labels(self, classes: set[int]) -> list[str]:
        labels = [RESTRICTED_LABEL] if RESTRICTED in classes else []
        return labels + [
            label for code in sorted(classes - {RESTRICTED}) if (label := self._table.label_of(code))
        ]


def categories_of(record: records.Record | RecordLine, class_map: ClassMap | None) -> tuple[int, ...]:
    """Return the categories of a sensitive record. If its compartments do not reveal them, it counts as restricted."""
    places = {record.compartment, *record.also}
    if class_map is None or len(places) == len(SENSITIVE):
        return (RESTRICTED,)
    return tuple(sorted(code for place in places if (code := class_map.class_of(place)) is not None))


def _categories(old: _Predecessor, class_map: ClassMap | None) -> tuple[int, ...]:
    return (GENERAL,) if old.is_general else categories_of(old.record, class_map)


def _current(patient: bytes, identifier: bytes, state: StateReader) -> _Predecessor | bytes | None:
    """Return a record's newest version, or only its id if it is erased, or None if it is not the patient's."""
    seen = {identifier}
    while (version := VERSIONS.get(state, identifier)) is not None:
        if (following := version.later or next_chain(state, identifier, seen)) is None:
            break
        seen.add(identifier := following)
    record = records.RECORDS.get(state, identifier)
    if record is None or records.patient_of(state, record) != patient:
        return None
    if records.is_erased(state, record):
        return identifier
    place = records.COMPARTMENTS.get(state, record.compartment)
    number = 1 if version is None else version.number
    return _Predecessor(identifier, record, place is not None and place.general, number)
