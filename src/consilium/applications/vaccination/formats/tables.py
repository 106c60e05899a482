"""Read vaccinations from a table with one row each, as practices export them.

Columns are recognised by their headings in several languages and in any order, and unknown ones are reported.
Title rows and empty rows are skipped. Each row is accepted or rejected independently.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import date
from typing import Final, NamedTuple

from consilium.applications.vaccination.errors import BAD_ENTRY, BAD_FILE
from consilium.applications.vaccination.formats import cells, validity
from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import Vaccination, folded
from consilium.formats import as_utf8, csv_reader, strict, typed_dates
from consilium.ledger.api import Refused

ROWS_MAX: Final = 10_000
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
HEAD_BYTES: Final = 8_192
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
    "expiry": "expiry|expiry date|expires|expiration|expiration date|exp|exp date|lot expiry|lot expiry date"
    "|lot expiration|lot expiration date|lot exp|lot exp date|vaccine expiration date|vaccine expiry date"
    "|substance expiration date|batch expiry|batch expiry date|use by|verfall|verfallsdatum|verfalldatum"
    "|verwendbar bis|haltbar bis|peremption|date de peremption|caducidad|fecha de caducidad",
}
CHECKS: Final[dict[Callable[[str], None], str]] = {
    validity.require_given: "status|completion status|completion|administration status|admin status|dose status"
    "|vaccination status|immunization status|immunisation status|vaccine status|validity|dose validity|valid"
    "|was given|vaccine given|dose given|completed|impfstatus|geimpft|verabreicht|statut|estado",
    validity.require_not_refused: "refused|declined|refusal|refusal reason|reason refused|reason for refusal"
    "|substance refusal reason|not given|not administered|reason not given|not given reason|entered in error"
    "|deleted|void|voided|abgelehnt|ablehnungsgrund|refus|motif de refus|rechazo",
    validity.require_potent: "subpotent|is subpotent|sub potent|subpotent reason|partial|partial dose|invalid"
    "|compromised|compromised dose",
    validity.require_current: "action code",
    validity.require_own: "information source|record source",
    validity.require_not_historical: "historical|is historical|administered historical",
    validity.require_amount: "amount|administered amount|dose amount|dose volume|volume|dosage|menge",
}
"""The columns that decide whether a dose counts. Every such column of a table is checked."""
VAGUE: Final = frozenset(
    {"date", "datum", "fecha", "day", "patient", "site", "dose", "vaccinated", "administered", "given"}
)
"""Headings that yield to a more specific one for the same field."""

_NAMED: Final = {
    csv_reader.column_key(name): field for field, names in HEADINGS.items() for name in names.split("|")
}
_CHECKED: Final = {
    csv_reader.column_key(name): check for check, names in CHECKS.items() for name in names.split("|")
}
_ANSWERS: Final = frozenset({"given", "vaccinated", "administered"})
"""Headings of a name or a date, under which other tables answer yes or no."""
_REFUSAL_HEADING: Final = re.compile(r"(?:^|_)(?:refus|declin|not_given|not_administered)")
_ABOUT_PATIENT: Final = re.compile(
    r"(?:^|_)(?:race|ethnic[a-z]*|sex|gender|language|religion|marital|phone|e_?mail|ssn|insurance|reminders?)(?:_|$)"
)
"""Headings under which `Declined` or `Expired` says nothing about the dose."""
_EXPIRY_HEADING: Final = re.compile(
    r"(?:(?:vaccine|vax|lot|batch|product|vial|dose)_)*exp(?:ir[a-z]+)?(?:_(?:date|dt|on))?"
)
_AMOUNT: Final = re.compile(r"[0-9]*[.,]?[0-9]+ *(?:ml|cc|mcg|[uµ]g)|0?[.,][0-9]+", re.IGNORECASE)
_BODY_SITE: Final = re.compile(
    r"[lr](?:[adtg]|[ul]a|vl|lfa)"
    r"|(?:(?:left|right|[lr]t?) (?:[a-z]+ )?)?(?:deltoid|arm|forearm|thigh|vastus|glute[a-z]+)"
    r"(?: lateralis| medius)?(?:,? \(?(?:left|right|[lr])\)?)?|oral|mouth|nasal|nose",
    re.IGNORECASE,
)
_OTHER_MEANINGS: Final = {"dose": _AMOUNT, "dosis": _AMOUNT, "site": _BODY_SITE, "location": _BODY_SITE}
"""Headings under which other tables give the volume or the injection site, with the form of those values."""


class ParsedEntry(NamedTuple):
    """One entry of a file: a vaccination, or the reason why it is invalid. `where` locates it for the user."""

    where: str
    found: Vaccination | None
    refusal: Refused | None = None


def is_table(raw: bytes) -> bool:
    """Return whether a file is a table rather than FHIR JSON or XML."""
    return as_utf8(raw).lstrip()[:1] not in (b"{", b"[", b"<")


def has_header(raw: bytes) -> bool:
    """Return whether a table has columns for a birth date and a vaccine."""
    for line in as_utf8(raw)[:HEAD_BYTES].decode(errors="replace").splitlines():
        fields = _columns(re.split(r"[,;|\t]", line), ()).keys()
        if "born" in fields and not fields.isdisjoint({"vaccine", "cvx", "atc", "snomed", "lot", "dose"}):
            return True
    return False


def read(raw: bytes, today: date) -> list[ParsedEntry]:
    """Parse all rows, resolving two-digit years against `today`. Raises `vaccination.bad_file`."""
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    try:
        (_, header), *rows = csv_reader.read_sheet(raw, _NAMED, known_min=KNOWN_MIN, rows_max=ROWS_MAX).rows
    except ValueError as error:
        raise BAD_FILE(str(error)) from None
    rows = [(line, row) for line, row in rows if row != header]
    columns = _columns(header, [row for _, row in rows])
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
    if not rows:
        raise BAD_FILE("there are no rows below the header")
    dated = [columns[one] for one in ("born", "day", "expiry") if one in columns]
    day_first = typed_dates.is_day_first(row[at] for _, row in rows for at in dated if at < len(row))
    entries = []
    for line, row in rows:
        try:
            _require_valid(header, row, columns)
            said = {field: row[place] for field, place in columns.items() if place < len(row)}
            entries.append(ParsedEntry(f"line {line}", _vaccination(said, today, day_first)))
        except ValueError as error:
            entries.append(ParsedEntry(f"line {line}", None, BAD_ENTRY(str(error))))
    return entries


def _require_valid(header: Sequence[str], row: Sequence[str], columns: Mapping[str, int]) -> None:
    """Check the cells that are not details of the vaccination, and report those that no check understands."""
    if any(row[len(header) :]):
        raise ValueError(csv_reader.UNNAMED_VALUE)
    details = set(columns.values())
    for place, heading in enumerate(header):
        cell, key = row[place] if place < len(row) else "", csv_reader.column_key(heading)
        check = _CHECKED.get(key)
        if place in details:
            # A system without a status column may have the refusal in place of the lot.
            if place != columns.get("lot"):
                continue
            check = validity.require_no_objection
        elif _ABOUT_PATIENT.search(key):
            if cell:
                strict.skipped(f"column {heading}")
            continue
        elif key in _ANSWERS and validity.truth(cell) is not None:
            check = validity.require_given
        elif _OTHER_MEANINGS.get(key) is _AMOUNT:
            check = validity.require_amount if _AMOUNT.fullmatch(cell) else None
        elif check is None and _REFUSAL_HEADING.search(key):
            check = validity.require_not_refused
        try:
            (check or validity.require_no_objection)(cell)
        except ValueError as error:
            raise ValueError(f"{heading[: cells.SHOWN_CHARS] or f'column {place + 1}'}: {error}") from None
        if cell and check is None:
            strict.skipped(f"column {heading or place + 1}")
        elif not cell and check is validity.require_given:
            strict.note(f"Rows in which the column {heading} is empty were read as given doses.")


def _vaccination(row: Mapping[str, str], today: date, day_first: bool | None) -> Vaccination:
    """Build a vaccination from a row. Raises ValueError with the reason if it is invalid."""
    said = {field: " ".join(text.split()) for field, text in row.items()}
    codes = [code for one in ("cvx", "atc", "snomed") for code in cells.codes_of(said.get(one, ""), one)]
    codes += cells.codes_of(said.get("code", ""))
    if not codes and vaccines.is_atc(said.get("vaccine", "")):
        codes += cells.codes_of(said["vaccine"])
    dose, doses = cells.dose_of(said.get("dose", ""))
    if said.get("doses"):
        stated, doses = doses, cells.dose_of(said["doses"])[0]
        if stated not in (None, doses):
            raise ValueError(f"one column says that the series has {stated} doses, and another says {doses}")
    for one, called in (("born", "birth date"), ("day", "day of the vaccination")):
        if not said.get(one):
            raise ValueError(f"the {called} is missing")
    born, precision = cells.birth_of(said["born"], today, day_first=day_first)
    day = cells.day_of(said["day"], today, day_first=day_first, since=born)
    if said.get("expiry"):
        validity.require_unexpired(cells.expiry_of(said["expiry"], day_first=day_first), day)
    against = tuple(filter(None, (one.strip() for one in said.get("against", "").split(","))))
    return Vaccination(
        name=_name(said),
        born=born,
        born_precision=precision,
        day=day,
        vaccine=said.get("vaccine") or said.get("product") or ", ".join(against),
        codes=tuple(dict.fromkeys(codes)),
        against=against,
        dose=dose,
        doses=doses,
        product=said.get("product", ""),
        lot=said.get("lot", ""),
        place=said.get("place", ""),
    )


def _name(said: Mapping[str, str]) -> str:
    """Return the full name. Beside a given name, a column `Name` may hold only the family name, as in German."""
    name, given, family = (said.get(one, "") for one in ("name", "given", "family"))
    if given and family and not set(folded(family)) <= set(folded(name)):
        return f"{given} {family}"  # A column `Patient` may hold a record number.
    if name and given and not family and not set(folded(given)) <= set(folded(name)):
        return f"{given} {name}"
    return name or " ".join(filter(None, (given, family)))


def _columns(header: Sequence[str], rows: Sequence[Sequence[str]]) -> dict[str, int]:
    """Return the column index of each recognised field. Of several, the first with a specific heading is used."""
    found: dict[str, int] = {}
    keys = list(map(csv_reader.column_key, header))
    for place, key in sorted(enumerate(keys), key=lambda one: one[1] in VAGUE):
        filled = [row[place] for row in rows if place < len(row) and row[place]]
        if key in _ANSWERS and filled and all(validity.truth(cell) is not None for cell in filled):
            continue
        if key in _OTHER_MEANINGS and any(map(_OTHER_MEANINGS[key].fullmatch, filled)):
            continue
        if key in _NAMED:
            found.setdefault(_NAMED[key], place)
        elif _EXPIRY_HEADING.fullmatch(key):
            found.setdefault("expiry", place)
    return found
