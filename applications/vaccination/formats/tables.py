"""Vaccinations in a table, as practices export and keep them: a row for each.

Columns are known by their names in several languages, in any order; others are left alone. Titles may stand above the
names, and empty rows anywhere. Each row is taken or refused by itself.
"""

from __future__ import annotations

import csv
import io
import re
import unicodedata
from collections.abc import Mapping, Sequence
from datetime import date
from itertools import pairwise
from typing import Final, NamedTuple

from consilium.applications.vaccination.errors import BAD_ENTRY, BAD_FILE
from consilium.applications.vaccination.formats import cells
from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8

ROWS_MAX: Final = 10_000
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
TITLE_ROWS_MAX: Final = 40
WORKBOOKS: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
"""How files begin of Excel and LibreOffice, newer and older."""
SEPARATORS: Final = ";\t|,"
"""Those first that nobody writes within a cell."""
KNOWN_MIN: Final = 3
"""A row with so many known names is the one that names the columns."""
CALLED: Final = {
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

_NAMED: Final = {name: field for field, names in CALLED.items() for name in names.split("|")}
_WORD: Final = re.compile(r"[^\W_]+")


class Read(NamedTuple):
    """A vaccination in a file, or why it is none; `where` names its place for people."""

    where: str
    found: Vaccination | None
    refusal: Refused | None = None


def is_table(raw: bytes) -> bool:
    """Whether a file is a table, and no FHIR."""
    return as_utf8(raw).lstrip()[:1] not in (b"{", b"[", b"<")


def read(raw: bytes, today: date) -> list[Read]:
    """All rows; `today` is for years of two digits. Raises Refused `vaccination.bad_file`."""
    rows = _rows(_text(raw))
    header = next(
        (place for place, (_, row) in enumerate(rows[:TITLE_ROWS_MAX]) if len(_columns(row)) >= KNOWN_MIN),
        None,
    )
    if header is None:
        if not rows:
            raise BAD_FILE("it is empty")
        first = ", ".join(rows[0][1])[:80]
        raise BAD_FILE(f"no row names the columns, such as name, born, cvx, dose, day; the first is: {first}")
    columns = _columns(rows[header][1])
    missing = [
        told
        for told, fields in (("name", ("name", "given", "family")), ("born", ("born",)), ("day", ("day",)))
        if not columns.keys() & set(fields)
    ]
    if missing:
        raise BAD_FILE(f"it has no column for: {', '.join(missing)}")
    data = [
        (line, {field: row[place].strip() for field, place in columns.items() if place < len(row)})
        for line, row in rows[header + 1 :]
    ]
    if not data:
        raise BAD_FILE("nothing stands below the names of the columns")
    day_first = cells.is_day_first(row.get(one, "") for _, row in data for one in ("born", "day"))
    return [_read(f"line {line}", row, today, day_first) for line, row in data]


def _read(where: str, row: Mapping[str, str], today: date, day_first: bool | None) -> Read:
    try:
        return Read(where, _vaccination(row, today, day_first))
    except ValueError as error:
        return Read(where, None, BAD_ENTRY(str(error)))


def _vaccination(row: Mapping[str, str], today: date, day_first: bool | None) -> Vaccination:
    """Raises ValueError with the reason."""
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


# --- text, rows, columns ----------------------------------------------------------------------------------------------


def _text(raw: bytes) -> str:
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    if raw.startswith(WORKBOOKS):
        raise BAD_FILE("it is a workbook of a spreadsheet program: open it there, and save it as CSV")
    utf8 = as_utf8(raw)
    try:
        text = utf8.decode()
    except UnicodeDecodeError:
        text = utf8.decode("cp1252", errors="replace")  # as spreadsheets on Windows still save it
    if "\0" in text:
        raise BAD_FILE("it has zero bytes, as no table has: save it as CSV")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _rows(text: str) -> list[tuple[int, Sequence[str]]]:
    """All that have something in them, with the line on which each ends."""
    first, _, rest = text.partition("\n")
    separator = ""
    if first.strip().casefold().startswith("sep="):  # so Excel is told
        separator, text = first.strip("\n ")[4:5], f"\n{rest}"
    rows: list[tuple[int, Sequence[str]]] = []
    try:
        reader = csv.reader(io.StringIO(text), delimiter=separator or _separator(text), skipinitialspace=True)
        for row in reader:
            if any(cell and not cell.isspace() for cell in row):
                rows.append((reader.line_num, row))
                if len(rows) > ROWS_MAX + TITLE_ROWS_MAX:
                    raise BAD_FILE(f"more than {ROWS_MAX} rows: part the table")
    except csv.Error as error:
        raise BAD_FILE(f"no table: {error}") from None
    return rows


def _separator(text: str) -> str:
    """The one that parts most rows into as many cells as the row before."""

    def fit(separator: str) -> tuple[int, int]:
        rows = csv.reader(io.StringIO(text[: 64 * 1024]), delimiter=separator)
        widths = [len(row) for row in rows if row]
        return sum(one == other > 1 for one, other in pairwise(widths)), max(widths, default=0)

    return max(SEPARATORS, key=fit)


def _columns(row: Sequence[str]) -> dict[str, int]:
    """Where each known field stands; of two with one name the first."""
    found: dict[str, int] = {}
    for place, cell in enumerate(row):
        field = _NAMED.get(_plain(cell))
        if field is not None:
            found.setdefault(field, place)
    return found


def _plain(cell: str) -> str:
    parted = unicodedata.normalize("NFKD", cell.casefold())
    return " ".join(_WORD.findall("".join(one for one in parted if not unicodedata.combining(one))))
