"""The same export again, a corrected result in it, an older one, and what a transaction asks for."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.operations.network.history import records_of
from consilium.client.wallet import Wallet
from consilium.ingest.intake import BundleFile, FileImportResult, Intake
from consilium.ingest.matching.fingerprints import canonical_content, parse
from consilium.ingest.readers.input_files import read_chart
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.support.tables import for_each
from tests.unit.ingest.intake_fixtures import _intake

PATIENT = {"resourceType": "Patient", "id": "p" * 20, "gender": "female", "birthDate": "1970-01-02"}


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        yield made


def potassium(value: Any, identifier: str = "k" * 20, **meta: str) -> dict[str, Any]:
    return {
        "resourceType": "Observation",
        "id": identifier,
        **({"meta": meta} if meta else {}),
        "identifier": [{"system": "urn:lab", "value": identifier}],
        "status": "final",
        "code": {"text": "potassium"},
        "subject": {"reference": f"Patient/{PATIENT['id']}"},
        "valueQuantity": {"value": value, "unit": "mmol/l"},
    }


class Desk:
    """One hospital's import, a file at a time."""

    def __init__(self, care: MemoryNetwork, folder: Path) -> None:
        self.care, self.folder, self.ada = care, folder, Wallet.create("Ada", "patient")
        self.intake: Intake = _intake(care, folder, self.ada)
        self.count = 0
        self.base = ""

    async def take(self, *records: dict[str, Any], again: bool = False, **requests: Any) -> FileImportResult:
        self.count += 1
        path = self.folder / f"{self.count}.json"
        kind = "transaction" if requests else "searchset"
        entries: list[dict[str, Any]] = [{"resource": one} for one in (PATIENT, *records)]
        if self.base:
            for entry in entries:
                one = entry["resource"]
                entry["fullUrl"] = f"{self.base}/{one['resourceType']}/{one['id']}"
        if requests:
            for entry in entries:
                entry["request"] = {"method": "POST", "url": entry["resource"]["resourceType"]}
            entries[-1]["request"].update(requests)
        path.write_text(
            json.dumps({"resourceType": "Bundle", "type": kind, "entry": entries}, indent=self.count)
        )
        raw = path.read_bytes()
        file = BundleFile(path, read_chart(raw), hashlib.sha256(raw).digest())
        taken = await self.intake.take(file, again=again)
        await self.care.tick()
        return taken

    async def standing(self) -> int:
        """How many records a reader gets."""
        rpc: Any = self.care.rpc
        lines = await records_of(rpc, self.ada.identity)
        return sum(line.visible and line.later is None for line in lines)


@pytest.fixture
def desk(care: MemoryNetwork, tmp_path: Path) -> Desk:
    return Desk(care, tmp_path)


async def test_a_repeated_export_adds_only_new_records(desk: Desk) -> None:
    first = await desk.take(potassium(4.0), potassium(5, "n" * 20))
    assert (len(first.imported.records), first.known, first.corrected) == (3, 0, 0)
    again = await desk.take(potassium(5, "n" * 20), potassium(4.0, lastUpdated="2026-01-01T00:00:00Z"))
    assert (again.imported.records, again.known, again.corrected, again.notes) == ((), 3, 0, ())
    more = await desk.take(potassium(4.0), potassium(6, "m" * 20))
    assert (len(more.imported.records), more.known) == (1, 2)
    assert await desk.standing() == 4
    assert len((await desk.take(potassium(4.0), again=True)).imported.records) == 2


async def test_a_corrected_result_replaces_the_old_one(desk: Desk) -> None:
    await desk.take(potassium(7.4, lastUpdated="2026-01-01T00:00:00Z"))
    taken = await desk.take(potassium(4.7, lastUpdated="2026-01-02T00:00:00Z"))
    assert (len(taken.imported.records), taken.known, taken.corrected) == (1, 1, 1)
    assert await desk.standing() == 2
    older = await desk.take(potassium(7.4, lastUpdated="2026-01-01T00:00:00Z"))
    assert (older.imported.records, older.corrected) == ((), 0)
    assert "a newer version was already imported" in older.notes[0]
    # Back to the first value, said later: that is a correction again.
    back = await desk.take(potassium(7.4, lastUpdated="2026-01-03T00:00:00Z"))
    assert back.corrected == 1
    assert await desk.standing() == 2


