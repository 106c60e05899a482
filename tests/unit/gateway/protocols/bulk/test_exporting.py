"""`Group/[id]/$export`: what may be copied, for how long, and how it goes."""

from __future__ import annotations

import asyncio
import itertools
import json
from dataclasses import replace
from email.utils import parsedate_to_datetime

import pytest
from aiohttp import ClientError

from consilium.gateway.protocols.bulk.export import store, writing
from consilium.gateway.protocols.bulk.export.copies import COPY_MS
from consilium.gateway.protocols.bulk.export.jobs import Exports
from consilium.gateway.protocols.bulk.export.schema import CHUNKS, SCHEMA
from consilium.gateway.protocols.bulk.export.store import RETENTION_MS
from consilium.gateway.protocols.bulk.export.tables import DELETE_BY
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.core import partial_results
from tests.support.clinical_vectors import decision
from tests.unit.gateway.protocols.bulk.exporting_fixtures import (
    ASYNC,
    CONSENT_ENDS_MS,
    EXPORT,
    GRANTED_MS,
    NOW_MS,
    OTHERS,
    Ledger,
    a_result,
    exported,
    exports_of as exports_of,
    fetched,
    finished,
    names,
)
from tests.unit.gateway.protocols.bulk.some_charts import (
    ADA,
    BEN,
    CAI,
    RECORDED_MS,
    FakeCharts,
    Only,
    a_chart,
    an_entry,
)
from tests.unit.gateway.stored import count, stored_bytes

pytestmark = [pytest.mark.integration, pytest.mark.extended]


async def notes(made, manifest: dict) -> list[dict]:
    async with made.client.get(manifest["error"][0]["url"].removeprefix("https://north.example")) as answer:
        return [json.loads(line) for line in (await answer.text()).splitlines()]


async def test_deletions_are_listed_regardless_of_filters_but_need_the_same_token_scopes(exports_of):
    deleted, retracted, kept = (an_entry(a_result(number)) for number in (1, 2, 3))
    charts = FakeCharts(a_chart(deleted, retracted, kept))
    made = await exports_of(charts)
    _, first = await exported(made)
    assert first["deleted"] == []
    made.clock.now_ms += 10
    chart = charts.charts[ADA] = a_chart(a_result(2, status="entered-in-error"), kept)
    chart.older = {("Observation", "o1"): [replace(deleted, deleted=True, version="2"), deleted]}
    for _ in range(2):
        address, second = await exported(made, _since=first["transactionTime"], _type="Patient")
        (bundle,) = await fetched(made, {"output": second["deleted"]}, "deleted.ndjson")
        assert [one["request"] for one in bundle["entry"]] == [
            {"method": "DELETE", "url": f"Observation/{one}"} for one in ("o1", "o2")
        ]
        made.clock.now_ms += 10
    assert (await exported(made, _since=second["transactionTime"]))[1]["deleted"] == []

    whole, wide = (await exported(made))[0], made.askers.one
    for narrower, status in (({"scopes": Only("Group", "Patient")}, 403), ({"patient": BEN}, 404)):
        made.askers.one = replace(wide, **narrower)
        for file in (f"{address}/deleted.ndjson", f"{whole}/Observation.ndjson"):
            async with made.client.get(file) as answer:
                assert answer.status == status


async def test_an_export_produces_encrypted_files_and_delete_removes_them(exports_of):
    charts = FakeCharts(a_chart(a_result(1), patient=ADA), a_chart(patient=BEN))
    made = await exports_of(charts)
    address, manifest = await exported(made)
    assert charts.asked == [ADA, BEN, CAI]
    assert names(manifest) == {"Observation.ndjson": 1, "Patient.ndjson": 2, "Provenance.ndjson": 3}
    assert manifest["requiresAccessToken"] is True
    assert [one["id"] for one in await fetched(made, manifest, "Patient.ndjson")] == [ADA.hex(), BEN.hex()]
    stored = stored_bytes(made.database)
    assert not [one for one in (b"Sodium", b"Observation", ADA, ADA.hex().encode()) if one in stored]
    async with made.client.delete(address) as answer:
        assert answer.status == 202
    async with made.client.get(address) as answer:
        assert answer.status == 404
    await made.exports.sweep()
    assert count(made.database, CHUNKS) == 0


async def test_an_export_warns_if_records_are_missing(exports_of):
    chart = a_chart(patient=BEN)
    made = await exports_of(FakeCharts(a_chart(patient=ADA), chart))
    for chart.is_incomplete, expected in ((False, ["silence"]), (True, ["silence", "incomplete"])):
        _, manifest = await exported(made)
        assert [one["id"] for one in await notes(made, manifest)] == expected


