"""Detect records that this institution has already imported, from any file.

An EHR exports the whole chart each time. A record with known content is skipped, and new content under a known name
becomes a new version. Key order, whitespace, `meta.versionId` and `meta.lastUpdated` are ignored.

A name identifies a record only if it is a URL or an id of at least LASTING_ID_CHARS. Two systems may both have an
`Observation/7`, so both records are kept and the operator is warned. An older export never replaces a newer version
or restores an erased record.

The journal stores only hashes keyed with a wallet secret, so the file alone does not allow guessing.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.charts import moving
from consilium.client.operations.network.history import in_parts
from consilium.client.operations.records import corrections
from consilium.client.operations.records.copies import as_written, in_one_form
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session, new_id
from consilium.contracts.records import records
from consilium.ingest.matching.journal import IntakeJournal, RecordFingerprint
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.periods import moment
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

LASTING_ID_CHARS: Final = 20
MARK_BYTES: Final = 16
FATES: Final = ("corrections.has_versions", "corrections.outdated", "corrections.too_many", "erasure.erased")
"""Errors that mean that the old record can no longer be replaced. The new record is then kept separately."""

_SECRET: Final = Tag("consilium/intake-records/1")
_MARK: Final = Tag("consilium/intake-record/1")
_OF_SERVERS: Final = ("lastUpdated", "versionId")
_JUST_RECORD: Final = Condition()


@dataclass(slots=True)
class DeduplicationResult:
    """The result of deduplication: the payloads to record, and counts of those skipped.

    `corrected` maps each new version to the record that it replaces. `same` maps a skipped payload's id to the
    existing record.
    """

    payloads: list[Payload]
    noted: list[RecordFingerprint]
    corrected: dict[bytes, bytes]
    known: int = 0
    older: int = 0
    erased: int = 0
    alike: int = 0
    same: dict[bytes, bytes] = field(default_factory=dict)

    def leave_out(self, payload: Payload, known: RecordFingerprint) -> None:
        """Skip a payload as a duplicate of `known`."""
        self.known += 1
        self.stands_as(payload, known)

    def stands_as(self, payload: Payload, known: RecordFingerprint) -> None:
        """Map the payload's id to the existing record."""
        if payload.record is not None:
            self.same[payload.record] = known.record

    def drop(self, identifiers: Collection[bytes]) -> None:
        """Skip the payloads with these ids, because the ledger already has them."""
        remaining = [one for one in self.payloads if one.record not in identifiers]
        self.known += len(self.payloads) - len(remaining)
        self.payloads = remaining
        self.noted = [one for one in self.noted if one.record not in identifiers]
        self.corrected = {new: old for new, old in self.corrected.items() if new not in identifiers}

    @property
    def notes(self) -> tuple[str, ...]:
        """Warnings for the operator."""
        told = []
        if self.older:
            told.append(f"records skipped because a newer version was already imported: {self.older}")
        if self.erased:
            told.append(
                f"records skipped because they were erased after an earlier import: {self.erased}. Use "
                "--again to import them anyway"
            )
        if self.alike:
            told.append(
                f"records with the id of an earlier record but different content: {self.alike}. The ids may "
                "come from different systems, so both were kept. If one corrects the other, run `consilium "
                "records correct`"
            )
        return tuple(told)