async def test_a_search_export_and_a_bulk_export_of_one_chart_are_duplicates(desk: Desk) -> None:
    assert len((await desk.take(potassium(4, "1"))).imported.records) == 2
    desk.base = "https://ehr.example/r4"
    twice = await desk.take(potassium(4, "1"))
    assert (len(twice.imported.records), twice.known) == (0, 2)


def test_the_precision_of_a_decimal_is_part_of_the_content() -> None:
    raw = json.dumps(potassium(4.5))
    exact, other = (canonical_content(parse(one.encode())) for one in (raw, raw.replace("4.5", "4.50")))
    assert exact != other


async def test_records_with_the_same_short_id_are_both_kept_with_a_warning(desk: Desk) -> None:
    await desk.take(potassium(4, "7"))
    taken = await desk.take(potassium(5, "7"))
    assert (len(taken.imported.records), taken.corrected) == (1, 0)
    assert "may come from different systems" in taken.notes[0]
    assert (await desk.take(potassium(4, "7"))).known == 2


async def test_an_erased_record_is_not_imported_again(desk: Desk) -> None:
    first = await desk.take(potassium(4))
    session = desk.care.session(desk.ada)
    await erasure.request(
        session, "erasure-ordered", patient=desk.ada.identity, record_ids=[first.imported.records[1]]
    )
    await desk.care.tick()
    taken = await desk.take(potassium(5))
    assert (taken.imported.records, taken.corrected) == ((), 0)
    assert "erased after an earlier import" in taken.notes[0]


async def test_the_next_import_completes_an_interrupted_correction(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    await desk.take(potassium(7))
    with monkeypatch.context() as patched:
        patched.setattr(
            "consilium.ingest.driver.corrections.can_correct",
            lambda session: asyncio.sleep(0, False),
        )
        waiting = await desk.take(potassium(4))
        assert waiting.corrected == 0
        assert "protocol version 4" in waiting.notes[0]
    assert await desk.standing() == 3
    assert (await desk.take(potassium(4))).corrected == 1
    assert await desk.standing() == 2


async def test_conditions_of_a_transaction_are_obeyed(desk: Desk) -> None:
    lab = f"urn:lab|{'k' * 20}"
    first = await desk.take(potassium(4, versionId="1"), ifNoneExist=f"identifier={lab}")
    assert len(first.imported.records) == 2
    assert (await desk.take(potassium(5), ifNoneExist=f"identifier={lab}")).known == 2
    url = f"Observation/{'k' * 20}"
    with pytest.raises(Refused, match=r"bundle\.condition_failed"):
        await desk.take(potassium(5, versionId="3"), method="PUT", url=url, ifMatch='W/"2"')
    updated = await desk.take(potassium(5, versionId="2"), method="PUT", url=url, ifMatch='W/"1"')
    assert updated.corrected == 1
    by_identifier = {"method": "PUT", "url": f"Observation?identifier={lab}"}
    assert (await desk.take(potassium(6, "another"), **by_identifier)).corrected == 1
    assert await desk.standing() == 2


@for_each(
    "asked",
    [
        {"ifNoneExist": "code=718-7"},
        {"ifNoneExist": "identifier=a&identifier=b"},
        {"ifMatch": 'W/"1"'},
        {"method": "PUT", "url": "Observation?code=718-7"},
        {"ifNoneMatch": "*"},
    ],
)
async def test_an_unsupported_transaction_condition_is_refused(desk: Desk, asked: dict[str, str]) -> None:
    with pytest.raises(Refused, match=r"bundle\.malformed|request|search"):
        await desk.take(potassium(4), **asked)


async def test_a_repeated_conditional_update_without_an_identifier_is_a_duplicate(desk: Desk) -> None:
    unnamed = {name: part for name, part in potassium(4).items() if name not in ("id", "identifier")}
    request = {"method": "PUT", "url": "Observation?identifier=urn:lab|1"}
    await desk.take(unnamed, **request)
    assert (await desk.take(unnamed, **request)).known == 2
    assert await desk.standing() == 2
