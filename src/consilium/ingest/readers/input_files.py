"""Read input files and folders into per-patient charts, with errors and warnings for each file.

The caller decides what to import. Resources are held in a `Spool`, so only one chart is in memory at a time. All
calls block and are CPU-heavy, so run them off the event loop.
"""

from __future__ import annotations

import hashlib
import os
from array import array
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from consilium.ingest.readers.charts import Assembly, Chart, GroupingResult
from consilium.ingest.readers.content import CHUNK_BYTES, Content, contents_of, in_memory
from consilium.ingest.readers.fhir_json import FhirJson
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.ndjson import Ndjson
from consilium.ingest.readers.orphan_results import name_patients
from consilium.ingest.readers.parallel import validated
from consilium.ingest.readers.parts import bundle_of, digest_of, parts_of
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.readers.registry import format_readers
from consilium.ingest.readers.spool import Spool
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.readers.unsupported import unsupported_format_error
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.problems import Problems, refuse
from consilium.ledger.errors import Refused
from consilium.runtime.workers import Workers

FILES_MAX: Final = 100_000
"""The maximum number of files per run, including those in folders."""
PARALLEL_BYTES_MIN: Final = 8 * 1024**2
"""The input size from which worker processes repay their start."""
DELEGATED_BYTES_MAX: Final = 4 * 1024**2
"""The largest file that a worker reads whole, which bounds the memory of the results that wait for their turn."""


@dataclass(slots=True)
class Part:
    """One patient's records from a file or a multi-file export.

    `sha256` identifies a repeated import. In an export, `patient_file` is the file that has only this Patient.
    """

    path: Path
    sha256: bytes
    chart: Chart
    spool: Spool = field(repr=False)
    places: Sequence[int] = field(repr=False)
    patient_file: Path | None = None
    _bundle: list[Bundle] = field(default_factory=list, repr=False)

    @property
    def bundle(self) -> Bundle:
        """The records, loaded on first use and cached until `release`."""
        if not self._bundle:
            self._bundle.append(bundle_of(self.chart, self.places, self.spool, self.sha256))
        return self._bundle[0]

    def release(self) -> None:
        """Free the cached records."""
        self._bundle.clear()


@dataclass(slots=True)
class Outcome:
    """The result of reading a file or export. `nobodys` counts the resources without a patient, by type."""

    path: Path
    form: str = ""
    refusal: Refused | None = None
    records: int = 0
    charts: int = 0
    left_out: Problems = field(default_factory=Problems)
    remarks: Problems = field(default_factory=Problems)
    nobodys: Counter[str] = field(default_factory=Counter)
    claims: list[MergeAssertion] = field(default_factory=list)
    unconverted: list[Unconverted] = field(default_factory=list)

    def take(self, found: GroupingResult) -> None:
        """Add a grouping's counts, errors and warnings."""
        self.left_out.join(found.left_out)
        self.remarks.join(found.remarks)
        self.nobodys += found.nobodys
        self.charts += len(found.charts)
        self.records += sum(len(chart.places) for chart in found.charts)


@dataclass(slots=True)
class InputFiles:
    """Everything that a run read: the importable parts, and an outcome for each file."""

    parts: list[Part] = field(default_factory=list)
    outcomes: list[Outcome] = field(default_factory=list)
    _by_path: dict[Path, Outcome] = field(default_factory=dict, repr=False, compare=False)

    def outcome_of(self, path: Path) -> Outcome:
        """Return the first outcome for a part's path."""
        if path not in self._by_path:
            self._by_path = {one.path: one for one in reversed(self.outcomes)}
        return self._by_path[path]


class _ReadBundle(NamedTuple):
    """A FHIR bundle that a worker has read: its outcome, its spool, and each part's digest, chart and positions."""

    outcome: Outcome
    spooled: bytes
    parts: list[tuple[bytes, Chart, Sequence[int]]]


