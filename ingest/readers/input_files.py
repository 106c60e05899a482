"""Files and folders as hospitals hand them over, read into charts: what can be taken, what is odd, what is wrong.

Nothing is decided here: a caller sees every file and every fault, and then takes all, some or nothing. What was read
stands in a `Spool`, so that memory holds one chart at a time, however much was delivered.

Everything blocks, and reading is heavy: in a thread, not on the event loop.
"""

from __future__ import annotations

import hashlib
import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from consilium.ingest.readers.charts import Assembly, Chart, Found
from consilium.ingest.readers.content import CHUNK_BYTES, Content, contents_of, in_memory
from consilium.ingest.readers.orphan_results import name_patients
from consilium.ingest.readers.parts import bundle_of, digest_of, parts_of
from consilium.ingest.readers.reader import Claim
from consilium.ingest.readers.registry import FORMS
from consilium.ingest.readers.spool import Spool
from consilium.ingest.readers.unsupported import foreign
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.problems import Problems, refuse
from consilium.ledger.errors import Refused

FILES_MAX: Final = 100_000
"""Of one run, those in folders included."""


@dataclass(slots=True)
class Part:
    """Records of one patient, from one file or from an export of several. `path` names it; `sha256` is the same
    whenever it comes again."""

    path: Path
    sha256: bytes
    chart: Chart
    spool: Spool = field(repr=False)
    places: Sequence[int] = field(repr=False)
    _bundle: list[Bundle] = field(default_factory=list, repr=False)

    @property
    def bundle(self) -> Bundle:
        """The records. They are read when they are asked for, and kept until `release`."""
        if not self._bundle:
            self._bundle.append(bundle_of(self.chart, self.places, self.spool, self.sha256))
        return self._bundle[0]

    def release(self) -> None:
        """Give back the memory."""
        self._bundle.clear()


@dataclass(slots=True)
class Outcome:
    """What became of a file, or of an export of several. `records` go in; `nobodys` are about no patient, by type."""

    path: Path
    form: str = ""
    refusal: Refused | None = None
    records: int = 0
    charts: int = 0
    left_out: Problems = field(default_factory=Problems)
    remarks: Problems = field(default_factory=Problems)
    nobodys: Counter[str] = field(default_factory=Counter)
    claims: list[Claim] = field(default_factory=list)

    def take(self, found: Found) -> None:
        """What an assembly came to."""
        self.left_out.join(found.left_out)
        self.remarks.join(found.remarks)
        self.nobodys += found.nobodys
        self.charts += len(found.charts)
        self.records += sum(len(chart.places) for chart in found.charts)


@dataclass(slots=True)
class Delivery:
    """All that was read."""

    parts: list[Part] = field(default_factory=list)
    outcomes: list[Outcome] = field(default_factory=list)


class Reader:
    """Reads what one run imports. `same` says which patients' ids mean another's: `Patient/2` -> `Patient/12`."""

    def __init__(self, same: Mapping[str, str] | None = None) -> None:
        self._same = dict(same or {})
        self._spool = Spool()
        self._exports: dict[Path, Assembly] = {}
        self._members: dict[Path, list[Outcome]] = {}
        self._delivery = Delivery()

    def read(self, paths: Iterable[Path], progress: Callable[[Path], None] = lambda path: None) -> Delivery:
        """Read files, and all that is in folders. Never raises for what is in them: each outcome says it."""
        for path in files_in(paths):
            self._file(path)
            progress(path)
        return self._settled()

    def read_content(self, content: Content) -> Delivery:
        """Read what is in memory."""
        self._one(content)
        return self._settled()

    def _settled(self) -> Delivery:
        for folder, assembly in self._exports.items():
            self._settle_export(folder, assembly)
        name_patients(self._delivery.parts, self._spool)
        return self._delivery

    def close(self) -> None:
        """Forget what was read: the parts have no records any more."""
        self._spool.close()

    def _file(self, path: Path) -> None:
        taken = len(self._delivery.parts)
        try:
            for content in contents_of(path):
                self._one(content)
        except Refused as refusal:
            # Of an archive that is damaged, what it gave before does not go in either.
            del self._delivery.parts[taken:]
            self._delivery.outcomes.append(Outcome(path, refusal=refusal))
            return
        parts = self._delivery.parts[taken:]
        if len(parts) == 1 and not self._delivery.outcomes[-1].left_out:
            parts[0].sha256 = _digest(path)

    def _one(self, content: Content) -> None:
        """A file, or one in an archive."""
        path = Path(content.name)
        outcome = Outcome(path)
        self._delivery.outcomes.append(outcome)
        taken = len(self._delivery.parts)
        try:
            self._content(content, path, outcome)
        except Refused as refusal:
            # What a file gave before it was refused does not go in half.
            del self._delivery.parts[taken:]
            outcome.refusal, outcome.records, outcome.charts = refusal, 0, 0

    def _content(self, content: Content, path: Path, outcome: Outcome) -> None:
        form = next((one for one in FORMS if one.is_form_of(content)), None)
        if form is None:
            raise foreign(content)
        outcome.form = form.name
        for document in form.read(content):
            assembly = Assembly(self._spool, self._same, source=f"{path.name} " if document.is_part else "")
            assembly.read(document)
            outcome.claims += document.claims
            if document.is_part:
                outcome.left_out.join(assembly.found.left_out)
                outcome.remarks.join(assembly.found.remarks)
                assembly.found = Found()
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

    def _keep(self, found: Found, path: Path) -> None:
        for chart in found.charts:
            for places in parts_of(chart, self._spool):
                self._delivery.parts.append(
                    Part(path, digest_of(places, self._spool), chart, self._spool, places)
                )


def read_chart(raw: bytes, left_out: Problems | None = None) -> Bundle:
    """The records of one patient, from the bytes of a file in any form that is known, not packed.

    Raises Refused `bundle.*`: several patients refuse it, or none, and one fault does, unless what has faults may be
    `left_out` and listed there.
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
            raise Refused("bundle.no_patient", "no Patient says whose the records are")
        if len(delivery.parts) > 1:
            raise Refused("bundle.several_patients", f"the records make {len(delivery.parts)} charts")
        return delivery.parts[0].bundle
    finally:
        reader.close()


def files_in(paths: Iterable[Path]) -> Iterator[Path]:
    """The files, and those in folders, in the order of their names; hidden ones are not looked at.

    Raises Refused `bundle.oversized` where there are more than FILES_MAX.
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


def _digest(path: Path) -> bytes:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            digest.update(chunk)
    return digest.digest()
