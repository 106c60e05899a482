"""Read input files and folders into per-patient charts, with errors and warnings for each file.

The caller decides what to import. Resources are held in a `Spool`, so only one chart is in memory at a time. All
calls block and are CPU-heavy, so run them off the event loop.
"""

from __future__ import annotations

import hashlib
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
from consilium.ingest.readers.reader import FormatReader, MergeAssertion
from consilium.ingest.readers.registry import format_readers
from consilium.ingest.readers.spool import Spool
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.readers.unsupported import unsupported_format_error
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.problems import Problems, refuse
from consilium.ledger.errors import Refused
from consilium.runtime.files import files_below, is_dir
from consilium.runtime.workers import Workers

FILES_MAX: Final = 100_000
"""The maximum number of files per run, including those in folders."""
PARALLEL_BYTES_MIN: Final = 8 * 1024**2
"""The smallest input for which worker processes save more time than they take to start."""
DELEGATED_BYTES_MAX: Final = 4 * 1024**2
"""The largest file that a worker process reads whole. This bounds the memory of results that are not yet merged."""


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

    def take(self, grouping: GroupingResult) -> None:
        """Add a grouping's counts, errors and warnings."""
        self.left_out.join(grouping.left_out)
        self.remarks.join(grouping.remarks)
        self.nobodys += grouping.unassigned_counts
        self.charts += len(grouping.charts)
        self.records += sum(len(chart.places) for chart in grouping.charts)


@dataclass(slots=True)
class InputFiles:
    """Everything that a run read: the importable parts, and an outcome for each file."""

    parts: list[Part] = field(default_factory=list)
    outcomes: list[Outcome] = field(default_factory=list)
    _by_path: dict[Path, Outcome] = field(default_factory=dict, repr=False, compare=False)

    def outcome_of(self, path: Path) -> Outcome:
        """Return the result of reading the file or export at `path`, or the first result if there are several."""
        if path not in self._by_path:
            self._by_path = {outcome.path: outcome for outcome in reversed(self.outcomes)}
        return self._by_path[path]


class _ReadBundle(NamedTuple):
    """A FHIR bundle that a worker has read: its outcome, its spool, and each part's digest, chart and positions."""

    outcome: Outcome
    spool_bytes: bytes
    parts: list[tuple[bytes, Chart, Sequence[int]]]


