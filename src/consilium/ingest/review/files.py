"""Hold what a file import did not bring into a chart."""

from __future__ import annotations

import hashlib
import json
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from consilium.ingest.readers.content import contents_of
from consilium.ingest.readers.input_files import InputFiles, Outcome, Part, files_in
from consilium.ingest.review import findings, items
from consilium.ingest.review.bundles import encode_changes
from consilium.ingest.review.items import Detail, Finding
from consilium.ingest.review.store import ORIGINAL_BYTES_MAX, ReviewQueue
from consilium.ingest.validation.bundle import Entry
from consilium.ledger.errors import Refused

SOURCE: Final = "file"
ACCOUNT: Final = "account"
"""The context key of the account, in hexadecimal, into which the rest of a file about one patient was imported."""
SAME_PATIENTS: Final = "same_patients"
"""The context key of the import's `--same-patient` mapping, as JSON."""


def problems_of(base: Finding, outcome: Outcome) -> list[Finding]:
    """Return one finding that lists everything in a file that is not recorded, or nothing if all of it is."""
    if outcome.refusal is not None:
        return [findings.rejected(base, outcome.refusal)]
    partly = findings.partly_converted(base, outcome.unconverted)
    if not outcome.left_out:
        return partly
    listed = outcome.left_out.listed
    details = [Detail(f"{one.place} {one.path}".strip(), one.reason) for one in listed]
    kind = items.PARTLY_CONVERTED if outcome.records > 0 else items.kind_of(listed[0].code)
    message = f"Entries that were left out: {outcome.left_out.count}."
    details += partly[0].details if partly else ()
    return [replace(base, kind=kind, code=listed[0].code, message=message, details=details)]


def merges_of(base: Finding, outcome: Outcome) -> list[Finding]:
    """Return a finding for each of a file's merge assertions. They keep no original, which concerns others too."""
    found = []
    for claim in outcome.claims:
        key = json.dumps([claim.says, claim.patient, claim.other], sort_keys=True).encode()
        label = f"{base.label} {claim.place}"
        key = hashlib.sha256(hashlib.sha256(base.original).digest() + key).digest()
        found.append(findings.merge(Finding(key, items.MERGE, SOURCE, label, items.NO_ORIGINAL, b""), claim))
    return found


def entries_of(part: Part) -> list[Entry]:
    """Return a part's resources, including its Patient if the file has one."""
    bundle = part.bundle
    return [*([bundle.beside] if bundle.beside and part.chart.says_who else []), *bundle.entries]


def reference_of(entry: Entry) -> str:
    """Return the name by which the other resources of its file refer to an entry."""
    return entry.full_url or (f"{entry.resource_type}/{entry.resource_id}" if entry.resource_id else "")


