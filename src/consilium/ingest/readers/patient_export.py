"""Turn a verified export of another network into the parts of an import.

The export proves that its records are one patient's, so they are not grouped by their references as a file's are.
The importing institution becomes the author on its ledger, and Provenance resources name the original authors.
"""

from __future__ import annotations

import hashlib
import json
import uuid
from array import array
from collections.abc import Iterator, Sequence
from itertools import groupby
from pathlib import Path
from typing import Final

import msgspec

from consilium.client.content_ids import content_ids_in, is_content
from consilium.client.crypto.listing_types import LISTING_TYPE
from consilium.client.documents import export_format as layout
from consilium.client.documents.export_format import Entry, Index, bundles_of, resource_bytes
from consilium.client.documents.package_files import PackageFiles
from consilium.client.operations.charts.accounting_export import instant
from consilium.client.operations.charts.export_verification import FILE_BYTES_MAX
from consilium.client.operations.charts.moving import RECORD_SYSTEM
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.ingest.readers.charts import Chart
from consilium.ingest.readers.input_files import InputFiles, Outcome, Part
from consilium.ingest.readers.parts import digest_of, parts_of
from consilium.ingest.readers.patients import person_of
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import ValidatedResource, check
from consilium.ingest.readers.spool import Spool, SpooledResource
from consilium.ingest.validation.problems import Problem

FORM: Final = "a patient's export"
NETWORK_SYSTEM: Final = "urn:consilium:network"
TARGETS_MAX: Final = 500
"""The number of records that one Provenance covers."""

_LISTS: Final = {
    layout.CONSENTS_FILE: "consents and denials, which have no effect on this network",
    layout.APPLICATIONS_FILE: "items of application data",
    layout.DISCLOSURES_FILE: "disclosures by applications",
    layout.LOCAL_READS_FILE: "reads of an institution's own records",
    layout.STAFF_READS_FILE: "reads by staff",
}
_STORED_CONTENT: Final = (
    "an import copies no study or large file: write a study's files with `consilium export images` and store them "
    "by DICOMweb, or record a file with `consilium records send`"
)
_CODES: Final = {name: code for code, name in NAMES.items()}


def read_export(folder: Path, files: PackageFiles, index: Index, spool: Spool) -> InputFiles:
    """Return the export's current FHIR records as one chart, and an error for each record that cannot be imported.

    Superseded and hidden records are not part of the chart. This blocks on the disk.
    """
    input_files, chart = InputFiles(), Chart(None, "", array("q"))
    for file_name, entries in bundles_of(index.records).items():
        outcome = Outcome(folder / file_name, FORM, charts=1)
        input_files.outcomes.append(outcome)
        for batch in _batches(entries):
            positions: array[int] = array("q")
            provenance_targets: dict[tuple[int, tuple[str, ...]], list[tuple[Entry, str]]] = {}
            for entry in batch:
                validated = _checked(files, entry)
                outcome.remarks.add(*validated.remarks)
                outcome.left_out.add(*validated.faults)
                if validated.faults:
                    continue
                if content_ids_in(validated.resource.raw):
                    outcome.left_out.add(Problem("bundle.malformed", entry.file, _STORED_CONTENT))
                    continue
                positions.append(_add(spool, validated, entry))
                reference = validated.resource.full_url or f"{validated.kind}/{validated.id}"
                provenance_targets.setdefault((entry.recorded_ms, entry.categories), []).append(
                    (entry, reference)
                )
                if validated.kind == "Patient" and chart.person is None:
                    chart.person = person_of(validated, positions[-1], ())
                elif validated.kind == "Patient" and chart.person is not None:
                    chart.person.places.append(positions[-1])
            for group in provenance_targets.values():
                positions.extend(
                    _add(spool, check(provenance), group[0][0]) for provenance in _provenances(index, group)
                )
            outcome.records += len(positions)
            for part in parts_of(Chart(None, "", positions), spool):
                input_files.parts.append(Part(outcome.path, digest_of(part, spool), chart, spool, part))
    for entry in index.records:
        if (reason := _skip_reason(entry)) is not None and entry.media_type != LISTING_TYPE:
            input_files.outcomes.append(Outcome(folder / entry.file, FORM))
            input_files.outcomes[-1].left_out.add(Problem("bundle.malformed", "", reason))
    return input_files


def _batches(entries: Sequence[Entry]) -> list[Sequence[Entry]]:
    """Split an author's records into batches wherever a later bundle reused a URN, so that a reference such as an
    order's medication still resolves to its original target.
    """
    batches: list[list[Entry]] = [[]]
    used_urns: set[str] = set()
    sorted_entries = sorted(entries, key=lambda entry: entry.recorded_ms)
    for _, group in groupby(sorted_entries, key=lambda entry: entry.recorded_ms):
        block = list(group)
        urns = {
            entry.full_url
            for entry in block
            if entry.full_url.startswith("urn:") and entry.resource_type != "Patient"
        }
        if not used_urns.isdisjoint(urns):
            batches.append([])
            used_urns.clear()
        batches[-1] += block
        used_urns |= urns
    # The order decides a part's digest, by which an interrupted import resumes.
    return [*batches] if len(batches) > 1 else [entries]


