"""The test suite of SQL on FHIR v2, from `formats/sql-on-fhir` in the third-party test data."""

import json
from collections import Counter
from decimal import Decimal

import pytest

from consilium.formats import views
from consilium.ledger.errors import Refused


def comparable(value):
    """Make a value hashable. `true` must differ from 1, and 1 must equal 1.0."""
    if isinstance(value, dict):
        return frozenset((key, comparable(one)) for key, one in value.items())
    if isinstance(value, list):
        return tuple(map(comparable, value))
    return isinstance(value, bool), value


def test_every_sql_on_fhir_specification_case_gives_its_expected_rows_or_error(test_data):
    folder = test_data / "formats" / "sql-on-fhir"
    if not folder.is_dir():
        pytest.skip(f"no {folder}: set CONSILIUM_TEST_DATA to the folder that holds formats/sql-on-fhir")
    summary = json.loads((folder / "expected.json").read_text())["files"]
    assert {f"tests/{one.name}" for one in (folder / "tests").iterdir()} == set(summary)
    for name, counts in summary.items():
        suite = json.loads((folder / name).read_text(), parse_float=Decimal)
        for case, expected in zip(suite["tests"], counts["tests"], strict=True):
            if expected.get("error"):
                with pytest.raises(Refused, match=r"views\.(invalid|failed)"):
                    list(views.run(views.view_of(case["view"]), suite["resources"]))
                continue
            view = views.view_of(case["view"])
            rows = [dict(zip(view.names, row, strict=True)) for row in views.run(view, suite["resources"])]
            title = f"{name}: {case['title']}"
            assert len(rows) == expected["rows"], title
            assert Counter(map(comparable, rows)) == Counter(map(comparable, case["expect"])), title
            assert view.names == case.get("expectColumns", view.names), title
