"""A table of interactions: what it says, what it says nothing of, and what is wrong with it."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.applications.prescription.formats import interactions
from consilium.ledger.errors import Refused

ATC = "http://www.whocc.no/atc"
TABLE = f"""first,second,severity,sentence
{ATC}|B01AA03,{ATC}|M01A*,serious,"Both slow clotting: bleeding."
M01AE01,N06AB,moderate,Look at the stomach.
"""
WARFARIN, IBUPROFEN, METFORMIN = {f"{ATC}|B01AA03"}, {f"{ATC}|M01AE01", "urn:other|77"}, {f"{ATC}|A10BA02"}


def table(folder: Path, text: str = TABLE) -> interactions.Interactions:
    (folder / "table.csv").write_text(text)
    return interactions.read(folder / "table.csv")


@pytest.mark.parametrize("turned", [False, True])
def test_a_pair_is_found_in_either_order(turned: bool, tmp_path: Path) -> None:
    taken = {"Warfarin": WARFARIN, "Ibuprofen": IBUPROFEN, "Metformin": METFORMIN}
    given = dict(reversed(taken.items())) if turned else taken
    ((first, second, severity, sentence),), unknown = table(tmp_path).among(given)
    assert ({first, second}, severity) == ({"Warfarin", "Ibuprofen"}, "serious")
    assert sentence == "Both slow clotting: bleeding."
    assert unknown == ["Metformin"]


def test_a_bare_code_matches_any_system_and_a_star_matches_a_prefix(tmp_path: Path) -> None:
    known = table(tmp_path)
    (found,) = known.among({"Ibuprofen": IBUPROFEN, "Sertraline": {"urn:mine|N06AB"}}).found
    assert found.severity == "moderate"
    assert not known.among({"Ibuprofen": IBUPROFEN, "Another": {"urn:mine|N06AB06"}}).found
    assert not known.among({"Warfarin": WARFARIN, "Another": {"urn:mine|M01AE01"}}).found


def test_a_medicine_without_a_code_is_reported_as_unknown(tmp_path: Path) -> None:
    assert table(tmp_path).among({"Herbs": set()}) == ([], ["Herbs"])


@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_a_spreadsheet_export_is_read_with_any_separator(separator: str, tmp_path: Path) -> None:
    rows = (
        ["Severity", "first", "second", "sentence", "", "by"],
        [" "] * 6,
        ["grave", "A1", "B1", "Non.", "", "x"],
    )
    lines = "\r\n".join(separator.join(row) for row in rows)
    for text in (lines, f"sep={separator}\r\n{lines}"):
        (tmp_path / "table.csv").write_bytes(text.encode("utf-16"))
        checked = interactions.read(tmp_path / "table.csv").among({"one": {"A1"}, "other": {"B1"}})
        assert checked.found == [("one", "other", "grave", "Non.")]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "it is empty"),
        ("first,second,severity,sentence\nwarfrin,aspirin,3,d\n", "line 2: first .*'warfrin'.*severity '3'"),
        ("one,two\n", "header row"),
        ("first,second,severity,sentence\na,b,c\n", "line 2"),
        ("first,second,severity,sentence\na,b,c,d\na,b,,d\n", "line 3"),
        ('first,second,severity,sentence\na,b,c,"d\n', "line 2"),
    ],
)
def test_an_invalid_table_is_rejected_with_the_location_of_the_error(
    text: str, says: str, tmp_path: Path
) -> None:
    with pytest.raises(Refused, match=says) as caught:
        table(tmp_path, text)
    assert caught.value.code == "cli.bad_value"


def test_medicines_are_identified_as_they_are_for_a_prescriber(tmp_path: Path) -> None:
    report = table(tmp_path).among({"Coumadin 5 mg": set(), "naproxen / Zorblax": set()})
    assert [interaction.severity for interaction in report.found] == ["serious"]
    assert report.unknown == ["naproxen / Zorblax"]