async def test_a_large_file_can_be_downloaded_whole_or_by_range(exports_of, caplog):
    many = [a_result(number, note=[{"text": "x" * 10_000}]) for number in range(400)]
    made = await exports_of(FakeCharts(a_chart(*many)))
    address, manifest = await exported(made)
    for _ in range(2):  # over one connection
        assert len(await fetched(made, manifest, "Observation.ndjson")) == len(many)
    file = f"{address}/Observation.ndjson"
    whole = await (await made.client.get(file)).read()
    ranges = {
        "0-9": (206, whole[:10]),
        "200000-900000": (206, whole[200_000:900_001]),
        "-7": (206, whole[-7:]),
        f"{len(whole)}-": (416, b""),
        "x": (416, b""),
    }
    for wanted, expected in ranges.items():
        async with made.client.get(file, headers={"Range": f"bytes={wanted}"}) as answer:
            assert (answer.status, await answer.read()) == expected
    assert (await made.client.head(file)).content_length == len(whole)
    assert not caplog.records


def remove_at_read(monkeypatch, number: int) -> None:
    """Remove the export just before the given read of one of its files, counted from 1."""
    read, numbers = Exports.read, itertools.count(1)

    async def overtaken(self, export, name, offset):
        if next(numbers) == number:
            await self.remove(export)
        return await read(self, export, name, offset)

    monkeypatch.setattr(Exports, "read", overtaken)


@pytest.mark.parametrize(("read", "status"), [(1, 404), (2, 200)])
async def test_a_small_file_deleted_during_download_is_complete_or_not_found(
    exports_of, monkeypatch, read, status
):
    made = await exports_of(FakeCharts(a_chart(a_result(1))))
    address, _ = await exported(made)
    remove_at_read(monkeypatch, read)
    async with made.client.get(f"{address}/Observation.ndjson") as answer:
        assert answer.status == status
        assert (b"Sodium" in await answer.read()) == (status == 200)


async def test_a_large_file_deleted_during_download_does_not_look_complete(exports_of, monkeypatch):
    many = [a_result(number, note=[{"text": "x" * 10_000}]) for number in range(400)]
    made = await exports_of(FakeCharts(a_chart(*many)))
    address, _ = await exported(made)
    remove_at_read(monkeypatch, 2)
    with pytest.raises(ClientError):
        await (await made.client.get(f"{address}/Observation.ndjson")).read()


async def test_external_records_are_exported_under_consent_with_a_deletion_deadline(exports_of):
    made = await exports_of(FakeCharts(a_chart(a_result(1), OTHERS)))
    _, manifest = await exported(made)
    assert names(manifest) == {
        "Observation.ndjson": 1,
        "Observation.others.ndjson": 1,
        "Patient.ndjson": 1,
        "Provenance.ndjson": 2,
        "Provenance.others.ndjson": 1,
    }
    (others,) = await fetched(made, manifest, "Observation.others.ndjson")
    (until,) = others["meta"]["extension"]
    assert until == {"url": DELETE_BY, "valueInstant": "2025-06-15T15:06:45.000Z"}
    assert manifest["output"][1]["extension"] == {"deleteBy": until["valueInstant"]}
    assert CONSENT_ENDS_MS < NOW_MS + COPY_MS


@pytest.mark.parametrize(
    "more", [{"basis": "policy"}, {"basis": "break-glass"}, {"purpose": "BTG"}, {"purpose": "HMARKT"}]
)
async def test_external_records_with_read_only_access_are_not_exported(exports_of, more):
    made = await exports_of(FakeCharts(a_chart(a_result(1), OTHERS), a_chart(OTHERS, patient=BEN)), **more)
    _, manifest = await exported(made)
    assert "Observation.others.ndjson" not in names(manifest)
    assert await notes(made, manifest) == [partial_results.outcome()]


async def test_a_patient_who_denies_access_looks_like_an_absent_patient(exports_of):
    made = await exports_of(FakeCharts(a_chart(patient=ADA)))
    _, denied = await exported(made)
    _, again = await exported(made, patient=ADA.hex())
    assert names(denied) == names(again) == {"Patient.ndjson": 1, "Provenance.ndjson": 1}


async def test_an_export_marks_a_stopped_order_and_sends_it_again_after_the_stop(exports_of):
    order = {"resourceType": "MedicationRequest", "id": "1", "status": "active", "authoredOn": "2023-01-01"}
    order["medicationCodeableConcept"] = {"text": "Ramipril"}
    charts = FakeCharts(a_chart(order))
    made = await exports_of(charts)
    _, first = await exported(made)
    stop = replace(an_entry(decision("stop", "Ramipril", "2025-06-15")), recorded_ms=made.clock.now_ms + 5)
    made.clock.now_ms += 10
    charts.charts[ADA] = a_chart(order, stop)
    for since in (first["transactionTime"], "2025-01-01T00:00:00Z"):
        _, manifest = await exported(made, _since=since, _type="MedicationRequest")
        (resource,) = await fetched(made, manifest, "MedicationRequest.ndjson")
        assert [tag["code"] for tag in resource["meta"]["tag"]] == ["overruled"]


