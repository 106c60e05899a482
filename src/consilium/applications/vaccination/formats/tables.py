"""Read vaccinations from a table with one vaccination per row, as medical practices export them.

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
from consilium.applications.vaccination.model.entry import Vaccination, name_words
from consilium.formats import as_utf8, csv_reader, strict, typed_dates
from consilium.ledger.api import Refused

ROWS_MAX: Final = 10_000
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
HEAD_BYTES: Final = 8_192
KNOWN_HEADINGS_MIN: Final = 3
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
"""Maps each validity check to the headings of the columns that it applies to. Every such column of a table is checked.
"""
AMBIGUOUS_HEADINGS: Final = frozenset(
    {"date", "datum", "fecha", "day", "patient", "site", "dose", "vaccinated", "administered", "given"}
)
"""Ambiguous headings, which are used only if the table has no more specific heading for the same field."""

_FIELDS_BY_HEADING: Final = {
    csv_reader.column_key(name): field for field, names in HEADINGS.items() for name in names.split("|")
}
_CHECKS_BY_HEADING: Final = {
    csv_reader.column_key(name): check for check, names in CHECKS.items() for name in names.split("|")
}
_YES_NO_HEADINGS: Final = frozenset({"given", "vaccinated", "administered"})
"""Headings whose column holds a name or a date in some tables, and yes or no in others."""
_REFUSAL_HEADING: Final = re.compile(r"(?:^|_)(?:refus|declin|not_given|not_administered)")
_DEMOGRAPHIC_HEADING: Final = re.compile(
    r"(?:^|_)(?:race|ethnic[a-z]*|sex|gender|language|religion|marital|phone|e_?mail|ssn|insurance|reminders?)(?:_|$)"
)
"""Matches the headings of demographic columns, in which a value such as `Declined` or `Expired` says nothing about the
dose.
"""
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
"""Headings that can also mean the dose volume or the injection site, each with a pattern for such values."""


class ParsedEntry(NamedTuple):
    """One entry of a file: a vaccination, or the reason why it is invalid. `location` is its position in the file."""

    location: str
    vaccination: Vaccination | None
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
        (_, header), *rows = csv_reader.read_sheet(
            raw, _FIELDS_BY_HEADING, known_min=KNOWN_HEADINGS_MIN, rows_max=ROWS_MAX
        ).rows
    except ValueError as error:
        raise BAD_FILE(str(error)) from None
    rows = [(line_number, row) for line_number, row in rows if row != header]
    columns = _columns(header, [row for _, row in rows])
    if len(columns) < KNOWN_HEADINGS_MIN:
        first_row = ", ".join(header)[:80]
        raise BAD_FILE(
            f"no row names the columns, such as name, born, cvx, dose, day; the first is: {first_row}"
        )
    missing_columns = [
        label
        for label, fields in (("name", ("name", "given", "family")), ("born", ("born",)), ("day", ("day",)))
        if not columns.keys() & set(fields)
    ]
    if missing_columns:
        raise BAD_FILE(f"it has no column for: {', '.join(missing_columns)}")
    if not rows:
        raise BAD_FILE("there are no rows below the header")
    date_columns = [columns[field] for field in ("born", "day", "expiry") if field in columns]
    day_first = typed_dates.is_day_first(
        row[index] for _, row in rows for index in date_columns if index < len(row)
    )
    entries = []
    for line_number, row in rows:
        try:
            _require_valid(header, row, columns)
            texts_by_field = {field: row[index] for field, index in columns.items() if index < len(row)}
            entries.append(ParsedEntry(f"line {line_number}", _vaccination(texts_by_field, today, day_first)))
        except ValueError as error:
            entries.append(ParsedEntry(f"line {line_number}", None, BAD_ENTRY(str(error))))
    return entries


def _require_valid(header: Sequence[str], row: Sequence[str], columns: Mapping[str, int]) -> None:
    """Check the row's status cells, and report as skipped any cell that is neither checked nor imported."""
    if any(row[len(header) :]):
        raise ValueError(csv_reader.UNNAMED_VALUE)
    detail_columns = set(columns.values())
    for index, heading in enumerate(header):
        cell, key = row[index] if index < len(row) else "", csv_reader.column_key(heading)
        check = _CHECKS_BY_HEADING.get(key)
        if index in detail_columns:
            # A system without a status column may record a refusal in the lot column.
            if index != columns.get("lot"):
                continue
            check = validity.require_no_objection
        elif _DEMOGRAPHIC_HEADING.search(key):
            if cell:
                strict.skipped(f"column {heading}")
            continue
        elif key in _YES_NO_HEADINGS and validity.parse_yes_no(cell) is not None:
            check = validity.require_given
        elif _OTHER_MEANINGS.get(key) is _AMOUNT:
            check = validity.require_amount if _AMOUNT.fullmatch(cell) else None
        elif check is None and _REFUSAL_HEADING.search(key):
            check = validity.require_not_refused
        try:
            (check or validity.require_no_objection)(cell)
        except ValueError as error:
            raise ValueError(f"{heading[: cells.SHOWN_CHARS] or f'column {index + 1}'}: {error}") from None
        if cell and check is None:
            strict.skipped(f"column {heading or index + 1}")
        elif not cell and check is validity.require_given:
            strict.note(f"Rows in which the column {heading} is empty were read as administered doses.")