class Reader:
    """Reads the files of one import run.

    `id_replacements` maps old patient references to new ones: `Patient/2` to `Patient/12`. `senders` are the profiles
    of HL7 v2 senders. Outcomes list the clinical content that was not converted, and for a preview the administrative
    too. `workers` validate large inputs, with the same results.
    """

    def __init__(
        self,
        id_replacements: Mapping[str, str] | None = None,
        senders: SenderProfiles = NO_PROFILES,
        *,
        is_preview: bool = False,
        workers: Workers | None = None,
    ) -> None:
        self._workers = workers
        self._is_preview = is_preview
        self._formats: Callable[[], Iterable[FormatReader]] = partial(
            format_readers, senders, is_preview=is_preview
        )
        self._id_replacements = dict(id_replacements or {})
        self._spool = Spool()
        self._exports: dict[Path, Assembly] = {}
        self._members: dict[Path, list[Outcome]] = {}
        self._patient_files: dict[int, Path] = {}
        self._input_files = InputFiles()

    def read(self, paths: Iterable[Path], progress: Callable[[Path], None] = lambda path: None) -> InputFiles:
        """Read files and folders. Errors in a file are reported in its outcome instead of being raised."""
        files = list(files_in(paths))
        if self._workers is not None and sum(map(_size, files)) < PARALLEL_BYTES_MIN:
            self._workers = None
        prefetched_bundles: Iterable[tuple[Path, _ReadBundle | None]] = ((path, None) for path in files)
        if self._workers is not None:
            prefetched_bundles = self._workers.map(partial(Reader._read_bundle, self._id_replacements), files)
        for path, bundle in prefetched_bundles:
            if bundle is None:
                self._read_file(path)
            else:
                self._adopt(bundle)
            progress(path)
        return self._finish()

    def read_content(self, content: Content) -> InputFiles:
        """Read content that is already in memory."""
        self._read_member(content)
        return self._finish()

    @staticmethod
    def _read_bundle(id_replacements: Mapping[str, str], path: Path) -> _ReadBundle | None:
        """Read a file in a worker process. Return None unless the file is a valid, self-contained FHIR JSON bundle."""
        if path.suffix != ".json" or not 0 < _size(path) <= DELEGATED_BYTES_MAX:
            return None
        reader = Reader(id_replacements)
        reader._formats = lambda: (Ndjson(), FhirJson())
        try:
            reader._read_file(path)
            input_files = reader._input_files
            if (
                reader._exports
                or len(input_files.outcomes) != 1
                or input_files.outcomes[0].refusal is not None
            ):
                return None
            parts = [(part.sha256, part.chart, part.places) for part in input_files.parts]
            return _ReadBundle(input_files.outcomes[0], reader._spool.contents(), parts)
        finally:
            reader.close()

    def _adopt(self, bundle: _ReadBundle) -> None:
        """Add a bundle that a worker process has read, and shift its positions to the end of this reader's spool."""
        offset = self._spool.extend(bundle.spool_bytes)
        self._input_files.outcomes.append(bundle.outcome)
        for chart in {id(chart): chart for _, chart, _ in bundle.parts}.values():
            chart.places = array("q", (position + offset for position in chart.places))
            if chart.person is not None:
                chart.person.places = [position + offset for position in chart.person.places]
        for digest, chart, positions in bundle.parts:
            shifted_positions = array("q", (position + offset for position in positions))
            self._input_files.parts.append(
                Part(bundle.outcome.path, digest, chart, self._spool, shifted_positions)
            )

    def _finish(self) -> InputFiles:
        for folder, assembly in self._exports.items():
            self._settle_export(folder, assembly)
        self._exports.clear()
        name_patients(self._input_files.parts, self._spool)
        return self._input_files

    def close(self) -> None:
        """Discard the spool. The parts can no longer load their records."""
        self._spool.close()

    def _read_file(self, path: Path) -> None:
        start_index = len(self._input_files.parts)
        try:
            for content in contents_of(path):
                self._read_member(content)
        except Refused as refusal:
            # Discard everything from a damaged archive.
            del self._input_files.parts[start_index:]
            self._input_files.outcomes.append(Outcome(path, refusal=refusal))
            return
        parts = self._input_files.parts[start_index:]
        if len(parts) == 1 and not self._input_files.outcomes[-1].left_out:
            parts[0].sha256 = _digest(path)

    def _read_member(self, content: Content) -> None:
        """Read one file or archive member."""
        path = Path(content.name)
        outcome = Outcome(path)
        self._input_files.outcomes.append(outcome)
        start_index = len(self._input_files.parts)
        try:
            self._read_documents(content, path, outcome)
        except Refused as refusal:
            # Discard the partial results of a rejected file.
            del self._input_files.parts[start_index:]
            outcome.refusal, outcome.records, outcome.charts = refusal, 0, 0

    def _read_documents(self, content: Content, path: Path, outcome: Outcome) -> None:
        format_reader = next((reader for reader in self._formats() if reader.is_form_of(content)), None)
        if format_reader is None:
            raise unsupported_format_error(content)
        outcome.form = format_reader.name
        for document in format_reader.read(content):
            assembly = Assembly(
                self._spool, self._id_replacements, source=f"{path.name} " if document.is_part else ""
            )
            if self._workers is not None and document.is_part and isinstance(format_reader, Ndjson):
                assembly.read(replace(document, items=validated(document.items, self._workers)))
            else:
                assembly.read(document)
            outcome.claims += document.claims
            outcome.unconverted += (
                leftover for leftover in document.unconverted if leftover.is_clinical or self._is_preview
            )
            if document.is_part:
                outcome.left_out.join(assembly.grouping.left_out)
                outcome.remarks.join(assembly.grouping.remarks)
                assembly.grouping = GroupingResult()
                if len(assembly.people) == 1:
                    self._patient_files.update(dict.fromkeys(assembly.people[0].places, path))
                self._export(path.parent).absorb(assembly)
                self._members.setdefault(path.parent, []).append(outcome)
                continue
            grouping = assembly.settle()
            outcome.take(grouping)
            self._add_parts(grouping, path)

    def _export(self, folder: Path) -> Assembly:
        return self._exports.setdefault(folder, Assembly(self._spool, self._id_replacements, is_export=True))

    def _settle_export(self, folder: Path, assembly: Assembly) -> None:
        members = self._members[folder]
        grouping = assembly.settle()
        if len(members) == 1:
            (outcome,) = members
        else:
            outcome = Outcome(folder, "an export of several files")
            self._input_files.outcomes.append(outcome)
        outcome.take(grouping)
        self._add_parts(grouping, outcome.path)

    def _add_parts(self, grouping: GroupingResult, path: Path) -> None:
        for chart in grouping.charts:
            patient_positions = () if chart.person is None else chart.person.places
            file = next(
                (
                    self._patient_files[position]
                    for position in patient_positions
                    if position in self._patient_files
                ),
                None,
            )
            for positions in parts_of(chart, self._spool):
                self._input_files.parts.append(
                    Part(
                        path,
                        digest_of(positions, self._spool),
                        chart,
                        self._spool,
                        array("q", positions),
                        file,
                    )
                )


def read_chart(
    raw: bytes,
    left_out: Problems | None = None,
    senders: SenderProfiles = NO_PROFILES,
    *,
    unconverted: list[Unconverted] | None = None,
) -> Bundle:
    """Read one patient's records from unpacked bytes in any supported format.

    If `left_out` is given, invalid resources are listed there instead of causing an error. `unconverted` receives
    the clinical content that was not converted.

    Raises:
        Refused: `bundle.*`, including if there is not exactly one patient.
    """
    reader = Reader(senders=senders)
    try:
        input_files = reader.read_content(in_memory(raw))
        for outcome in input_files.outcomes:
            if outcome.refusal is not None:
                raise outcome.refusal
            if unconverted is not None:
                unconverted += outcome.unconverted
            if left_out is not None:
                left_out.join(outcome.left_out)
            elif outcome.left_out:
                raise refuse(outcome.left_out.listed)
        if not input_files.parts or not input_files.parts[0].chart.says_who:
            raise Refused("bundle.no_patient", "the records have no Patient resource")
        if len(input_files.parts) > 1:
            raise Refused("bundle.several_patients", f"the records belong to {len(input_files.parts)} charts")
        return input_files.parts[0].bundle
    finally:
        reader.close()


def files_in(paths: Iterable[Path]) -> Iterator[Path]:
    """Yield the given files and those in the given folders, sorted by name, skipping hidden ones.

    Raises:
        Refused: `bundle.oversized` if there are more than FILES_MAX.
        OSError: If a folder cannot be listed.
    """
    count = 0
    for path in paths:
        for file in files_below(path, skips_hidden=True) if is_dir(path) else [path]:
            count += 1
            if count > FILES_MAX:
                raise Refused("bundle.oversized", f"more than {FILES_MAX} files: import them in several runs")
            yield file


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
