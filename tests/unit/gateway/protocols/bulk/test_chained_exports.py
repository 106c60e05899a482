"""Exports whose `_since` is the previous `transactionTime` lose nothing and repeat nothing."""

import asyncio
import random
from dataclasses import replace

import pytest

from consilium.gateway.protocols.bulk.export import deletions as tracking
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.smart import scopes
from tests.unit.gateway.protocols.bulk import exporting_fixtures
from tests.unit.gateway.protocols.bulk.exporting_fixtures import (
    ASYNC,
    EXPORT,
    NOW_MS,
    OTHERS,
    a_result,
    exported,
    exports_of,  # noqa: F401 (`exports_of` is a fixture)
    fetched,
    finished,
    names,
)
from tests.unit.gateway.protocols.bulk.some_charts import ADA, BEN, FakeCharts, a_chart, an_entry

pytestmark = pytest.mark.integration

FINAL = {"_typeFilter": "Observation?status=final"}


async def changes(made, manifest):
    """Return an export's results as ids and values, and the ids of its deleted results."""
    results = await fetched(made, manifest, "Observation.ndjson") if manifest["output"] else []
    bundles = (
        await fetched(made, {"output": manifest["deleted"]}, "deleted.ndjson") if manifest["deleted"] else []
    )
    deleted = [
        one["request"]["url"].removeprefix("Observation/") for each in bundles for one in each["entry"]
    ]
    return {one["id"]: one["valueQuantity"]["value"] for one in results}, deleted


async def since(made, previous=None):
    chained = {"_since": previous["transactionTime"]} if previous else {}
    return (await exported(made, _type="Observation", **chained))[1]


@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
@pytest.mark.parametrize("seed", range(2))
async def test_chained_exports_reproduce_the_chart_despite_clock_skew(exports_of, seed):  # noqa: F811
    rng, charts = random.Random(seed), FakeCharts()
    made = await exports_of(charts)
    current, deletions, copy, manifest = {}, {}, {}, None
    for step in range(12):
        for number in rng.sample(range(6), 2):
            # A record's time on the ledger may lie before the previous export, or after the next one.
            entry = an_entry(a_result(number, valueQuantity={"value": step}))
            entry = replace(entry, recorded_ms=made.clock.now_ms + rng.choice([-5_000, 0, 5_000]))
            if entry.id in current and rng.random() < 0.5:
                del current[entry.id]
                deletions["Observation", entry.id] = [replace(entry, deleted=True)]
            else:
                current[entry.id] = entry
                deletions.pop(("Observation", entry.id), None)
        charts.charts[ADA] = replace(a_chart(*current.values()), older=dict(deletions))
        made.clock.now_ms += rng.choice([-10, 0, 10])
        if rng.random() < 0.5:
            await since(made, manifest)  # The client loses this export and starts it again.
        manifest = await since(made, manifest)
        results, deleted = await changes(made, manifest)
        assert not results.items() & copy.items()
        assert set(deleted) <= set(copy)
        copy = {name: value for name, value in (copy | results).items() if name not in deleted}
        assert copy == {name: one.resource["valueQuantity"]["value"] for name, one in current.items()}


async def test_an_old_record_that_an_export_could_not_read_is_in_the_next_one(exports_of):  # noqa: F811
    whole = a_chart(a_result(1), a_result(2))
    charts = FakeCharts(whole)
    made = await exports_of(charts)
    await exported(made, _type="Patient")
    charts.charts[ADA] = replace(a_chart(a_result(1)), is_incomplete=True)
    first = await since(made)
    charts.charts = {ADA: whole, BEN: a_chart(a_result(3), patient=BEN)}
    second = await since(made, first)
    assert [list((await changes(made, one))[0]) for one in (first, second)] == [["o1"], ["o2", "o3"]]
    assert await changes(made, await since(made, second)) == ({}, [])