class RecordDeduplicator:
    """Deduplicates one institution's imports. Raises Refused `database.*`."""

    def __init__(self, session: Session, journal: IntakeJournal) -> None:
        self._session = session
        self._journal = journal

    async def sort(
        self,
        patient: bytes,
        payloads: Sequence[Payload],
        conditions: Sequence[Condition | None] = (),
        *,
        again: bool = False,
    ) -> DeduplicationResult:
        """Select the payloads to record, or all of them if `again` is set. Raises Refused `bundle.condition_failed`.

        `conditions` apply to the first payloads, in order.
        """
        sorted_ = await asyncio.to_thread(self._sort, patient, payloads, conditions, again)
        pairs = list(sorted_.corrected.items())
        fates = await in_parts(pairs, lambda pair: self._standing(patient, pair[1]))
        for (new, _), standing in zip(pairs, fates, strict=True):
            if standing is not None:
                sorted_.corrected[new] = standing
                continue
            del sorted_.corrected[new]
            sorted_.payloads = [one for one in sorted_.payloads if one.record != new]
            sorted_.noted = [one for one in sorted_.noted if one.record != new]
            sorted_.erased += 1
        return sorted_

    async def correct(self, patient: bytes) -> int:
        """Apply the patient's pending version replacements, also from earlier runs, and return their number."""
        waiting = await asyncio.to_thread(self._journal.corrections, patient)
        if not waiting or not await corrections.can_correct(self._session):
            return 0
        try:
            await corrections.correct(self._session, waiting)
            done = len(waiting)
        except Refused as refusal:
            if refusal.code not in FATES:
                raise
            done = sum([await self._one(new, old) for new, old in waiting.items()])
        for new in waiting:
            await asyncio.to_thread(self._journal.corrected, new)
        return done

    async def _one(self, new: bytes, old: bytes) -> bool:
        """Replace one record. Return False if either has been erased or corrected manually meanwhile."""
        try:
            await corrections.correct(self._session, {new: old})
        except Refused as refusal:
            if refusal.code not in FATES:
                raise
            return False
        return True

    # --- internals ----------------------------------------------------------------------------------------------------

    def _sort(
        self, patient: bytes, payloads: Sequence[Payload], conditions: Sequence[Condition | None], again: bool
    ) -> DeduplicationResult:
        before = self._journal.recorded(patient)
        by_name: dict[bytes, list[RecordFingerprint]] = {}
        by_identifier: dict[bytes, dict[bytes, RecordFingerprint]] = {}
        contents = {one.content: one for one in before}
        for one in before:
            by_name.setdefault(one.name, []).append(one)
            for mark in one.identifiers:
                by_identifier.setdefault(mark, {})[one.name] = one
        secret = _SECRET.digest(self._session.wallet.root, patient)
        found = DeduplicationResult([], [], {})
        beside: dict[bytes, RecordFingerprint] = {}
        for place, payload in enumerate(payloads):
            asked = (conditions[place] if place < len(conditions) else None) or _JUST_RECORD
            kind, resource = payload.header.resource_type, _value(payload.raw)
            new = RecordFingerprint(
                payload.record or new_id(),
                _mark(secret, b"name", _name(payload, resource)),
                _mark(secret, b"content", _content(resource)),
                _version(secret, resource),
                _updated_ms(resource),
                b"".join(_mark(secret, b"identifier", f"{kind} {one}") for one in _identifiers(resource)),
            )
            if not again:
                if asked.unless:
                    sought = _mark(secret, b"identifier", f"{kind} {asked.unless}")
                    same = by_identifier.get(sought)
                    if (known := list(same.values())[-1] if same else beside.get(sought)) is not None:
                        found.leave_out(payload, known)
                        continue
                if asked.record:
                    new = new._replace(name=_name_here(before, asked.record) or new.name)
                versions = by_name.get(new.name, [])
                if asked.instead:
                    same = by_identifier.get(_mark(secret, b"identifier", f"{kind} {asked.instead}"), {})
                    if len(same) > 1:
                        raise _failed(f"{asked.instead} names {len(same)} records")
                    versions = list(same.values())
                if asked.version and (
                    not versions or versions[-1].version != _mark(secret, b"version", asked.version)
                ):
                    raise _failed(f"the newest {kind} recorded here is not version {asked.version}")
                is_lasting = asked.is_update or _is_lasting(payload)
                has_id = isinstance(resource.get("id"), str)
                is_next = bool(asked.record)
                if not self._is_new(
                    payload,
                    new,
                    versions,
                    contents,
                    found,
                    is_lasting=is_lasting,
                    has_id=has_id,
                    is_next=is_next,
                ):
                    continue
                if asked.record and not versions:
                    found.corrected[new.record] = asked.record
            found.payloads.append(replace(payload, record=new.record))
            found.noted.append(new)
            beside |= dict.fromkeys(new.identifiers, new)
        return found

    def _is_new(
        self,
        payload: Payload,
        new: RecordFingerprint,
        versions: Sequence[RecordFingerprint],
        contents: Mapping[bytes, RecordFingerprint],
        found: DeduplicationResult,
        *,
        is_lasting: bool,
        has_id: bool,
        is_next: bool,
    ) -> bool:
        """Return whether to record a payload, and note if it replaces a version.

        `is_next` means that the sender saw the current version, so the payload is newer even if it repeats old
        content.
        """
        if not versions:
            if not (has_id and new.content in contents):
                return True
            found.leave_out(
                payload, contents[new.content]
            )  # A search identifies a resource by URL, and a bulk export by id.
            return False
        newest = versions[-1]
        if new.content == newest.content or (not is_lasting and new.content in contents):
            found.leave_out(payload, newest if new.content == newest.content else contents[new.content])
            return False
        if not is_lasting:
            found.alike += 1
            return True
        is_later = is_next or new.updated_ms > newest.updated_ms
        is_earlier = 0 < new.updated_ms < newest.updated_ms
        if not is_later and (is_earlier or any(new.content == one.content for one in versions)):
            found.older += 1
            found.stands_as(payload, newest)
            return False
        found.corrected[new.record] = newest.record
        return True

    async def _standing(self, patient: bytes, record: bytes) -> bytes | None:
        """Return a record's current id, following moves within the chart, or None if it was erased."""
        state = CertifiedState(self._session.rpc)
        while (erased := await state.judge(partial(_is_erased, patient, record))) is not None:
            if not erased:
                return record
            record, _ = moving.made_of(self._session.wallet, record)
        return None


