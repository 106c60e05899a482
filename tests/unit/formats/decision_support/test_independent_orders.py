"""Check model-labelled orders that were written without a look at the built-in rules, with no table loaded."""

import csv
import re
from pathlib import Path

import pytest

from consilium.formats.clinical.substance_names import SYNONYMS
from tests.unit.formats.decision_support.examples import check, result, taken

ORDERS = list(
    csv.DictReader(Path(__file__).with_name("independent_orders.csv").read_text("utf-8").splitlines())
)


def interruptions(row):
    name, _, quantity = row["chart"].partition("=")
    amount, _, unit = quantity.partition(" ")
    record = result(float(amount), unit, name) if quantity else taken(name)
    return [card for card in check([record], [row["order"]]) if card.indicator != "info"]


@pytest.mark.parametrize("row", ORDERS, ids=lambda row: f"{row['order']} with {row['chart']}")
def test_only_a_dangerous_order_interrupts_the_doctor(row):
    cards = interruptions(row)
    if row["expected"] == "alert":
        assert any(card.kind != "not-checked" for card in cards)
    else:
        assert [card.summary for card in cards] == []


def test_the_checks_know_every_name_that_the_medication_list_knows():
    names = re.split("; |[=,]", SYNONYMS)
    assert [
        name for name in names if any(card.coverage == "unchecked-drug" for card in check([], [name]))
    ] == []
