"""Find the parts of withheld records from their headers, so that a custodian refuses those that no consent names.

For example, Ada withholds a report, and the laboratory later sends a correction with a new result. The new result and
the new HL7 v2 message are withheld too. Headers from before 0.6.0 name only a report's results. An older original
goes with any record of its bundle, and an older file goes once all documents of its bundle are withheld.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from consilium.client.crypto.envelope import reference_tag
from consilium.client.crypto.part_tags import (
    FILE_PATHS,
    MORE_CONVERTED,
    TAGGED,
    converted_tag,
    copy_tag,
    file_tag,
)
from consilium.contracts.kernel.conditions import Condition, RecordFacts, meets
from consilium.runtime.cache import BoundedCache

CHARTS_CACHED_MAX: Final = 64
_RESULT_TYPES: Final = ("Observation", "Media")


class Described(NamedTuple):
    """What a record's header says, and the bundle in which the record arrived."""

    facts: RecordFacts
    bundle: bytes
    is_untagged_original: bool = False


class ChartHeaders:
    """Remembers the headers of the charts in which patients have withheld records. Its method blocks."""

    def __init__(self) -> None:
        self._charts = BoundedCache[bytes, dict[bytes, Described]](CHARTS_CACHED_MAX)
        self._lock = threading.Lock()

    def withheld_owners(
        self,
        patient: bytes,
        record_ids: Iterable[bytes],
        describe: Callable[[bytes], Described | None],
        conditions: list[Condition],
        later_version: Callable[[bytes], bytes | None],
    ) -> dict[bytes, RecordFacts]:
        """Return `owners_of_parts` for a chart. `describe` returns None if a record's header is not available."""
        with self._lock:
            known = self._charts.get(patient, {})
        chart = {
            record_id: described
            for record_id in record_ids
            if (described := known.get(record_id) or describe(record_id))
        }
        with self._lock:
            self._charts[patient] = chart
        return owners_of_parts(chart, conditions, later_version)


def owners_of_parts(
    chart: Mapping[bytes, Described],
    conditions: list[Condition],
    later_version: Callable[[bytes], bytes | None],
) -> dict[bytes, RecordFacts]:
    """Map each record that is withheld, or is a part of one, to the facts of the withheld record.

    `later_version` reads the ledger, because a correction that came by another way can have other names.
    """
    ids_by_link: defaultdict[tuple[bytes, bytes], list[bytes]] = defaultdict(list)
    for record_id, described in chart.items():
        for link in _links_to(record_id, described):
            ids_by_link[described.facts.institution, link].append(record_id)
    owners = {
        record_id: facts
        for record_id, (facts, *_) in chart.items()
        if any(meets(condition, facts) for condition in conditions)
    }
    unvisited = list(owners)
    while unvisited:
        part_ids = [later_version(record_id := unvisited.pop())]
        if (header := chart.get(record_id)) is not None:
            for link in _links_from(record_id, header):
                part_ids += ids_by_link.pop((header.facts.institution, link), ())
        for part_id in part_ids:
            if part_id is not None and part_id not in owners:
                owners[part_id] = owners[record_id]
                unvisited.append(part_id)
    return _untagged_files(chart, owners) | owners


def _untagged_files(
    chart: Mapping[bytes, Described], owners: Mapping[bytes, RecordFacts]
) -> dict[bytes, RecordFacts]:
    """Find the old files of each bundle whose documents are all withheld. Without documents, its reports decide."""
    document_ids: defaultdict[bytes, list[bytes]] = defaultdict(list)
    report_ids: defaultdict[bytes, list[bytes]] = defaultdict(list)
    for record_id, (facts, bundle, is_original) in chart.items():
        if facts.resource_type in FILE_PATHS and not is_original:
            ids_by_bundle = report_ids if facts.resource_type == "DiagnosticReport" else document_ids
            ids_by_bundle[facts.institution + bundle].append(record_id)
    owner_by_bundle = {
        bundle: owners[holder_ids[0]]
        for bundle, holder_ids in (report_ids | document_ids).items()
        if all(holder_id in owners for holder_id in holder_ids)
    }
    return {
        record_id: owner
        for record_id, (facts, bundle, _) in chart.items()
        if facts.resource_type == "Binary" and TAGGED not in facts.related
        if (owner := owner_by_bundle.get(facts.institution + bundle))
    }


def _links_to(record_id: bytes, described: Described) -> Iterator[bytes]:
    """Yield the links by which a record can be reached as a version, a result, a file, a copy or an original."""
    facts = described.facts
    yield from (b"version" + name for name in facts.instances)
    if facts.resource_type in _RESULT_TYPES:
        yield from (b"named" + name for name in facts.instances)
    elif facts.resource_type == "Binary":
        names = (*facts.instances, reference_tag(f"Binary/{record_id.hex()}"))
        yield from (b"file" + file_tag(name) for name in names)
    elif facts.resource_type == "DocumentReference":
        yield from (b"holds" + tag for tag in facts.related)
        if described.is_untagged_original or MORE_CONVERTED in facts.related:
            yield b"bundle" + described.bundle


def _links_from(record_id: bytes, described: Described) -> Iterator[bytes]:
    facts = described.facts
    yield b"holds" + copy_tag(record_id)
    for name in facts.instances:
        yield from (b"version" + name, b"holds" + converted_tag(name))
    yield from (b"file" + tag for tag in facts.related)
    if facts.resource_type == "DiagnosticReport":
        yield from (b"named" + tag for tag in facts.related)
    yield b"bundle" + described.bundle
