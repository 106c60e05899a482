"""A retry finds a write's record id, but the wallet and the database no longer yield it after an erasure."""

import asyncio

import pytest

from consilium.database import chart_entries
from consilium.gateway.protocols.writes import changes, record_ids
from consilium.gateway.protocols.writes.record_ids import RequestIds, SecretCache
from consilium.ingest.queue import tables
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.writes.desk import entry, person, pulse
from tests.unit.gateway.protocols.writes.own_ids_fixtures import desk as desk

pytestmark = pytest.mark.integration

URN = "urn:uuid:7f9c1c0e-0000-4000-8000-000000000001"


async def admit(desk, method="POST"):
    """Send a new patient with two results, and return the results' locations."""
    patient = entry(method, "Patient" if method == "POST" else "Patient/p1", person("p1", "81221"), URN)
    results = [entry("POST", "Observation", pulse(URN, beats)) for beats in (61, 62)]
    response = await desk.bundle("transaction", patient, *results)
    return [outcome["response"]["location"] for outcome in response["entry"][1:]]


async def create(desk):
    return (await desk.send("POST", "Observation", desk.pulse(), 201))[0]["Location"]


async def put(desk, status=201):
    await desk.put(desk.pulse(id="o1"), status)


def queued_count(desk):
    with desk.writes.store.database.read() as transaction:
        return len(transaction.execute(tables.PARTS.select()).all())


def use_released_ids(patch):
    patch.setattr(
        RequestIds, "_derive", lambda ids, secret, purpose, *parts: ids._lookup(purpose, ids._digest, *parts)
    )


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("write", [create, put, admit])
async def test_after_an_erasure_the_exact_request_yields_only_a_released_id(
    desk, monkeypatch, write, is_released
):
    planners, plan, database = [], changes.WritePlanner.plan, desk.writes.store.database
    with monkeypatch.context() as patch:
        patch.setattr(changes.WritePlanner, "plan", lambda planner: planners.append(planner) or plan(planner))
        if is_released:
            use_released_ids(patch)
        await write(desk)
    step, digest = planners[-1]._steps[-1], planners[-1]._record_ids._digest
    parts = ("writes.change", b"", 1) if write is put else ("writes.record", step.request.index or 0, 0)

    async def is_confirmed():
        thief = RequestIds(SecretCache(database), desk.road, desk.care.north, digest)
        await thief.is_retry(step, b"")
        return step.record in await thief._candidates(step, *parts)

    assert await is_confirmed()
    database.erase(step.patient, [tables.SCHEMA])
    assert await is_confirmed() == is_released


@pytest.mark.parametrize("write", [create, admit])
async def test_a_create_from_before_the_upgrade_is_not_repeated(desk, monkeypatch, write):
    with monkeypatch.context() as patch:
        use_released_ids(patch)
        patch.setattr(changes, "_retry_seed", lambda steps: None)
        locations = await write(desk)
    await desk.record()
    assert (await write(desk), queued_count(desk)) == (locations, 0)


async def test_an_interrupted_update_from_before_the_upgrade_is_not_repeated(desk, monkeypatch):
    async def fail(_):
        raise Refused("database.unreachable")

    with monkeypatch.context() as patch:
        use_released_ids(patch)
        patch.setattr(desk.writes, "save", fail)
        await put(desk, 503)
    await put(desk)
    assert queued_count(desk) == 1


@pytest.mark.parametrize("method", ["POST", "PUT"])
async def test_concurrent_and_later_retries_find_a_new_patients_records(desk, method):
    first_locations, second_locations = await asyncio.gather(admit(desk, method), admit(desk, method))
    await desk.record()
    assert first_locations == second_locations == await admit(desk, method)


async def test_an_idle_gateway_forgets_an_erased_patients_secret(desk, monkeypatch):
    monkeypatch.setattr(record_ids, "SECRETS_CACHED_S", 0)
    database, patient = desk.writes.store.database, desk.care.petra.identity
    cache = SecretCache(database)
    assert await cache.get(desk.care.north, patient)
    await database.run(database.erase, patient, [])
    assert not cache._secrets


async def test_an_invented_patient_gets_no_key(desk):
    database = desk.writes.store.database
    assert await SecretCache(database).get(desk.care.north, bytes(16)) is None
    assert database.keys.of_patient(database.patient_ref(bytes(16))) is None


def test_the_id_of_a_filed_entry_depends_on_the_patients_key(database):
    database.prepare(chart_entries.SCHEMA)
    name = chart_entries.Name(application="example", patient=bytes(16), resource_type="Immunization", id="1")

    def file_entry():
        with database.write() as transaction:
            transaction.execute(chart_entries.RESOURCES.delete())
            return chart_entries.add(transaction, name, b"{}")

    record_id = file_entry()
    assert file_entry() == record_id
    database.keys.destroy(database.patient_ref(name.patient))
    assert file_entry() != record_id