class Reader:
    """Reads the files of one import run.

    `same` maps old patient references to new ones: `Patient/2` to `Patient/12`. `senders` are the profiles of HL7 v2
    senders. Outcomes list the clinical content that was not converted, and for a preview the administrative too.
    `workers` validate large inputs, with the same results.
    """

    def __init__(
        self,
        same: Mapping[str, str] | None = None,
        senders: SenderProfiles = NO_PROFILES,
        *,
        is_preview: bool = False,
        workers: Workers | None = None,
    ) -> None:
        self._workers = workers
        self._is_preview = is_preview
        self._formats = format_readers(senders, is_preview=is_preview)
        self._same = dict(same or {})
        self._spool = Spool()
        self._exports: dict[Path, Assembly] = {}
        self._members: dict[Path, list[Outcome]] = {}
        self._patient_files: dict[int, Path] = {}
        self._delivery = InputFiles()

    def read(self, paths: Iterable[Path], progress: Callable[[Path], None] = lambda path: None) -> InputFiles:
        """Read files and folders. Errors in a file are reported in its outcome instead of being raised."""
        files = list(files_in(paths))
        if self._workers is not None and sum(map(_size, files)) < PARALLEL_BYTES_MIN:
            self._workers = None
        ahead: Iterable[tuple[Path, _ReadBundle | None]] = ((path, None) for path in files)
        if self._workers is not None:
            ahead = self._workers.map(partial(Reader._read_bundle, self._same), files)
        for path, bundle in ahead:
            if bundle is None:
                self._file(path)
            else:
                self._adopt(bundle)
            progress(path)
        return self._settled()

    def read_content(self, content: Content) -> InputFiles:
        """Read content that is already in memory."""
        self._one(content)
        return self._settled()

    @staticmethod
    def _read_bundle(same: Mapping[str, str], path: Path) -> _ReadBundle | None:
        """Read a file in a worker. Return None unless it is an accepted FHIR JSON bundle, which needs no other file."""
        if path.suffix != ".json" or not 0 < _size(path) <= DELEGATED_BYTES_MAX:
            return None
        reader = Reader(same)
        reader._formats = tuple(one for one in reader._formats if isinstance(one, Ndjson | FhirJson))
        try:
            reader._file(path)
            read = reader._delivery
            if reader._exports or len(read.outcomes) != 1 or read.outcomes[0].refusal is not None:
                return None
            parts = [(one.sha256, one.chart, one.places) for one in read.parts]
            return _ReadBundle(read.outcomes[0], reader._spool.contents(), parts)
        finally:
            reader.close()

    def _adopt(self, bundle: _ReadBundle) -> None:
        """Add what a worker has read, with its positions moved to the end of this spool."""
        shift = self._spool.extend(bundle.spooled)
        self._delivery.outcomes.append(bundle.outcome)
        for chart in {id(chart): chart for _, chart, _ in bundle.parts}.values():
            chart.places = array("q", (place + shift for place in chart.places))
            if chart.person is not None:
                chart.person.places = [place + shift for place in chart.person.places]
        for digest, chart, places in bundle.parts:
            moved = array("q", (place + shift for place in places))
            self._delivery.parts.append(Part(bundle.outcome.path, digest, chart, self._spool, moved))

    def _settled(self) -> InputFiles:
        for folder, assembly in self._exports.items():
            self._settle_export(folder, assembly)
        self._exports.clear()
        name_patients(self._delivery.parts, self._spool)
        return self._delivery

    def close(self) -> None:
        """Discard the spool. The parts can no longer load their records."""
        self._spool.close()

    def _file(self, path: Path) -> None:
        taken = len(self._delivery.parts)
        try:
            for content in contents_of(path):
                self._one(content)
        except Refused as refusal:
            # Discard everything from a damaged archive.
            del self._delivery.parts[taken:]
            self._delivery.outcomes.append(Outcome(path, refusal=refusal))
            return
        parts = self._delivery.parts[taken:]
        if len(parts) == 1 and not self._delivery.outcomes[-1].left_out:
            parts[0].sha256 = _digest(path)

    def _one(self, content: Content) -> None:
        """Read one file or archive member."""
        path = Path(content.name)
        outcome = Outcome(path)
        self._delivery.outcomes.append(outcome)
        taken = len(self._delivery.parts)
        try:
            self._content(content, path, outcome)
        except Refused as refusal:
            # Discard the partial results of a rejected file.
            del self._delivery.parts[taken:]
            outcome.refusal, outcome.records, outcome.charts = refusal, 0, 0

    def _content(self, content: Content, path: Path, outcome: Outcome) -> None:
        form = next((one for one in self._formats if one.is_form_of(content)), None)
        if form is None:
            raise unsupported_format_error(content)
        outcome.form = form.name
        for document in form.read(content):
            assembly = Assembly(self._spool, self._same, source=f"{path.name} " if document.is_part else "")
            if self._workers is not None and document.is_part and isinstance(form, Ndjson):
                assembly.read(replace(document, items=validated(document.items, self._workers)))
            else:
                assembly.read(document)
            outcome.claims += document.claims
            outcome.unconverted += (
                one for one in document.unconverted if one.is_clinical or self._is_preview
            )
            if document.is_part:
                outcome.left_out.join(assembly.found.left_out)
                outcome.remarks.join(assembly.found.remarks)
                assembly.found = GroupingResult()
                if len(assembly.people) == 1:
                    self._patient_files.update(dict.fromkeys(assembly.people[0].places, path))
                self._export(path.parent).absorb(assembly)
                self._members.setdefault(path.parent, []).append(outcome)
                continue
            found = assembly.settle()
            outcome.take(found)
            self._keep(found, path)

    def _export(self, folder: Path) -> Assembly:
        return self._exports.setdefault(folder, Assembly(self._spool, self._same, is_export=True))

    def _settle_export(self, folder: Path, assembly: Assembly) -> None:
        members = self._members[folder]
        found = assembly.settle()
        if len(members) == 1:
            (outcome,) = members
        else:
            outcome = Outcome(folder, "an export of several files")
            self._delivery.outcomes.append(outcome)
        outcome.take(found)
        self._keep(found, outcome.path)

    def _keep(self, found: GroupingResult, path: Path) -> None:
        for chart in found.charts:
            own = () if chart.person is None else chart.person.places
            file = next((self._patient_files[place] for place in own if place in self._patient_files), None)
            for places in parts_of(chart, self._spool):
                self._delivery.parts.append(
                    Part(path, digest_of(places, self._spool), chart, self._spool, array("q", places), file)
                )