def _vaccination(row: Mapping[str, str], today: date, day_first: bool | None) -> Vaccination:
    """Build a vaccination from a row. Raises ValueError with the reason if it is invalid."""
    texts = {field: " ".join(text.split()) for field, text in row.items()}
    codes = [
        code for system in ("cvx", "atc", "snomed") for code in cells.codes_of(texts.get(system, ""), system)
    ]
    codes += cells.codes_of(texts.get("code", ""))
    if not codes and vaccines.is_atc(texts.get("vaccine", "")):
        codes += cells.codes_of(texts["vaccine"])
    dose, doses = cells.dose_of(texts.get("dose", ""))
    if texts.get("doses"):
        stated_doses, doses = doses, cells.dose_of(texts["doses"])[0]
        if stated_doses not in (None, doses):
            raise ValueError(
                f"one column says that the series has {stated_doses} doses, and another says {doses}"
            )
    for field, label in (("born", "birth date"), ("day", "day of the vaccination")):
        if not texts.get(field):
            raise ValueError(f"the {label} is missing")
    born, precision = cells.birth_of(texts["born"], today, day_first=day_first)
    day = cells.day_of(texts["day"], today, day_first=day_first, since=born)
    if texts.get("expiry"):
        validity.require_unexpired(cells.expiry_of(texts["expiry"], day_first=day_first), day)
    diseases = tuple(filter(None, (disease.strip() for disease in texts.get("against", "").split(","))))
    return Vaccination(
        name=_name(texts),
        born=born,
        born_precision=precision,
        day=day,
        vaccine=texts.get("vaccine") or texts.get("product") or ", ".join(diseases),
        codes=tuple(dict.fromkeys(codes)),
        against=diseases,
        dose=dose,
        doses=doses,
        product=texts.get("product", ""),
        lot=texts.get("lot", ""),
        place=texts.get("place", ""),
    )


def _name(texts: Mapping[str, str]) -> str:
    """Return the full name. If there is a given-name column, `Name` may hold only the family name, as in German."""
    name, given, family = (texts.get(field, "") for field in ("name", "given", "family"))
    if given and family and not set(name_words(family)) <= set(name_words(name)):
        return f"{given} {family}"  # A column `Patient` may hold a record number.
    if name and given and not family and not set(name_words(given)) <= set(name_words(name)):
        return f"{given} {name}"
    return name or " ".join(filter(None, (given, family)))


def _columns(header: Sequence[str], rows: Sequence[Sequence[str]]) -> dict[str, int]:
    """Return the column index of each recognised field.

    If several columns match a field, the first one with a specific heading is used.
    """
    indexes_by_field: dict[str, int] = {}
    keys = list(map(csv_reader.column_key, header))
    for index, key in sorted(enumerate(keys), key=lambda indexed_key: indexed_key[1] in AMBIGUOUS_HEADINGS):
        filled_cells = [row[index] for row in rows if index < len(row) and row[index]]
        if (
            key in _YES_NO_HEADINGS
            and filled_cells
            and all(validity.parse_yes_no(cell) is not None for cell in filled_cells)
        ):
            continue
        if key in _OTHER_MEANINGS and any(map(_OTHER_MEANINGS[key].fullmatch, filled_cells)):
            continue
        if key in _FIELDS_BY_HEADING:
            indexes_by_field.setdefault(_FIELDS_BY_HEADING[key], index)
        elif _EXPIRY_HEADING.fullmatch(key):
            indexes_by_field.setdefault("expiry", index)
    return indexes_by_field