class ImportFindings:
    """One import's items in the review queue. Methods block, and raise Refused `review.full` or `database.*`.

    Args:
        queue: The review queue.
        delivery: What the import has read.
        paths: The files and folders that it was given.
        same: Its mapping between Patient references.
    """

    def __init__(
        self, queue: ReviewQueue, delivery: InputFiles, paths: Sequence[Path], same: Mapping[str, str]
    ) -> None:
        self.numbers: dict[Path, list[int]] = {}
        """The numbers of each file's items."""
        self._queue = queue
        self._delivery = delivery
        self._paths = paths
        self._context = {SAME_PATIENTS: json.dumps(same)} if same else {}
        self._whole_files: dict[Path, int] = {}

    def hold(self, outcomes: Sequence[Outcome], conflicts: Sequence[tuple[Part, Refused]]) -> None:
        """Hold the problems of these files, and the parts whose patient is uncertain. Call it before importing."""
        uncertain = {part.path: refusal for part, refusal in conflicts}
        wanted = {
            one.path: one
            for one in outcomes
            if one.refusal or one.left_out or one.unconverted or one.claims or one.path in uncertain
        }
        held_whole = set()
        for path, original in self._originals(set(wanted)):
            outcome, base = wanted[path], self._base(path, original)
            if path in uncertain and outcome.charts == 1 and original:
                held_whole.add(path)
                problems = [findings.rejected(base, uncertain[path])]
            else:
                problems = problems_of(base, outcome)
            for finding in problems:
                if (number := self._hold(path, finding)) is not None:
                    self._whole_files[path] = number
            for finding in merges_of(base, outcome):
                self._hold(path, finding)
        for part, refusal in conflicts:
            if part.path not in held_whole:
                self._hold(part.path, findings.rejected(self._of_part(part), refusal))

    def imported(self, path: Path, account: bytes) -> None:
        """Link a file's item to an account that has received records from it."""
        if (number := self._whole_files.get(path)) is not None:
            self._queue.link(number, account, {ACCOUNT: account.hex()} if self._charts[path] == 1 else {})

    @cached_property
    def _charts(self) -> Counter[Path]:
        charts: Counter[Path] = Counter()
        for one in self._delivery.outcomes:
            charts[one.path] += one.charts
        return charts

    @cached_property
    def _parts(self) -> dict[Path, list[Part]]:
        parts: dict[Path, list[Part]] = {}
        for part in self._delivery.parts:
            parts.setdefault(part.path, []).append(part)
        return parts

    def _hold(self, path: Path, finding: Finding) -> int | None:
        try:
            number = self._queue.hold(finding)
        except Refused as refusal:
            if refusal.code != "erasure.erased":
                raise
            if len(finding.identifiers) < 2 or finding.kind == items.MERGE:
                return None
            # The original must not be stored, but the other patients' problems must not go unnoticed.
            message = f"{finding.message} The file is not kept, because one of its patients has been erased."
            notice = Finding(
                finding.key, finding.kind, SOURCE, path.name, items.NO_ORIGINAL, b"", message=message
            )
            number = self._queue.hold(notice)
        self.numbers.setdefault(path, []).append(number)
        return number

    def _originals(self, wanted: set[Path]) -> Iterator[tuple[Path, bytes]]:
        """Yield each wanted file or archive member with its bytes, which are empty if it is too large or damaged."""
        names = sorted(map(str, wanted))
        for file in files_in(self._paths) if wanted else ():
            # The name of an archive member begins with that of its file.
            first = bisect_left(names, str(file))
            if first == len(names) or not names[first].startswith(str(file)):
                continue
            try:
                for content in contents_of(file):
                    if (path := Path(content.name)) in wanted and content.size <= ORIGINAL_BYTES_MAX:
                        original = content.whole(ORIGINAL_BYTES_MAX)
                        wanted.remove(path)
                        yield path, original
            except Refused:
                continue  # The file's outcome reports this error.
        yield from ((path, b"") for path in sorted(wanted))

    def _base(self, path: Path, original: bytes) -> Finding:
        patients = {}
        for part in (*self._parts.get(path, ()), *self._parts.get(path.parent, ())):
            if id(part.chart) not in patients:
                patients[id(part.chart)] = _identifiers(part)
        key = hashlib.sha256(b"file " + (original or bytes(path.resolve()))).digest()
        form = items.FILE if original else items.NO_ORIGINAL
        identifiers = list(patients.values())
        return Finding(
            key,
            items.NOT_RECORDED,
            SOURCE,
            str(path),
            form,
            original,
            identifiers=identifiers,
            context=self._context,
        )

    def _of_part(self, part: Part) -> Finding:
        """Return the base for one patient's records from a file about several."""
        original = encode_changes((reference_of(one), one.raw) for one in entries_of(part))
        return Finding(
            hashlib.sha256(b"part " + part.sha256).digest(),
            items.NOT_RECORDED,
            f"{SOURCE} {part.sha256.hex()}",
            str(part.path),
            items.CHANGES,
            original,
            identifiers=[_identifiers(part)],
        )


def _identifiers(part: Part) -> list[dict[str, Any]]:
    found = json.loads(part.bundle.patient.raw).get("identifier")
    part.release()
    return [one for one in found if isinstance(one, dict)] if isinstance(found, list) else []
