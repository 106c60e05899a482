"""Secure aggregation through the SDK, on the in-memory network."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from consilium.applications.questions import client
from consilium.applications.questions.client.secure import site
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.database.schema import SECURE_ROWS
from consilium.applications.questions.model.secure import masking
from consilium.applications.questions.model.secure.analysis import SUM_BYTES
from consilium.applications.questions.privacy import export
from consilium.applications.questions.tests.consortium import LINEAR, Consortium, generated, raw, simulate
from consilium.client import letter_digest, private_data
from consilium.client.operations.network import governance
from consilium.client.wallet import Wallet
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import code_of, network
from tests.support.chain_observer import mentioning

pytestmark = [pytest.mark.integration, pytest.mark.extended]

PEOPLE = [generated(6, seed) for seed in range(3)]


@asynccontextmanager
async def consortium(folder):
    async with network() as care:
        care.share_writes()
        yield care, await Consortium.of([care.north, care.south, care.west], folder, PEOPLE)


async def take_turns(there, identifier, sites):
    for at in sites:
        await client.contribute(there.sessions[at], identifier, there.stores[at])
        await there.settle()


async def test_secure_aggregation_matches_a_pooled_analysis_and_respects_consent(tmp_path):
    async with consortium(tmp_path) as (care, there):
        before = care.node.height
        fitted = await there.run(LINEAR)
        assert [one.estimate for one in fitted.findings.coefficients] == pytest.approx(
            [one.estimate for one in simulate(LINEAR, PEOPLE).coefficients]
        )
        assert [one.count for one in (await there.run(None)).findings.counts] == [9, 9, 0]
        patient = there.rows[0][0].patient
        assert not mentioning(care, patient, before)
        assert fitted.id in [one.reference for one in care.disclosures.by_patient[patient]]
        exported = await asyncio.to_thread(
            there.stores[0]._store.transact, lambda one: list(export(one, patient))
        )
        assert [one["values"]["age"] for kind, one in exported if kind == "aggregated"] == [
            PEOPLE[0][0]["age"]
        ] * 3
        assert await there.stores[0].aggregations(lambda one: (one.unfinished(), one.rounds(fitted.id))) == (
            [],
            [],
        )

        await there.withdraw([patient])
        refused = await there.run(LINEAR)
        assert (refused.about.stopped.reason, refused.findings) == ("too_similar", None)
        assert {one.rounds for one in refused.about.participants} == {1}

        await there.withdraw(
            [there.rows[0][1].patient, *(one.patient for its in there.rows[1:] for one in its[:2])]
        )
        again, expected = (await there.run(LINEAR)).findings, simulate(LINEAR, [one[2:] for one in PEOPLE])
        assert again.persons == 12
        assert again.deviance == pytest.approx(expected.deviance)


async def test_a_silent_site_is_named_and_no_partial_sum_can_be_read(tmp_path):
    async with consortium(tmp_path) as (care, there):
        absent = await there.request(LINEAR, joining=2, within_ms=200_000)
        silent = await there.request(LINEAR, within_ms=200_000)
        await take_turns(there, silent, [0, 1, 2, 0, 1, 0])
        stalled = await client.aggregation(care.north, silent)
        assert [one.rounds for one in stalled.about.participants] == [3, 3, 2]

        places = [silent + one.identity + b"\x02" for one in there.sessions[:2]]
        assert (
            await code_of(private_data.fetch(care.patient, (), version_2.VECTOR, places[0]))
            == "letters.not_yours"
        )
        secret, _ = await there.stores[0].aggregations(lambda tables: tables.participation(silent))
        messages = [await private_data.fetch(care.north, (), version_2.VECTOR, one) for one in places]
        vectors = [masking.decrypt(one, secret, 0, 3) for one in messages]
        for vector in (*vectors, masking.add(vectors, SUM_BYTES)):
            assert min(map(abs, masking.decode(vector, SUM_BYTES))) > 2**180

        await care.pass_time(240_000)
        for identifier in (absent, silent):
            report = await client.aggregation(care.north, identifier)
            assert (report.status, report.findings, report.awaited) == ("expired", None, [care.west.identity])
            assert care.west.identity.hex() in report.explanation()


async def test_three_sites_continue_without_one_that_never_contributed(tmp_path):
    async with network() as care:
        care.share_writes()
        east = Wallet.create("east", "institution")
        await governance.propose(care.north, governance.admission(care.north.chain_id, east, ["author"]))
        await care.tick()
        sessions = [care.north, care.south, care.west, care.session(east)]
        there = await Consortium.of(sessions, tmp_path, [*PEOPLE, generated(1, 3)])
        everybody, stalled = there.tables, await there.request(LINEAR)
        await take_turns(there, stalled, [0, 1, 2])

        async def is_refused(tables):
            return (
                await code_of(client.aggregate(care.north, tables, raw(LINEAR))) == "questions.exposes_site"
            )

        assert await is_refused(everybody[:3])  # East could still contribute.
        await client.decline(care.north, stalled)
        assert await is_refused(everybody[1:])  # East may know the total of the others.
        there.sessions, there.stores, there.tables = sessions[:3], there.stores[:3], everybody[:3]
        assert (await there.run(LINEAR)).findings.persons == 18
        assert await is_refused(everybody)


async def test_an_aggregation_resumes_after_a_failure_and_identifies_an_invalid_contribution(
    tmp_path, monkeypatch
):
    async def unreachable(*_):
        raise Refused("rpc.unreachable")

    async with consortium(tmp_path) as (care, there):
        resumed = await there.request(LINEAR)
        with monkeypatch.context() as patch:
            patch.setattr(private_data, "leave", unreachable)
            assert await code_of(take_turns(there, resumed, [0])) == "rpc.unreachable"
        second_process = client.contribute(care.north, resumed, there.stores[0], 200)
        reports = await asyncio.gather(there.finish(resumed), second_process)
        assert [one.status for one in reports] == ["completed", "completed"]

        for message in (b"not a vector", None):
            broken = await there.request(LINEAR)
            digest = letter_digest(message or b"never delivered")
            await care.west.act(
                "questions.contribute", version_2.Contribute(broken, 0, digest, None), certified=True
            )
            if message:
                await private_data.leave(
                    care.west, (), version_2.VECTOR, broken + care.west.identity + b"\0", message
                )
            else:
                monkeypatch.setattr(site, "DELIVERY_MS", -1)
            await take_turns(there, broken, [0, 1])
            report = await client.aggregation(care.north, broken)
            assert (report.about.stopped.reason, report.responsible) == (
                "bad_contribution",
                care.west.identity,
            )


async def test_invalid_aggregation_requests_are_rejected(tmp_path):
    async with consortium(tmp_path) as (care, there):
        north, store = care.north, there.stores[0]
        assert (
            await code_of(client.aggregate(north, there.tables[:2], raw(LINEAR))) == "questions.exposes_site"
        )
        assert await code_of(client.aggregate(north, there.tables, b"[]")) == "questions.bad_model"
        until_ms = await north.tip_ms() + DAY_MS
        noisy = client.open(north, "noisy", there.study, until_ms, there.rows[0], store, budget=1)
        assert await code_of(noisy) == "questions.both_ways"

        declined = await there.request(LINEAR, joining=0)
        assert await code_of(client.join(north, declined, there.stores[1])) == "questions.not_on_shelf"
        await client.decline(care.south, declined)
        assert (await client.aggregation(north, declined)).responsible == care.south.identity

        erased = await there.request(LINEAR)
        await take_turns(there, erased, [0, 1, 2])

        def erase(transaction):
            patient = transaction.database.patient_ref(there.rows[0][0].patient)
            transaction.execute(SECURE_ROWS.delete().where(SECURE_ROWS.c.patient == patient))

        await asyncio.to_thread(store._store.transact, erase, write=True)
        assert (await there.finish(erased)).about.stopped.reason == "data_changed"

        await client.close(north, there.tables[0])
        assert {one.id for one in await client.secure_tables(north)} == set(there.tables[1:])
        assert await client.tables(north) == []


async def test_secure_aggregation_requires_contract_version_2():
    async with network(by_first_release=True) as care:
        assert await code_of(client.aggregate(care.north, [bytes(16)] * 3)) == "questions.not_active"
