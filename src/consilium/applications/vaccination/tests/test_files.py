"""Vaccinations as practices have them: tables of any kind, and FHIR."""

from __future__ import annotations

import json
from collections import Counter
from datetime import date
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.vaccination.formats import cells, fhir, tables
from consilium.applications.vaccination.model import entry
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.applications.vaccination.model.vaccines import Code
from consilium.applications.vaccination.tests.clinic import DAY, ada
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data

TODAY = date(2026, 12, 24)
ENGLISH = """name,born,cvx,vaccine,dose,day,lot,place
Ada Example,1985-03-02,208,Comirnaty,2 of 2,2026-12-23,FF8871,Ward 3
"""
GERMAN = """Impfliste der Praxis;;;;;;

Nachname;Vorname;Geburtsdatum;ATC;Handelsname;Impfdosis;Datum der Impfung;Ch.-B.
Müller;Jürgen;02.03.1985;J07BN01;Comirnaty;2/2;23.12.2026 10:15;FF8871
;;;;;;;
Größe;Anna;1. Mai 1990;J07BB02;Influvac;1;23. Dezember 26;L1
"""


def found(raw: bytes) -> list[Vaccination]:
    return [one.vaccination for one in tables.read(raw, TODAY) if one.vaccination]


def test_a_simple_table_is_parsed_into_a_vaccination() -> None:
    (one,) = found(ENGLISH.encode())
    assert one == ada(
        born=date(1985, 3, 2),
        day=date(2026, 12, 23),
        product="",
        vaccine="Comirnaty",
        codes=(Code("cvx", "208"),),
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "cp1252"])
@pytest.mark.parametrize("separator", [";", "\t", "|"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_table_parses_the_same_in_every_encoding_separator_and_line_ending(
    encoding: str, separator: str, end: str
) -> None:
    raw = GERMAN.replace(";", separator).replace("\n", end).encode(encoding)
    first, second = found(raw)
    assert (first.name, first.born, first.day, first.dose, first.doses, first.lot) == (
        *("Jürgen Müller", date(1985, 3, 2), date(2026, 12, 23)),
        *(2, 2, "FF8871"),
    )
    assert (second.name, second.born, second.day) == ("Anna Größe", date(1990, 5, 1), date(2026, 12, 23))
    assert (second.illnesses, second.vaccine, second.product) == (("Influenza",), "Influvac", "Influvac")


def test_an_invalid_row_is_reported_and_the_other_rows_are_read() -> None:
    raw = ENGLISH + "Eve,yesterday,208,,2,2026-12-23,,\nBob,1990-01-01,Paracetamol,,1,2026-12-23,,\n"
    good, *bad = tables.read(raw.encode(), TODAY)
    assert good.vaccination is not None
    assert [one.location for one in bad] == ["line 3", "line 4"]
    assert "'yesterday' is not a date: write it like 2026-03-02" in str(bad[0].refusal)
    assert "not a CVX code" in str(bad[1].refusal)


def test_a_row_that_an_unquoted_comma_shifted_is_refused() -> None:
    raw = ENGLISH + "Eve,1990-01-01,208,,1,2026-12-23,FF8871,Ward 3, Northside\n"
    good, shifted = tables.read(raw.encode(), TODAY)
    assert (good.vaccination.place, shifted.location, shifted.vaccination) == ("Ward 3", "line 3", None)
    assert "a value without a column name" in str(shifted.refusal)


def test_day_and_month_order_is_inferred_from_other_dates_in_the_table() -> None:
    rows = "name,born,cvx,day\nAda,3/2/1985,208,12/23/2026\nEve,4/5/1990,208,12/23/2026\n"
    assert [one.born for one in found(rows.encode())] == [date(1985, 3, 2), date(1990, 4, 5)]
    unclear = rows.replace("12/23/2026", "2026-12-23")
    (one, _) = tables.read(unclear.encode(), TODAY)
    assert "may be 1985-02-03 or 1985-03-02" in str(one.refusal)


@pytest.mark.parametrize(
    ("text", "day"),
    [
        ("2026-12-23T10:15:00+01:00", date(2026, 12, 23)),
        ("20261223", date(2026, 12, 23)),
        ("Dec 23, 2026", date(2026, 12, 23)),
        ("23 décembre 2026", date(2026, 12, 23)),
        ("02.03.85", date(1985, 3, 2)),
        ("23.12.27", date(1927, 12, 23)),
    ],
)
def test_dates_are_parsed_in_common_formats(text: str, day: date) -> None:
    assert cells.day_of(text, TODAY) == day


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("02.03.20", "may be 1920-03-02 or 2020-03-02"),
        ("46379", "a spreadsheet's serial number"),
        ("30.02.2026", "is not a date"),
        ("01.03.2021, 12.04.2021", "is not a time of day"),
        ("2021-03-01 08:00 and 2021-04-12 09:00", "is not a time of day"),
        ("", "is not a date"),
    ],
)
def test_ambiguous_or_invalid_dates_are_rejected(text: str, says: str) -> None:
    with pytest.raises(ValueError, match=says):
        cells.day_of(text, TODAY)


