"""Match records that lack a Patient to a Patient in another file of the same folder.

Two systems may both have a patient 12, so only an absolute URL or a random-looking id counts as a match. Otherwise
the operator must specify the patient.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, Protocol

from consilium.ingest.readers import reference_names
from consilium.ingest.readers.charts import Chart
from consilium.ingest.readers.patients import Person
from consilium.ingest.readers.spool import Spool

RANDOM_CHARS_MIN: Final = 16
"""Shorter ids may be sequential or based on initials."""
_COUNTED: Final = re.compile(r"[^0-9]*[0-9]*")
_OF_RECORD: Final = re.compile(r"(?P<base>https?://.+)/[A-Z][A-Za-z]+/[^/]+")


class ChartSource(Protocol):
    """One patient's records and their source file."""

    @property
    def path(self) -> Path:
        """The source file."""
        ...

    @property
    def chart(self) -> Chart:
        """One patient's records, with the Patient resource if the file had one."""
        ...


def name_patients(parts: Sequence[ChartSource], spool: Spool) -> None:
    """Give each chart without a Patient the one from its folder, if exactly one matches with certainty."""
    nameless = {id(part.chart): part for part in parts if part.chart.person is None}
    if not nameless:
        return
    known: dict[tuple[Path, str], list[Person]] = {}
    for part in parts:
        person = part.chart.person
        for name in person.names if person is not None else ():
            found = known.setdefault((_folder(part.path), name), [])
            if all(one is not person for one in found):
                found.append(person)  # type: ignore[arg-type]
    for part in nameless.values():
        found = [
            person
            for name in _sure(part.chart, spool)
            for person in known.get((_folder(part.path), name), ())
        ]
        if len({id(person) for person in found}) == 1:
            part.chart.person = found[0]


def _folder(path: Path) -> Path:
    """Return a file's folder. A multi-file export's path is already a folder."""
    return path if path.is_dir() else path.parent


def _sure(chart: Chart, spool: Spool) -> Iterable[str]:
    """Yield the globally unique names of a chart's patient."""
    called = chart.called
    if "://" in called or reference_names.is_urn(called):
        yield called
        return
    record = _OF_RECORD.fullmatch(spool.get(chart.places[0]).full_url or "")
    if record is not None:
        yield f"{record['base']}/{called}"
    identifier = called.partition("/")[2]
    if len(identifier) >= RANDOM_CHARS_MIN and not _COUNTED.fullmatch(identifier):
        yield called