async def test_a_change_seen_only_by_a_slower_concurrent_export_is_in_the_next_export(exports_of):  # noqa: F811
    charts = FakeCharts(a_chart(a_result(1)))
    open_many, stalled, resume = charts.open_many, asyncio.Event(), asyncio.Event()

    async def stall_once(asker, patients):
        if not stalled.is_set():
            stalled.set()
            await resume.wait()
        return await open_many(asker, patients)

    charts.open_many = stall_once
    made = await exports_of(charts)
    addresses = []
    for _ in range(2):
        async with made.client.get(EXPORT, params=FINAL, headers=ASYNC) as response:
            addresses.append(response.headers["Content-Location"].removeprefix("https://north.example"))
        await stalled.wait()
    await asyncio.wait(list(made.exports._runs.values()), return_when=asyncio.FIRST_COMPLETED)
    charts.charts[ADA] = a_chart(a_result(1, status="entered-in-error"), a_result(2))
    resume.set()
    _, later = [await finished(made, one) for one in addresses]
    _, following = await exported(made, _since=later["transactionTime"], **FINAL)
    assert await changes(made, following) == ({"o2": 140.5}, ["o1"])


async def test_changes_from_a_lost_export_are_resent_when_the_patient_rejoins_the_list(exports_of):  # noqa: F811
    def list_only(patient):
        members = [{"entity": {"reference": f"Patient/{patient.hex()}"}}]
        PatientListStore(made.database).save("Group", "ward-3", {"resourceType": "Group", "member": members})

    charts = FakeCharts(a_chart(a_result(1)))
    made = await exports_of(charts)
    first = await since(made)
    older = {("Observation", "o1"): [replace(an_entry(a_result(1)), deleted=True)]}
    charts.charts[ADA] = replace(a_chart(a_result(2)), older=older)
    await since(made, first)  # The client loses this export.
    list_only(BEN)
    second = await since(made, first)
    list_only(ADA)
    third = await since(made, second)
    assert await changes(made, third) == ({"o2": 140.5}, ["o1"])
    assert await changes(made, await since(made, third)) == ({}, [])


async def test_a_correction_that_leaves_a_granular_scope_is_listed_as_deleted(exports_of, monkeypatch):  # noqa: F811
    async def all_readable(self, requester, wanted):
        return set(wanted)

    result = an_entry(a_result(1))
    charts = FakeCharts(a_chart(result))
    made = await exports_of(charts, scopes=scopes.read("user/Group.rs user/Observation.rs?code=2951-2"))
    made.askers.one.session.rpc = None
    monkeypatch.setattr(tracking, "records_of", lambda rpc, patient: asyncio.sleep(0))
    monkeypatch.setattr(tracking, "successors", lambda lines, records: {result.record: b"2" * 16})
    monkeypatch.setattr(tracking.LedgerAccessPredictor, "readable", all_readable)
    first = await since(made)
    for is_incomplete, deleted in ((True, []), (False, ["o1"])):
        charts.charts[ADA] = replace(a_chart(), is_incomplete=is_incomplete)
        assert await changes(made, await since(made, first)) == ({}, deleted)


async def test_a_since_that_is_not_a_transaction_time_selects_by_recording_time(exports_of):  # noqa: F811
    entries = [replace(an_entry(a_result(one)), recorded_ms=NOW_MS - 1_000 + one) for one in (0, 1)]
    made = await exports_of(FakeCharts(a_chart(*entries)))
    assert list(
        (await changes(made, await since(made, {"transactionTime": "2025-06-15T15:06:39.000Z"})))[0]
    ) == ["o1"]


async def test_records_are_exported_again_after_a_new_consent_is_granted(exports_of, monkeypatch):  # noqa: F811
    made = await exports_of(FakeCharts(a_chart(OTHERS)))
    unchanged = await since(made, await since(made))
    monkeypatch.setattr(exporting_fixtures, "GRANTED_MS", NOW_MS - 1)
    assert (names(unchanged), names(await since(made, unchanged))) == ({}, {"Observation.others.ndjson": 1})
