"""The accounting as its readers get it: whole or refused, provable offline, and the same in every form."""

from __future__ import annotations

import base64
import csv
import io
import json
import os
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import pytest

from consilium.client.operations.charts import access, accounting_export, disclosures
from consilium.client.operations.charts.disclosures import Accounting, Entry
from consilium.client.rpc import BEFORE_ALL, AccountingRow, Cursor
from consilium.contracts.access import accounting
from consilium.contracts.access.accounting import (
    Consulted,
    Decided,
    Released,
)
from consilium.contracts.people.representation import Appoint
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork
from tests.unit.client.operations.charts.disclosures_fixtures import (
    GLASS,
    HOME,
    OPENER,
    SECOND,
    care as care,
    class_map,
    consult,
    exported,
    history,
    nothing,
    opened_without_a_quorum,
)

# --- asking ---------------------------------------------------------------------------------------------------------


async def test_the_patient_sees_every_access_log_entry_in_order(care: MemoryNetwork) -> None:
    asked = await history(care)
    found = await disclosures.consult(care.patient, care.petra.identity, class_map=await class_map(care))
    kinds = [type(line.content) for line in found.lines]
    assert kinds == [Decided, Decided, Released, Consulted]
    denied, allowed, released, consulted = (line.content for line in found.lines)
    assert isinstance(denied, Decided)
    assert isinstance(allowed, Decided)
    assert isinstance(released, Released)
    assert isinstance(consulted, Consulted)
    assert (denied.allow, denied.automated, allowed.allow, allowed.automated) == (False, False, True, True)
    assert (released.request, released.custodian, released.records) == (
        asked.transaction,
        care.north.identity,
        2,
    )
    assert (consulted.reader, consulted.basis) == (care.petra.identity, "patient")
    assert found.head.lines == 4
    assert set(found.categories.values()) == {"general"}
    assert [entry.height for entry in found.entries] == sorted(entry.height or 0 for entry in found.entries)
    again = await consult(care)
    assert again.entries[:4] == found.entries
    assert again.head.lines == 5


