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
from consilium.runtime.files import is_dir

RANDOM_CHARS_MIN: Final = 16
"""Shorter ids may be sequential or based on initials."""
_SEQUENTIAL_ID: Final = re.compile(r"[^0-9]*[0-9]*")
_RECORD_URL: Final = re.compile(r"(?P<base>https?://.+)/[A-Z][A-Za-z]+/[^/]+")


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
    parts_without_patient = {id(part.chart): part for part in parts if part.chart.person is None}
    if not parts_without_patient:
        return
    patients_by_name: dict[tuple[Path, str], list[Person]] = {}
    for part in parts:
        person = part.chart.person
        for name in person.names if person is not None else ():
            matching_patients = patients_by_name.setdefault((_folder(part.path), name), [])
            if all(match is not person for match in matching_patients):
                matching_patients.append(person)  # type: ignore[arg-type]
    for part in parts_without_patient.values():
        matching_patients = [
            person
            for name in _unique_names(part.chart, spool)
            for person in patients_by_name.get((_folder(part.path), name), ())
        ]
        if len({id(person) for person in matching_patients}) == 1:
            part.chart.person = matching_patients[0]


def _folder(path: Path) -> Path:
    """Return a file's folder. A multi-file export's path is already a folder."""
    return path if is_dir(path) else path.parent


def _unique_names(chart: Chart, spool: Spool) -> Iterable[str]:
    """Yield the globally unique names of a chart's patient."""
    patient_reference = chart.called
    if "://" in patient_reference or reference_names.is_urn(patient_reference):
        yield patient_reference
        return
    url_match = _RECORD_URL.fullmatch(spool.get(chart.places[0]).full_url or "")
    if url_match is not None:
        yield f"{url_match['base']}/{patient_reference}"
    identifier = patient_reference.partition("/")[2]
    if len(identifier) >= RANDOM_CHARS_MIN and not _SEQUENTIAL_ID.fullmatch(identifier):
        yield patient_reference