def read_chart(raw: bytes, left_out: Problems | None = None) -> Bundle:
    """Read one patient's records from unpacked bytes in any supported format.

    If `left_out` is given, invalid resources are listed there instead of causing an error.

    Raises:
        Refused: `bundle.*`, including if there is not exactly one patient.
    """
    reader = Reader()
    try:
        delivery = reader.read_content(in_memory(raw))
        for outcome in delivery.outcomes:
            if outcome.refusal is not None:
                raise outcome.refusal
            if left_out is not None:
                left_out.join(outcome.left_out)
            elif outcome.left_out:
                raise refuse(outcome.left_out.listed)
        if not delivery.parts or not delivery.parts[0].chart.says_who:
            raise Refused("bundle.no_patient", "the records have no Patient resource")
        if len(delivery.parts) > 1:
            raise Refused("bundle.several_patients", f"the records make {len(delivery.parts)} charts")
        return delivery.parts[0].bundle
    finally:
        reader.close()


def files_in(paths: Iterable[Path]) -> Iterator[Path]:
    """Yield the given files and those in the given folders, sorted by name, skipping hidden ones.

    Raises:
        Refused: `bundle.oversized` if there are more than FILES_MAX.
    """
    count = 0
    for path in paths:
        for one in _below(path) if path.is_dir() else [path]:
            count += 1
            if count > FILES_MAX:
                raise Refused("bundle.oversized", f"more than {FILES_MAX} files: import them in several runs")
            yield one


def _below(folder: Path) -> Iterator[Path]:
    for base, folders, names in os.walk(folder):
        folders[:] = sorted(name for name in folders if not name.startswith("."))
        yield from (Path(base) / name for name in sorted(names) if not name.startswith("."))


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:
        return 0  # Reading the file reports the error.


def _digest(path: Path) -> bytes:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            digest.update(chunk)
    return digest.digest()