async def test_the_accounting_is_paginated_and_ignores_other_events(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    await history(care)
    monkeypatch.setattr(disclosures, "LINES_PER_CALL", 1)
    assert (await consult(care)).head.lines == 4


async def test_an_unauthorised_request_for_the_accounting_is_denied_and_logged(care: MemoryNetwork) -> None:
    await history(care)
    for who in (care.north, care.south, care.west):
        with pytest.raises(Refused, match=r"accounting\.denied"):
            await consult(care, who)
    lines = (await consult(care)).lines
    asked = [line.content for line in lines if isinstance(line.content, Consulted)]
    assert [(one.reader, one.allow) for one in asked] == [
        (care.north.identity, False),
        (care.south.identity, False),
        (care.west.identity, False),
        (care.petra.identity, True),
    ]


async def test_a_representative_sees_general_entries_and_only_digests_of_the_rest(
    care: MemoryNetwork,
) -> None:
    await history(care)
    opened = await care.patient.state(records.PATIENTS, care.petra.identity)
    assert opened is not None
    await access.request(care.south, "TREAT", compartments=opened.compartments)
    year_ms = care.node.clock.wall_ms + 365 * 86_400_000
    appoint = Appoint(care.petra.identity, care.west.identity, "delegate", year_ms, 0, None)
    await care.patient.submit([operation("representation.appoint", appoint)])
    found = await consult(care, care.west)
    hidden = [entry for entry in found.entries if entry.line is None]
    assert len(hidden) == len(opened.compartments) - 1
    places = {one for line in found.lines for one in accounting.compartments_of(line)}
    assert len(places) == 1
    assert found.head.lines == 3 + len(opened.compartments) + 1
    # Offline, the digests stand in for what is hidden.
    assert disclosures.verify(found.to_json(), care.harness.genesis).entries == tuple(
        Entry(one.number, one.digest, one.line) for one in found.entries
    )
    rows = list(csv.DictReader(io.StringIO(accounting_export.to_csv(found).decode())))
    assert [row["kind"] for row in rows if not row["time"]] == ["withheld"] * len(hidden)


# --- the node is not believed ---------------------------------------------------------------------------------------

Rows = list[AccountingRow]


def dropped(rows: Rows) -> Rows:
    return rows[:1] + rows[2:]


def renumbered(rows: Rows) -> Rows:
    return [AccountingRow(n, row.height, row.digest, row.line) for n, row in enumerate(dropped(rows), 1)]


def swapped(rows: Rows) -> Rows:
    return [rows[1], rows[0], *rows[2:]]


def hidden(rows: Rows) -> Rows:
    return [AccountingRow(rows[0].number, 1, bytes(32), None), *rows[1:]]


def forged(rows: Rows) -> Rows:
    assert rows[0].line is not None
    line = bytearray(rows[0].line)
    line[-1] ^= 1
    return [AccountingRow(rows[0].number, 1, rows[0].digest, bytes(line)), *rows[1:]]


def cut(rows: Rows) -> Rows:
    return rows[:2]


@pytest.mark.parametrize("lie", [dropped, renumbered, swapped, hidden, forged, cut])
async def test_a_node_that_omits_or_alters_an_entry_is_detected(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch, lie: Callable[[Rows], Rows]
) -> None:
    await history(care)
    honest = care.rpc.accounting

    async def lying(*given: Any) -> tuple[Rows, Cursor, bool]:
        rows, after, _ = await honest(*given)
        return lie(rows), after, False

    monkeypatch.setattr(care.rpc, "accounting", lying)
    with pytest.raises(Refused) as refused:
        await consult(care)
    assert refused.value.code in ("accounting.broken", "codec.malformed", "codec.not_canonical")


async def test_a_receipt_for_another_patient_is_rejected(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    await history(care)
    honest = care.rpc.state_receipt

    async def other(key: bytes) -> bytes:
        return await honest(accounting.HEADS.key(care.south.identity))

    monkeypatch.setattr(care.rpc, "state_receipt", other)
    with pytest.raises(Refused, match=r"accounting\.broken"):
        await consult(care)


async def test_only_the_requesting_key_can_fetch_the_accounting_and_only_briefly(care: MemoryNetwork) -> None:
    await history(care)
    seen: list[tuple[Any, ...]] = []
    honest = care.rpc.accounting

    async def watched(*given: Any) -> tuple[Rows, Cursor, bool]:
        seen.append(given)
        return await honest(*given)

    care.rpc.accounting = watched  # type: ignore[method-assign,assignment]
    await consult(care)
    transaction, index, signature, after, limit = seen[0]
    await honest(transaction, index, signature, after, limit)
    for change, code in (
        ((transaction, index, bytes(64), after, limit), "accounting.bad_signature"),
        ((transaction, 1, signature, after, limit), "accounting.unknown"),
        ((bytes(32), 0, signature, after, limit), "accounting.unknown"),
    ):
        with pytest.raises(Refused) as refused:
            await honest(*change)
        assert refused.value.code == code
    with pytest.raises(Refused, match=r"accounting\.denied"):
        await consult(care, care.south)
    await care.pass_time(16 * 60_000)
    with pytest.raises(Refused, match=r"access\.window_closed"):
        await honest(transaction, index, signature, after, limit)


# --- offline --------------------------------------------------------------------------------------------------------


async def test_the_proof_verifies_with_the_genesis_document_alone(care: MemoryNetwork) -> None:
    found, raw = await exported(care)
    proved = disclosures.verify(raw, care.harness.genesis)
    assert (proved.patient, proved.head, proved.lines) == (found.patient, found.head, found.lines)
    assert (proved.time_ms, proved.categories) == (found.time_ms, found.categories)
    assert accounting_export.to_csv(proved) == accounting_export.to_csv(found)
    assert proved.to_json() == raw


def _without(entries: list[Any], index: int) -> list[Any]:
    return entries[:index] + entries[index + 1 :]


async def test_a_tampered_proof_is_rejected(care: MemoryNetwork) -> None:
    _, raw = await exported(care)
    proof = json.loads(raw)
    entries = proof["entries"]
    changes: list[dict[str, Any]] = [{"entries": _without(entries, index)} for index in range(len(entries))]
    changes += [
        {"entries": [entries[1], entries[0], *entries[2:]]},
        {"entries": [*entries, entries[-1]]},
        {"entries": [{"number": 1, "digest": "00" * 32, "line": None}, *entries[1:]]},
        {"entries": [{"number": 1, "digest": None, "line": None}, *entries[1:]]},
        {"entries": [{**entries[0], "line": "!"}, *entries[1:]]},
        {"patient": care.south.identity.hex()},
        {"patient": "zz" * 16},
        {"receipt": base64.b64encode(b"no receipt").decode()},
        {"version": 0},
        {"format": "another"},
    ]
    for change in changes:
        with pytest.raises(Refused):
            disclosures.verify(json.dumps({**proof, **change}).encode(), care.harness.genesis)
    for text in (b"", b"{}", b"[]", b"\xff"):
        with pytest.raises(Refused, match=r"codec\.malformed"):
            disclosures.verify(text, care.harness.genesis)


async def test_fields_added_by_a_newer_release_are_not_reported_as_tampering(care: MemoryNetwork) -> None:
    """A member more is passed over; another version says so itself."""
    found, raw = await exported(care)
    proof = json.loads(raw)
    more = {**proof, "language": "de", "entries": [{**one, "note": ""} for one in proof["entries"]]}
    assert disclosures.verify(json.dumps(more).encode(), care.harness.genesis).head == found.head
    with pytest.raises(Refused) as refused:
        disclosures.verify(json.dumps({**more, "version": 2, "entries": {}}).encode(), care.harness.genesis)
    assert refused.value.code == "codec.newer_version"


def test_an_entry_from_a_newer_protocol_version_is_verified_but_not_shown() -> None:
    (known,) = opened_without_a_quorum().entries
    value = msgspec.msgpack.decode(codec.encode(known.line))
    value[-1][0] = 99  # a kind of line that is yet to come
    raw = codec.encode(value)
    entry = disclosures._entry(1, accounting.digest_of_bytes(raw), raw, None)
    assert (entry.line, entry.unread) == (None, raw)
    head = accounting.AccountingHead(1, accounting.link(accounting.EMPTY_HEAD, entry.digest))
    disclosures.check_chain([entry], head, bytes(16))
    found = Accounting(bytes(32), bytes(16), (entry,), head, 0, b"")
    assert [row["kind"] for row in rows_of(accounting_export.to_csv(found))] == ["unknown"]
    proof = json.loads(found.to_json())
    assert base64.b64decode(proof["entries"][0]["line"]) == raw
    with pytest.raises(Refused, match=r"accounting\.broken"):
        disclosures._entry(1, known.digest, raw, None)


async def test_an_oversized_proof_is_rejected(care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch) -> None:
    _, raw = await exported(care)
    monkeypatch.setattr(disclosures, "PROOF_BYTES_MAX", len(raw) - 1)
    with pytest.raises(Refused, match=r"codec\.oversized"):
        disclosures.verify(raw, care.harness.genesis)


# --- CSV and FHIR ---------------------------------------------------------------------------------------------------


def rows_of(raw: bytes) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(raw.decode(), newline="")))