async def test_type_since_and_token_scopes_filter_the_export(exports_of):
    charts = FakeCharts(a_chart(a_result(1)))
    made = await exports_of(charts, scopes=Only("Group", "Observation", "Patient"))
    assert names((await exported(made, _type="Observation"))[1]) == {"Observation.ndjson": 1}
    assert names((await exported(made, _since="2023-01-01"))[1]) == {
        "Observation.ndjson": 1,
        "Patient.ndjson": 1,
    }
    assert names((await exported(made, _since="2024-01-01T00:00:00Z"))[1]) == {}
    assert RECORDED_MS < NOW_MS


async def test_records_count_as_new_from_the_time_their_consent_was_granted(exports_of):
    made = await exports_of(FakeCharts(a_chart(a_result(1), OTHERS)))
    assert RECORDED_MS < GRANTED_MS
    _, manifest = await exported(made, _since="2025-06-15T15:00:00Z")
    assert names(manifest) == {"Observation.others.ndjson": 1, "Provenance.others.ndjson": 1}
    assert names((await exported(made, _since="2025-06-15T15:06:00Z"))[1]) == {}


async def test_duckdb_can_read_the_parquet_files(exports_of, tmp_path):
    duckdb = pytest.importorskip("duckdb")
    pytest.importorskip("pyarrow")
    bounded = a_result(1, valueQuantity={"comparator": "<", "value": 0.01, "unit": "mmol/L"})
    made = await exports_of(FakeCharts(a_chart(bounded, OTHERS)))
    address, manifest = await exported(made, _outputFormat="parquet")
    assert names(manifest)["Observation.parquet"] == 1
    for name in names(manifest):
        async with made.client.get(f"{address}/{name}") as answer:
            (tmp_path / name).write_bytes(await answer.read())
    columns = "id, code, comparator, value, unit, delete_by is null, starts::date::text"
    status = "json_extract_string(resource, '$.status')"
    files = f"read_parquet('{tmp_path}/Observation*.parquet')"
    rows = duckdb.sql(f"select {columns}, {status} from {files} order by id").fetchall()
    assert rows == [
        ("o1", "2951-2", "<", 0.01, "mmol/L", True, "2024-05-01", "final"),
        ("o2", "2951-2", None, 140.5, "mmol/L", False, "2024-05-01", "final"),
    ]


async def test_export_files_expire_after_an_hour(exports_of):
    made = await exports_of(FakeCharts(a_chart()))
    address, _ = await exported(made)
    made.clock.now_ms += RETENTION_MS
    async with made.client.get(address) as answer:
        assert answer.status == 404
    await made.exports.sweep()
    assert count(made.database, CHUNKS) == 0


async def test_the_manifest_expires_when_its_external_records_are_deleted(exports_of):
    until_ms = NOW_MS + 60_000
    made = await exports_of(FakeCharts(OpenChart(ADA, list(a_chart(a_result(1), OTHERS)), until_ms)))
    address, _ = await exported(made)
    async with made.client.get(address) as response:
        assert parsedate_to_datetime(response.headers["Expires"]).timestamp() == until_ms // 1_000


async def test_external_records_are_removed_when_an_access_decision_may_have_ended(exports_of):
    made = await exports_of(FakeCharts(a_chart(a_result(1), OTHERS)))
    address, manifest = await exported(made)
    gone = f"{address}/Observation.others.ndjson"
    made.exports.close_of(BEN)
    async with made.client.get(gone) as answer:
        assert answer.status == 200
    made.exports.close_of(ADA)
    async with made.client.get(gone) as answer:
        assert answer.status == 404
    async with made.client.get(address) as answer:
        manifest = await answer.json()
    assert names(manifest) == {"Observation.ndjson": 1, "Patient.ndjson": 1, "Provenance.ndjson": 2}
    assert "Export again" in str(await notes(made, manifest))
    await made.exports.close()


async def test_a_revocation_during_an_export_removes_the_external_records(exports_of, monkeypatch):
    charts = FakeCharts(a_chart(OTHERS, patient=ADA), a_chart(a_result(1), patient=CAI))
    monkeypatch.setattr("consilium.gateway.protocols.bulk.wards.list_charts.OPENED_AT_ONCE", 1)
    made = await exports_of(charts)
    asked = charts.open_many

    async def open_many(asker, patients):
        if patients == [BEN]:
            made.exports.close_of(ADA)
        return await asked(asker, patients)

    charts.open_many = open_many
    _, manifest = await exported(made)
    assert names(manifest) == {"Observation.ndjson": 1, "Patient.ndjson": 2, "Provenance.ndjson": 3}
    assert len(await notes(made, manifest)) == 2


