"""Tables and JSON are the same however they were saved, and written cells are no formulas."""

from __future__ import annotations

import pytest

from consilium.formats import csv_reader
from consilium.ledger.errors import Refused


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize(
    "text",
    [
        "Patient,size\nab,Größe 2\n",
        "Patient;size;;\r\nab;Größe 2;;\r\n;;;\r\n",
        "Patient\tsize\rab\tGröße 2\r",
        'sep=;\r\n"Patient";"size"\r\n"ab";"Größe 2"\r\n',
        "Ward 7, March, all beds\n\n;Patient;size\n;ab;Größe 2",
        '\nPatient, size\nab, "Größe 2"\n',
    ],
)
def test_a_table_is_the_same_however_it_was_saved(text: str, encoding: str) -> None:
    names, rows = csv_reader.table_of(text.encode(encoding), ["patient"])
    assert (names, [cells for _, cells in rows]) == (["Patient", "size"], [["ab", "Größe 2"]])


@pytest.mark.parametrize(
    ("raw", "told"),
    [
        (b"", "no rows"),
        (b"PK\x03\x04\x14\0\x06\0", "save it as CSV"),
        (b"a,Age,age\n1,2,3\n", "the same name"),
        (b"a,b\n1,2\n\n1\n", "row 4 has other columns"),
        (b"a,b\n1,2,3\n", "row 2 has other columns"),
        (b'a,b\n1,"2\n3,4\n', "quotation mark"),
    ],
)
def test_what_is_no_table_says_why(raw: bytes, told: str) -> None:
    with pytest.raises(ValueError, match=told):
        csv_reader.table_of(raw)


def test_json_is_text_with_each_member_once() -> None:
    assert csv_reader.json_of('{"a": "Größe"}'.encode("cp1252"), "it") == {"a": "Größe"}
    for wrong in (b"{", b"[" * 100_000, rb'"\ud800"'):
        with pytest.raises(ValueError, match="no JSON"):
            csv_reader.json_of(wrong, "it")
    with pytest.raises(Refused, match="twice"):
        csv_reader.json_of(b'{"a": 1, "a": 2}', "it")


def test_no_cell_is_a_formula_and_numbers_stay_numbers() -> None:
    for formula in ("=1+1", " =A1", "@SUM(A1)", "-1+cmd|' /C calc'!A0", "+A1", "\t=1"):
        assert csv_reader.inert(formula) == f"'{formula}"
    for plain in ("-2.5", "+3", "-1,5", "-1e-3", "-", "", "a=b"):
        assert csv_reader.inert(plain) == plain