async def test_a_csv_row_includes_the_decision_and_its_releases(care: MemoryNetwork) -> None:
    found, _ = await exported(care)
    raw = accounting_export.to_csv(found, {care.south.identity: "=South, the hospital"})
    assert raw.splitlines()[0].decode() == ",".join(accounting_export.COLUMNS)
    denied, allowed, released, consulted = rows_of(raw)
    assert (denied["verdict"], denied["basis"], denied["released_by"]) == ("deny", "no-basis", "")
    assert allowed["person"] == "'=South, the hospital"
    assert (allowed["verdict"], allowed["automated"], allowed["category"], allowed["records"]) == (
        "allow",
        "automated",
        "general",
        "2",
    )
    assert (allowed["released_by"], allowed["released_records"]) == (care.north.identity.hex(), "2")
    assert allowed["released_at"] == released["released_at"] != ""
    assert (released["request"], released["verdict_index"]) == (allowed["transaction"], "0")
    assert (consulted["kind"], consulted["basis"]) == ("consulted", "patient")
    assert [row["number"] for row in rows_of(raw)] == ["1", "2", "3", "4"]
    assert [row["digest"] for row in rows_of(raw)] == [entry.digest.hex() for entry in found.entries]
    assert allowed["receipt"] == f"receipts/{allowed['transaction']}.receipt"


def test_times_include_milliseconds_and_zone() -> None:
    assert accounting_export.instant(1_700_000_000_007) == "2023-11-14T22:13:20.007Z"


def test_offline_emergency_access_appears_as_a_disclosure() -> None:
    found = opened_without_a_quorum()
    (row,) = rows_of(accounting_export.to_csv(found, {SECOND: "Sam"}))
    assert (row["kind"], row["person"], row["second"], row["institution"]) == (
        "opened",
        OPENER.hex(),
        "Sam",
        HOME.hex(),
    )
    assert (row["basis"], row["ground"], row["category"]) == (
        "danger-to-life",
        GLASS.hex(),
        "emergency summary",
    )
    assert (row["released_by"], row["released_at"]) == (HOME.hex(), "2023-11-14T22:13:20.007Z")


def test_an_empty_accounting_verifies_and_exports_only_a_header_row() -> None:
    empty = nothing()
    disclosures.check_chain((), empty.head, empty.patient)
    assert len(accounting_export.to_csv(empty).splitlines()) == 1


def _twin(digests: Sequence[bytes]) -> bytes:
    head = bytes(32)
    for digest in digests:
        head = accounting.link(head, digest)
    return head


def test_digests_alone_prove_the_number_and_order_of_entries() -> None:
    digests = [os.urandom(32) for _ in range(5)]
    entries = [Entry(number, digest, None) for number, digest in enumerate(digests, 1)]
    head = accounting.AccountingHead(5, _twin(digests))
    disclosures.check_chain(entries, head, bytes(16))
    for wrong in (entries[:4], entries[1:], [*entries[:3], entries[4], entries[3]]):
        with pytest.raises(Refused, match=r"accounting\.broken"):
            disclosures.check_chain(wrong, head, bytes(16))
    with pytest.raises(Refused, match=r"accounting\.broken"):
        disclosures.check_chain(entries, msgspec.structs.replace(head, lines=6), bytes(16))


def test_the_initial_cursor_has_the_text_form_minus_one_minus_one() -> None:
    assert str(BEFORE_ALL) == "-1.-1"
