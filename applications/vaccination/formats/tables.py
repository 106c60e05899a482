"""Read vaccinations from a table with one row each, as practices export them.

Columns are recognised by their headings in several languages and in any order, and unknown ones are ignored. Title
rows and empty rows are skipped. Each row is accepted or rejected independently.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import date
from typing import Final, NamedTuple

from consilium.applications.vaccination.errors import BAD_ENTRY, BAD_FILE
from consilium.applications.vaccination.formats import cells
from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.formats import as_utf8, csv_reader, typed_dates
from consilium.ledger.api import Refused

ROWS_MAX: Final = 10_000
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
KNOWN_MIN: Final = 3
"""The number of recognised headings that identifies the header row."""
HEADINGS: Final = {
    "name": "name|patient|patient name|full name|patientenname|nom complet|nombre completo|nom du patient",
    "given": "first name|given name|given|firstname|vorname|prenom|nombre",
    "family": "last name|surname|family name|family|lastname|nachname|familienname|nom|apellido|apellidos",
    "born": "born|birth date|birthdate|date of birth|dob|birthday|geburtsdatum|geboren|geboren am|geb|geb datum"
    "|date de naissance|naissance|ne le|fecha de nacimiento|nacimiento",
    "day": "day|date|vaccination date|date of vaccination|vaccinated|vaccinated on|given on|date given|administered"
    "|administration date|datum|impfdatum|datum der impfung|geimpft am|date de vaccination|date d administration"
    "|fecha|fecha de vacunacion",
    "vaccine": "vaccine|vaccine name|vaccination|impfstoff|impfung|vaccin|vacuna",
    "product": "product|brand|trade name|product name|handelsname|praparat|produkt|produit|nom commercial|producto",
    "code": "code|vaccine code|impfstoffcode|code vaccin|codigo",
    "cvx": "cvx|cvx code",
    "atc": "atc|atc code",
    "snomed": "snomed|snomed code|snomed ct|sct",
    "against": "against|disease|target disease|impfung gegen|gegen|krankheit|erkrankung|maladie|contre|enfermedad",
    "dose": "dose|dose number|dose no|dosis|dosisnummer|impfdosis|numero de dose|dosis numero",
    "doses": "doses|of|number of doses|series doses|total doses|dosen|anzahl dosen|nombre de doses|total dosis",
    "lot": "lot|lot number|lot no|batch|batch number|batch no|charge|chargennummer|chargen nr|ch b|lote|numero de lot",
    "place": "place|location|site|clinic|ort|impfort|praxis|lieu|lugar",
}

_NAMED: Final = {
    csv_reader.column_key(name): field for field, names in HEADINGS.items() for name in names.split("|")
}


class ParsedEntry(NamedTuple):
    """One entry of a file: a vaccination, or the reason why it is invalid. `where` locates it for the user."""

    where: str
    found: Vaccination | None
    refusal: Refused | None = None


def is_table(raw: bytes) -> bool:
    """Return whether a file is a table rather than FHIR JSON or XML."""
    return as_utf8(raw).lstrip()[:1] not in (b"{", b"[", b"<")


def read(raw: bytes, today: date) -> list[ParsedEntry]:
    """Parse all rows, resolving two-digit years against `today`. Raises `vaccination.bad_file`."""
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    try:
        (_, header), *rows = csv_reader.read_sheet(raw, _NAMED, known_min=KNOWN_MIN, rows_max=ROWS_MAX).rows
    except ValueError as error:
        raise BAD_FILE(str(error)) from None
    columns = _columns(header)
    if len(columns) < KNOWN_MIN:
        first = ", ".join(header)[:80]
        raise BAD_FILE(f"no row names the columns, such as name, born, cvx, dose, day; the first is: {first}")
    missing = [
        told
        for told, fields in (("name", ("name", "given", "family")), ("born", ("born",)), ("day", ("day",)))
        if not columns.keys() & set(fields)
    ]
    if missing:
        raise BAD_FILE(f"it has no column for: {', '.join(missing)}")
    data = [
        (line, {field: row[place] for field, place in columns.items() if place < len(row)})
        for line, row in rows
        if row != header
    ]
    if not data:
        raise BAD_FILE("there are no rows below the header")
    day_first = typed_dates.is_day_first(row.get(one, "") for _, row in data for one in ("born", "day"))
    too_long = {line for line, row in rows if any(row[len(header) :])}
    return [
        ParsedEntry(f"line {line}", None, BAD_ENTRY(csv_reader.UNNAMED_VALUE))
        if line in too_long
        else _read(f"line {line}", row, today, day_first)
        for line, row in data
    ]


def _read(where: str, row: Mapping[str, str], today: date, day_first: bool | None) -> ParsedEntry:
    try:
        return ParsedEntry(where, _vaccination(row, today, day_first))
    except ValueError as error:
        return ParsedEntry(where, None, BAD_ENTRY(str(error)))


def _vaccination(row: Mapping[str, str], today: date, day_first: bool | None) -> Vaccination:
    """Build a vaccination from a row. Raises ValueError with the reason if it is invalid."""
    said = {field: " ".join(text.split()) for field, text in row.items()}
    codes = [code for one in ("cvx", "atc", "snomed") for code in cells.codes_of(said.get(one, ""), one)]
    codes += cells.codes_of(said.get("code", ""))
    if not codes and vaccines.is_atc(said.get("vaccine", "")):
        codes += cells.codes_of(said["vaccine"])
    dose, doses = cells.dose_of(said.get("dose", ""))
    if said.get("doses"):
        doses = cells.dose_of(said["doses"])[0]
    for one, called in (("born", "birth date"), ("day", "day of the vaccination")):
        if not said.get(one):
            raise ValueError(f"the {called} is missing")
    born = cells.day_of(said["born"], today, day_first=day_first)
    against = tuple(filter(None, (one.strip() for one in said.get("against", "").split(","))))
    return Vaccination(
        name=said.get("name") or " ".join(filter(None, (said.get("given"), said.get("family")))),
        born=born,
        day=cells.day_of(said["day"], today, day_first=day_first, since=born),
        vaccine=said.get("vaccine") or said.get("product") or ", ".join(against),
        codes=tuple(dict.fromkeys(codes)),
        against=against,
        dose=dose,
        doses=doses,
        product=said.get("product", ""),
        lot=said.get("lot", ""),
        place=said.get("place", ""),
    )


def _columns(row: Sequence[str]) -> dict[str, int]:
    """Return the column index of each recognised field, using the first of any duplicates."""
    found: dict[str, int] = {}
    for place, cell in enumerate(row):
        field = _NAMED.get(csv_reader.column_key(cell))
        if field is not None:
            found.setdefault(field, place)
    return found