@pytest.mark.parametrize(
    ("text", "dose"),
    [
        ("2 of 3", (2, 3)),
        ("2/3", (2, 3)),
        ("2. von 3", (2, 3)),
        ("Dose 2", (2, None)),
        ("2nd dose", (2, None)),
        (" ", (None, None)),
    ],
)
def test_dose_numbers_are_parsed_in_common_formats(text: str, dose: tuple[int | None, int | None]) -> None:
    assert cells.dose_of(text) == dose


@pytest.mark.parametrize(
    ("raw", "says"),
    [
        (b"", "it is empty"),
        (b"a,b,c\n1,2,3\n", "no row names the columns"),
        (b"name,cvx,dose\nAda,208,1\n", "no column for: born, day"),
        (b"name,born,cvx,day\n", "no rows below the header"),
        (b"PK\x03\x04\x00\x00zip", "save it as CSV"),
    ],
)
def test_a_file_that_is_not_a_vaccination_table_is_rejected(raw: bytes, says: str) -> None:
    with pytest.raises(Refused, match=says) as refused:
        tables.read(raw, TODAY)
    assert refused.value.code == "vaccination.bad_file"


# --- FHIR -------------------------------------------------------------------------------------------------------------


def test_a_vaccination_round_trips_through_fhir() -> None:
    (one,) = fhir.read(fhir.write(ada()))
    assert one.vaccination == ada(against=("COVID-19",))


def immunization(**changes: Any) -> bytes:
    made = json.loads(fhir.write(ada()))
    return json.dumps(
        {name: value for name, value in {**made, **changes}.items() if value is not None}
    ).encode()


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"status": "not-done"}, "status: it is not-done: nothing was given"),
        ({"primarySource": False}, "another provider gave this vaccination"),
        ({"contained": None}, "does not have the patient: export both together"),
        ({"occurrenceDateTime": "2023-11"}, "not a full date"),
        ({"occurrenceDateTime": None}, "occurrenceDateTime: missing"),
        (
            {"vaccineCode": {"coding": [{"system": "http://hl7.org/fhir/sid/cvx", "code": "998"}]}},
            "is not a vaccine",
        ),
    ],
)
def test_an_immunization_that_is_not_a_valid_given_dose_is_rejected(
    changes: dict[str, Any], says: str
) -> None:
    (one,) = fhir.read(immunization(**changes))
    assert says in str(one.refusal)


def test_real_fhir_exports_are_read_or_rejected_as_bad_entries(test_data: Path) -> None:
    """Of the exports that have any, those with a code of CVX, ATC or SNOMED CT can be certified, and others are told
    what they lack."""
    codes = Counter[str]()
    for path in sorted((test_data / "fhir-exports").glob("*.json")):
        raw = path.read_bytes()
        for one in fhir.read(raw) if b'"Immunization"' in raw else []:
            codes[code_of(one)] += 1
    assert codes.keys() == {"ok", "vaccination.bad_entry"}
    assert codes["ok"] >= 20


def code_of(one: tables.ParsedEntry) -> str:
    try:
        if one.vaccination is None:
            raise one.refusal or AssertionError(one)
        entry.require_plausible(one.vaccination, TODAY)
    except Refused as refusal:
        return refusal.code
    return "ok"


def test_the_patient_is_found_in_a_separate_bundle_entry(tmp_path: Path) -> None:
    made = json.loads(fhir.write(ada()))
    (patient,) = made.pop("contained")
    made["patient"] = {"reference": "Patient/patient"}
    bundle = {
        "resourceType": "Bundle",
        "type": "collection",
        "entry": [{"resource": made}, {"resource": patient}],
    }
    (one,) = fhir.read(json.dumps(bundle).encode("utf-16"))
    assert one.vaccination is not None
    assert (one.vaccination.name, one.vaccination.day) == ("Ada Example", DAY)