def _is_erased(patient: bytes, record: bytes, state: StateReader) -> bool | None:
    """Return whether a record is erased, or None if it is not the patient's."""
    known = records.RECORDS.get(state, record)
    if known is None or records.patient_of(state, known) != patient:
        return None
    return records.is_erased(state, known)


def _name_here(before: Sequence[RecordFingerprint], record: bytes) -> bytes | None:
    """Return the hashed name of the record with this ledger id, or None."""
    return next((one.name for one in before if one.record == record), None)


def _failed(why: str) -> Refused:
    return Refused("bundle.condition_failed", why)


def _mark(secret: bytes, what: bytes, said: str) -> bytes:
    return _MARK.digest(secret, what, said.encode("utf-8", "surrogatepass"))[:MARK_BYTES]


def _value(raw: bytes) -> Mapping[str, Any]:
    value = json.loads(raw, parse_float=as_written)
    return value if isinstance(value, dict) else {"": value}


def _meta(resource: Mapping[str, Any]) -> Mapping[str, Any]:
    meta = resource.get("meta")
    return meta if isinstance(meta, dict) else {}


def _content(resource: Mapping[str, Any]) -> str:
    """Return a resource's canonical JSON without the `meta` fields that servers update."""
    meta = {name: part for name, part in _meta(resource).items() if name not in _OF_SERVERS}
    kept = {name: part for name, part in resource.items() if name != "meta"}
    return in_one_form({**kept, "meta": meta} if meta else kept)


def _is_address(url: str) -> bool:
    return url.startswith(("http://", "https://"))


def _name(payload: Payload, resource: Mapping[str, Any]) -> str:
    """Return a resource's URL or `Type/id`, or else its content."""
    header = payload.header
    if _is_address(header.full_url):
        return header.full_url
    if isinstance(resource.get("id"), str):
        return f"{header.resource_type}/{resource['id']}"
    return _content(resource)


def _is_lasting(payload: Payload) -> bool:
    return _is_address(payload.header.full_url) or len(payload.header.resource_id) >= LASTING_ID_CHARS


def _version(secret: bytes, resource: Mapping[str, Any]) -> bytes:
    said = _meta(resource).get("versionId")
    return _mark(secret, b"version", said) if isinstance(said, str) else b""


def _updated_ms(resource: Mapping[str, Any]) -> int:
    """Return `meta.lastUpdated` in milliseconds, or 0 if it is missing or invalid."""
    said = _meta(resource).get("lastUpdated")
    try:
        return max(0, moment(said).start_ms or 0) if isinstance(said, str) else 0
    except (ValueError, OverflowError):
        return 0


def _identifiers(resource: Mapping[str, Any]) -> list[str]:
    """Return a resource's identifiers as search tokens: both `system|value` and the value alone."""
    said = resource.get("identifier")
    found: dict[str, None] = {}
    for one in said if isinstance(said, list) else [said]:
        if isinstance(one, dict) and isinstance(one.get("value"), str):
            found[f"{one.get('system', '')}|{one['value']}"] = None
            found[one["value"]] = None
    return list(found)
