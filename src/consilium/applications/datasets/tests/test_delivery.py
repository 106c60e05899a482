"""Data as hospitals' spreadsheets save them."""

from __future__ import annotations

import pytest

from consilium.applications.datasets.model import delivery
from consilium.applications.datasets.model.delivery import Row
from consilium.ledger.errors import Refused

ANN = bytes.fromhex("9f" * 16)
FIELDS = ("diagnosis", "Age")
ROWS = [Row(ANN, {"diagnosis": "Größe 2", "Age": "52"})]
TABLE = f"Patient;Diagnosis;age\r\n{ANN.hex().upper()};Größe 2;52\r\n;;\r\n"


def read(raw: bytes) -> list[Row]:
    return delivery.match_offered_columns(delivery.read_table(raw, bytes.fromhex), FIELDS)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_a_table_parses_the_same_in_every_encoding_and_separator(encoding: str, separator: str) -> None:
    rows = read(TABLE.replace(";", separator).encode(encoding))
    assert rows == ROWS
    delivery.require_fields(rows, FIELDS)


def test_trailing_empty_columns_are_ignored() -> None:
    assert read(TABLE.replace("\r\n", ";;\r\n").encode()) == ROWS


def test_a_workbook_is_rejected_with_advice_to_save_it_as_csv() -> None:
    with pytest.raises(Refused, match="save it as CSV"):
        read(b"PK\x03\x04\x14\0\x06\0")


def test_formulas_in_a_delivery_are_escaped() -> None:
    fields = ("note", "=change")
    table = delivery.build_table([Row(ANN, {"note": "=1+1", "=change": "-2.5"})], fields)
    assert table.startswith(b"person,note,'=change\n")
    assert table.endswith(b",'=1+1,-2.5\n")
    delivery.require_delivered(table, fields, 1)
