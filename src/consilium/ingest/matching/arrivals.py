"""The incoming resources and deletions of a batch, with the fingerprints by which `deduplication` compares them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from consilium.client.crypto.part_tags import with_part_tags
from consilium.client.operations.records.records import Payload
from consilium.ingest.matching import retimed_corrections
from consilium.ingest.matching.conversions import pair_conversions
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Stage,
    derived_references,
    is_address,
    is_replacing_original,
    parse,
)
from consilium.ingest.matching.record_index import RecordIndex, Versions
from consilium.ingest.validation.bundle import Entry
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.sender_addresses import base_in
from consilium.ingest.validation.source_versions import SourceVersion

LASTING_ID_CHARS: Final = 20

_UNCONDITIONAL: Final = Condition()
UNVERSIONED: Final = SourceVersion()


ConversionPair = tuple[Versions, RecordFingerprint]


class Deletion(NamedTuple):
    """The deletion of a resource, which is identified by its sender's key, its ledger id or its reference.

    `is_error` means that the source says that the resource was entered in error.
    """

    kind: str
    reference: str
    record: bytes = b""
    version: SourceVersion | None = None
    is_error: bool = False


class Arrival(NamedTuple):
    """An incoming payload with its fingerprint and its sender's version and conditions."""

    payload: Payload
    new: RecordFingerprint
    condition: Condition
    version: SourceVersion
    is_created: bool = False
    """Whether a client created it under a URN at the FHIR endpoint, so that its own id identifies nothing."""

    @property
    def resource(self) -> Mapping[str, Any]:
        """The parsed resource. It is not kept, because it is ten times as large as its bytes."""
        return parse(self.payload.raw)


def fingerprinted(
    fingerprinter: Fingerprinter,
    payloads: Sequence[Payload],
    entries: Sequence[Entry],
    assign_id: Callable[[str], bytes],
) -> list[Arrival]:
    """Fingerprint a batch. `assign_id` receives the position of each payload that has no ledger id."""
    arrivals = []
    for position, payload in enumerate(payloads):
        entry = entries[position] if position < len(entries) else None
        resource, record_id = parse(payload.raw), payload.record or assign_id(str(position))
        condition, version = (None, None) if entry is None else (entry.condition, entry.version)
        fingerprint = fingerprinter.of(record_id, payload.header, resource, version)
        arrivals.append(
            Arrival(
                payload if payload.record else replace(payload, record=record_id),
                fingerprint,
                condition or _UNCONDITIONAL,
                version or UNVERSIONED,
                entry is not None and bool(entry.record) and payload.header.full_url.startswith("urn:"),
            )
        )
    source_by_reference = {
        reference: arrival.new.source
        for arrival in arrivals
        if arrival.new.is_original
        for reference in derived_references(arrival.resource)
    }
    replacing_sources = {
        arrival.new.source
        for arrival in arrivals
        if arrival.new.is_original
        and arrival.version is UNVERSIONED
        and is_replacing_original(arrival.resource)
    }
    for position, arrival in enumerate(arrivals):
        if source := source_by_reference.get(arrival.new.reference):
            if arrival.new.essence and not arrival.new.is_original:
                fingerprint = arrival.new._replace(source=source)
            else:
                fingerprint = fingerprinter.converted(arrival.new, arrival.resource, source)
            is_update = arrival.version.is_update or source in replacing_sources
            arrivals[position] = arrival._replace(
                new=fingerprint, version=arrival.version._replace(is_update=is_update)
            )
    flagged_fingerprints = retimed_corrections.flag_corrections([arrival.new for arrival in arrivals])
    return [
        arrival if fingerprint is arrival.new else arrival._replace(new=fingerprint)
        for arrival, fingerprint in zip(arrivals, flagged_fingerprints, strict=True)
    ]