def not_imported(files: PackageFiles, index: Index) -> Iterator[Problem]:
    """Yield a warning for each part of a verified export that the new chart cannot hold. This blocks on disk I/O."""
    if index.scope in layout.SCOPE_NOTES:
        yield Problem("export.not_imported", "", layout.SCOPE_NOTES[index.scope])
    names = set(files.names())
    counts: dict[str, int | str] = {
        "hidden or superseded records": sum(
            entry.status in ("hidden", "superseded") for entry in index.records
        )
    }
    counts |= {description: _length(files, name) for name, description in _LISTS.items() if name in names}
    parts = [f"{description} ({count})" for description, count in counts.items() if count != 0]
    if layout.ACCOUNT_FILE in names:
        account = json.loads(files.read(layout.ACCOUNT_FILE, FILE_BYTES_MAX))
        parts += [f"the preference {name}" for name, is_set in account["preferences"].items() if is_set]
        if account["representatives"]:
            parts.append(f"representatives ({len(account['representatives'])})")
    if layout.DEATH_FILE in names:
        parts.append("the executor and any reports of death")
    if layout.ACCOUNTING_PROOF_FILE in names:
        parts.append("the accounting of requests")
    yield from (Problem("export.not_imported", "", f"not imported: {part}") for part in parts)


def lost_restrictions(files: PackageFiles) -> Problem | None:
    """Return a warning if the export has denials or preferences, none of which an import applies. This blocks."""
    names, restrictions = set(files.names()), []
    if layout.CONSENTS_FILE in names:
        try:
            consents = msgspec.json.decode(
                files.read(layout.CONSENTS_FILE, FILE_BYTES_MAX), type=list[_Consent]
            )
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            restrictions.append("any denials in its unreadable list of consents")
        else:
            if count := sum(consent.restricts for consent in consents):
                restrictions.append(f"denials ({count})")
    if layout.ACCOUNT_FILE in names:
        preferences = json.loads(files.read(layout.ACCOUNT_FILE, FILE_BYTES_MAX))["preferences"]
        restrictions += [f"the preference {name}" for name, is_set in preferences.items() if is_set]
    if not restrictions:
        return None
    reason = (
        f"The patient's restrictions DO NOT APPLY on this network: {', '.join(restrictions)}. People whom the patient "
        "had blocked may be able to read the imported records. Ask the patient to set these restrictions again now."
    )
    return Problem("export.not_imported", "", reason)


class _Consent(msgspec.Struct):
    """The fields of an exported consent that show whether it denies anything."""

    status: str
    effect: str
    provisions: object = 1

    @property
    def restricts(self) -> bool:
        """Whether the consent is active or pending and denies anything. A permit's nested provisions count as
        denials.
        """
        count = len(self.provisions) if isinstance(self.provisions, list) else self.provisions
        return self.status in ("active", "pending") and (self.effect == "deny" or count != 1)


def _length(files: PackageFiles, file_name: str) -> int | str:
    """Count the items in an exported JSON list, or return "unreadable". Only the export's signature covers the list, so
    it may be malformed.
    """
    try:
        return len(msgspec.json.decode(files.read(file_name, FILE_BYTES_MAX), type=list[msgspec.Raw]))
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return "unreadable"


def _skip_reason(entry: Entry) -> str | None:
    if entry.status == "unconfirmed":
        return "its author had no basis to record it, and the patient has not confirmed it"
    if entry.status == "current" and not entry.resource_type:
        categories = ", ".join(entry.categories)
        if is_content(bytes.fromhex(entry.record)):
            return f"{_STORED_CONTENT} (category: {categories})"
        return f"it is not a FHIR resource: record it with `consilium records send` (category: {categories})"
    return None


def _checked(files: PackageFiles, entry: Entry) -> ValidatedResource:
    """Validate a record. One that has neither a URL nor an id gets a URL, so that its Provenance can name it."""
    raw = resource_bytes(files, entry)
    validated = check(Resource(raw, entry.file, entry.full_url or None), is_stored=True)
    if entry.full_url or validated.id:
        return validated
    return check(Resource(raw, entry.file, uuid.UUID(entry.record).urn), is_stored=True)


def _add(spool: Spool, validated: ValidatedResource, entry: Entry) -> int:
    """Spool a resource with the categories of `entry`, so that the import never lowers a record's protection."""
    resource = validated.resource
    classes = tuple(_CODES[name] for name in entry.categories if _CODES[name] != GENERAL)
    return spool.add(
        SpooledResource(
            resource.raw, resource.place, resource.full_url, validated.kind, validated.id, classes=classes
        )
    )


def _provenances(index: Index, group: Sequence[tuple[Entry, str]]) -> Iterator[Resource]:
    """Yield the Provenance of records with one author, time and set of categories.

    The result is deterministic, so a repeated export yields the same resources.
    """
    first_entry = group[0][0]
    author: dict[str, object] = {"identifier": {"system": IDENTITY_SYSTEM, "value": first_entry.author}}
    for start in range(0, len(group), TARGETS_MAX):
        batch = group[start : start + TARGETS_MAX]
        sources = [(NETWORK_SYSTEM, index.network), *((RECORD_SYSTEM, entry.record) for entry, _ in batch)]
        provenance = {
            "resourceType": "Provenance",
            "id": hashlib.sha256(json.dumps(sources).encode()).hexdigest(),
            "target": [{"reference": reference} for _, reference in batch],
            "recorded": instant(first_entry.recorded_ms),
            "agent": [{"who": author | ({"type": "Patient"} if first_entry.author == index.patient else {})}],
            "entity": [
                {"role": "source", "what": {"identifier": {"system": system, "value": name}}}
                for system, name in sources
            ],
        }
        yield Resource(json.dumps(provenance).encode(), f"the Provenance of {first_entry.file}")
