"""An export of another version says the same, or is told apart from one that was changed."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Callable
from typing import Any

import pytest

from consilium.client.documents.accounting_files import compare_csv, compare_json
from consilium.client.operations.charts.accounting_export import to_csv
from consilium.client.operations.charts.disclosures import Accounting, Entry
from consilium.contracts.access import accounting
from consilium.contracts.access.accounting import Consulted, Line, Opened
from consilium.gateway.protocols.consent.audit_events import to_fhir
from consilium.ledger.errors import Refused

HOME, OTHER = bytes([1]) * 16, bytes([2]) * 16
CONTENTS = (
    Opened(HOME, OTHER, HOME, OTHER, "danger-to-life", 1_700_000_000_007),
    Consulted(reader=HOME, institution=None, allow=True, basis="patient", credential=None),
    Consulted(reader=OTHER, institution=None, allow=False, basis="not-allowed", credential=None),
)


def exported() -> Accounting:
    lines = [Line(bytes(16), n, bytes(32), 0, 5, content) for n, content in enumerate(CONTENTS, 1)]
    entries = tuple(Entry(line.number, accounting.line_digest(line), line) for line in lines)
    return Accounting(bytes(32), bytes(16), entries, accounting.AccountingHead(3, bytes(32)), 0, b"")


Rows = list[dict[str, str]]


def rewritten(change: Callable[[Rows], object]) -> bytes:
    rows = list(csv.DictReader(io.StringIO(to_csv(exported()).decode(), newline="")))
    change(rows)
    text = io.StringIO(newline="")
    writer = csv.DictWriter(text, list(rows[0]), lineterminator="\r\n")
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue().encode()


def each(change: Callable[[dict[str, Any]], object]) -> Callable[[list[dict[str, Any]]], object]:
    return lambda rows: [change(row) for row in rows]


def code_of(act: Callable[[], object]) -> str:
    with pytest.raises(Refused) as refused:
        act()
    return refused.value.code


@pytest.mark.parametrize(
    ("change", "apart"),
    [
        (lambda rows: None, []),
        (each(lambda row: row.update(language="de")), ["language"]),
        (each(lambda row: row.pop("second")), ["second"]),
        (each(lambda row: row.update(kind=row.pop("kind"))), []),
    ],
)
def test_a_csv_with_an_extra_or_missing_column_still_matches(
    change: Callable[[Rows], object], apart: list[str]
) -> None:
    assert compare_csv(to_csv(exported()), rewritten(change)) == apart


@pytest.mark.parametrize(
    "change",
    [
        lambda rows: rows.pop(),
        lambda rows: rows.append(rows[-1]),
        lambda rows: rows[2].update(verdict="allow"),
        lambda rows: rows.reverse(),
        each(lambda row: row.pop("digest")),
    ],
)
def test_a_tampered_csv_is_rejected(change: Callable[[Rows], object]) -> None:
    assert code_of(lambda: compare_csv(to_csv(exported()), rewritten(change))) == "accounting.broken"


def events(change: Callable[[list[dict[str, Any]]], object]) -> bytes:
    bundle = json.loads(to_fhir(exported()))
    change([one["resource"] for one in bundle["entry"]])
    return json.dumps(bundle).encode()


def test_audit_events_with_an_extra_or_missing_field_still_match() -> None:
    def change(event: dict[str, Any]) -> None:
        event["language"] = "de"
        event["entity"][0]["detail"].append({"type": "ward", "valueString": "3"})
        del event["source"]

    apart = compare_json(to_fhir(exported()), events(each(change)))
    assert apart == [
        "entry.resource.entity.0.detail.ward",
        "entry.resource.language",
        "entry.resource.source",
    ]
    assert compare_json(to_fhir(exported()), events(lambda found: None)) == []


@pytest.mark.parametrize(
    "change",
    [
        lambda found: found[2].update(outcome="0"),
        lambda found: found[2].pop("outcome"),  # the other event of its kind has one
        lambda found: found[0]["agent"][1]["who"]["identifier"].update(value="00" * 16),
        lambda found: found[0].update(agent="nobody"),
    ],
)
def test_tampered_audit_events_are_rejected(change: Callable[[list[dict[str, Any]]], object]) -> None:
    assert code_of(lambda: compare_json(to_fhir(exported()), events(change))) == "accounting.broken"


@pytest.mark.parametrize("raw", [b"", b"{", b"[]", b"{}", b'{"entry": 5}', b'{"entry": [1, 2, 3]}', b"\xff"])
def test_a_file_that_is_not_an_export_is_rejected(raw: bytes) -> None:
    assert code_of(lambda: compare_json(to_fhir(exported()), raw)) == "accounting.broken"
    assert code_of(lambda: compare_csv(to_csv(exported()), raw)) == "accounting.broken"


def test_an_entry_from_a_newer_release_is_compared_only_by_number_and_digest() -> None:
    """A newer program wrote all of it; this one knows its number and digest."""
    found = exported()
    first = found.entries[0]
    unread = {first.digest.hex()}
    lacking = Accounting(
        found.chain_id,
        found.patient,
        (Entry(1, first.digest, None, unread=b"?"), *found.entries[1:]),
        found.head,
        0,
        b"",
    )
    assert compare_csv(to_csv(lacking), to_csv(found), unread) == []
    assert compare_json(to_fhir(lacking), to_fhir(found), unread) == []
    assert code_of(lambda: compare_csv(to_csv(lacking), to_csv(found))) == "accounting.broken"


def test_a_cell_that_an_earlier_release_escaped_still_matches():
    expected = b"number,digest,name\r\n1,ab,+4930\r\n"
    assert compare_csv(expected, expected.replace(b"+", b"'+")) == []
    with pytest.raises(Refused, match="row 1: name"):
        compare_csv(expected, expected.replace(b"+", b"'-"))