async def test_an_erasure_deletes_every_exported_copy(exports_of):
    made = await exports_of(FakeCharts(a_chart(a_result(1))))
    address, _ = await exported(made)
    made.exports.close_of(ADA, erased=True)
    async with made.client.get(address) as answer:
        assert answer.status == 404
    await made.exports.sweep()
    assert count(made.database, CHUNKS) == 0


async def test_a_requester_cannot_read_another_requesters_export(exports_of):
    made = await exports_of(FakeCharts(a_chart()))
    address, _ = await exported(made)
    session = Ledger()
    session.identity = b"E" * 16
    made.askers.one = type(made.askers.one)(session)
    for path in (address, f"{address}/Patient.ndjson"):
        async with made.client.get(path) as answer:
            assert answer.status == 404


async def test_a_failed_export_reports_its_error(exports_of, monkeypatch):
    monkeypatch.setattr(writing, "EXPORT_BYTES_MAX", 10)
    made = await exports_of(FakeCharts(a_chart()))
    async with made.client.get(EXPORT, headers=ASYNC) as answer:
        address = answer.headers["Content-Location"].removeprefix("https://north.example")
    await asyncio.gather(*made.exports._runs.values())
    async with made.client.get(address) as answer:
        assert answer.status == 500
        assert (await answer.json())["issue"][0]["details"]["coding"][0]["code"] == "gateway.too_costly"
    await made.exports.sweep()
    assert count(made.database, CHUNKS) == 0


@pytest.mark.parametrize(
    ("asked", "headers", "status"),
    [
        ({}, {}, 400),
        ({"_outputFormat": "text/csv"}, ASYNC, 406),
        ({"_typeFilter": "Observation?colour=1"}, ASYNC, 400),
        ({"_since": "lately"}, ASYNC, 400),
        ({"patient": "me"}, ASYNC, 403),
    ],
)
async def test_an_unsupported_kick_off_request_is_rejected(exports_of, asked, headers, status):
    made = await exports_of(FakeCharts())
    async with made.client.get(EXPORT, params=asked, headers=headers) as answer:
        assert answer.status == status


async def test_an_export_beyond_the_job_limit_gets_status_429(exports_of, monkeypatch):
    monkeypatch.setattr(store, "EXPORTS_MAX", 1)
    made = await exports_of(FakeCharts())
    await exported(made)
    async with made.client.get(EXPORT, headers=ASYNC) as answer:
        assert answer.status == 429


async def test_another_gateway_restarts_an_abandoned_export_for_a_token_with_equal_access(
    exports_of, monkeypatch
):
    monkeypatch.setattr("consilium.gateway.protocols.bulk.wards.list_charts.OPENED_AT_ONCE", 1)
    charts = FakeCharts(a_chart(a_result(1), patient=ADA), a_chart(a_result(3), patient=CAI))
    open_many, halfway = charts.open_many, asyncio.Event()

    async def stall(asker, patients):
        if patients == [BEN] and not halfway.is_set():
            halfway.set()
            await asyncio.Event().wait()
        return await open_many(asker, patients)

    charts.open_many = stall
    made = await exports_of(charts)
    async with made.client.get(EXPORT, headers=ASYNC) as answer:
        address = answer.headers["Content-Location"].removeprefix("https://north.example")
    await halfway.wait()
    await made.exports.close()

    made = await exports_of(charts, scopes=Only("Group", "Patient"))
    assert (await made.client.get(address)).status == 202
    assert not made.exports._runs
    made = await exports_of(charts)
    manifest = await finished(made, address)
    await made.exports.sweep()
    assert [one["id"] for one in await fetched(made, manifest, "Observation.ndjson")] == ["o1", "o3"]
    assert count(made.database, CHUNKS) == 6


async def test_a_revocation_seen_by_one_gateway_applies_to_all_gateways(exports_of):
    charts = FakeCharts(a_chart(a_result(1), OTHERS))
    made = await exports_of(charts)
    address, _ = await exported(made)
    other = Exports(made.database, charts, made.clock)
    await other.sweep()
    assert other.has_others
    other.close_of(ADA)
    await other.sweep()
    assert (await made.client.get(f"{address}/Observation.others.ndjson")).status == 404
    assert count(made.database, CHUNKS) == 3


@pytest.mark.parametrize("output", ["ndjson", "parquet"])
async def test_erasing_a_patient_from_the_database_deletes_the_export_and_its_files(exports_of, output):
    if output == "parquet":
        pytest.importorskip("pyarrow")
    made = await exports_of(FakeCharts(a_chart(a_result(1))))
    address, _ = await exported(made, _outputFormat=output)
    made.database.erase(ADA, [SCHEMA])
    assert count(made.database, CHUNKS) == 0
    assert (await made.client.get(address)).status == 404