def with_payload(fingerprinter: Fingerprinter, arrival: Arrival, payload: Payload) -> Arrival:
    """Return an incoming resource after its name or its references have changed."""
    own = fingerprinter.of(arrival.new.record, payload.header, parse(payload.raw))
    name = arrival.new.name if arrival.new.name == arrival.new.key else own.name
    fingerprint = arrival.new._replace(name=name, content=own.content, reference=own.reference)
    return arrival._replace(payload=payload, new=fingerprint)


def conversion_pairs(index: RecordIndex, arrivals: Sequence[Arrival]) -> dict[int, ConversionPair]:
    """Match resources converted from another format with the chart's records from earlier conversions.

    Only incoming resources that match no record by key or name are considered, and only records that no other
    resource of the batch matches.
    """
    if not any(arrival.new.source for arrival in arrivals):
        return {}
    versions_by_position = [index.find(arrival.new.key, arrival.new.name) for arrival in arrivals]
    unknown_by_position = {
        position: arrival.new
        for position, arrival in enumerate(arrivals)
        if arrival.new.source and not arrival.new.is_original and not versions_by_position[position]
    }
    if not unknown_by_position:
        return {}
    index.seek(key for new in unknown_by_position.values() for key in (new.essence, *new.identifiers[::2]))
    claimed_ids = set(map(id, versions_by_position))
    return pair_conversions(
        unknown_by_position,
        [versions for versions in index.resources if versions and id(versions) not in claimed_ids],
    )


def rewritten(fingerprinter: Fingerprinter, arrival: Arrival, raw: bytes) -> Arrival:
    """Return an incoming resource with other content."""
    fingerprint = fingerprinter.rewritten(arrival.new, arrival.payload.header, raw)
    header = with_part_tags(arrival.payload.header, parse(raw))
    return arrival._replace(payload=replace(arrival.payload, raw=raw, header=header), new=fingerprint)


def rival_results(
    arrivals: Sequence[Arrival], replaced_groups: Mapping[bytes, tuple[int, int]]
) -> set[bytes]:
    """Return the final results that share a guessed key, so that a later correction cannot mean all of them."""
    results_by_key: dict[bytes, list[RecordFingerprint]] = {}
    for _, new, _, version, _ in arrivals:
        is_replaced = new.sent_at < replaced_groups.get(new.group, (0, 0))
        if is_replaced and version.is_guess and new.kind == "Observation" and new.stage is Stage.FINAL:
            results_by_key.setdefault(new.key, []).append(new)
    return {
        result.record
        for results in results_by_key.values()
        if len({result.essence for result in results}) > 1
        for result in results
    }


def precedes(
    position: int, member: Arrival, replacing_position_and_version: tuple[int, SourceVersion]
) -> bool:
    """Return whether the report or list that a resource belongs to is replaced by a later message in the same file,
    where both messages have the same timestamps.
    """
    own_version, (replacing_position, replacing_version) = member.version, replacing_position_and_version
    is_tie = (own_version.sent_ms, own_version.message_ms) == (
        replacing_version.sent_ms,
        replacing_version.message_ms,
    )
    return is_tie and position < replacing_position and own_version.group not in own_version.replaces


def names_its_patient(arrival: Arrival) -> bool:
    """Return whether a resource has a URL on a source server and names its patient, so that a change of patient can be
    detected. Resources from the gateway's own FHIR endpoint are excluded, because the endpoint moves them between
    charts itself.
    """
    url = arrival.new.reference
    return (
        is_address(url) and base_in(url) is None and not {"subject", "patient"}.isdisjoint(arrival.resource)
    )


def has_identity(arrival: Arrival) -> bool:
    """Return whether a resource has a key, a condition or a name that identifies it across imports."""
    return (
        bool(arrival.new.key)
        or arrival.condition.is_update
        or (_is_lasting(arrival.payload) and not arrival.is_created)
    )


def _is_lasting(payload: Payload) -> bool:
    return is_address(payload.header.full_url) or len(payload.header.resource_id) >= LASTING_ID_CHARS
