"""The queue of accepted X12 claims during an outage, after an erasure, and in a store of the previous version."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from consilium.applications.claims.database import schema
from consilium.applications.claims.formats import x12
from consilium.applications.claims.privacy import export
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.routes.edi.interchanges import answer_file
from consilium.applications.claims.routes.service import ClaimsService
from consilium.applications.claims.tests import town as towns
from consilium.applications.claims.tests.intake_fixtures import ADA, VISIT, everyone
from consilium.applications.claims.tests.x12_messages import claims
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import network

OTHER_PAYER = ("SBR*P*18*******CI", "AMT*D*90", "OI***Y***Y", ADA.named(), "NM1*PR*2*FIRST*****PI*55")


@pytest.fixture
async def town(tmp_path):
    async with network() as care, towns.town(tmp_path, care) as there:
        await there.cover({**ADA.coverage(), "period": {}}, plan=await there.publish())
        yield there


def database_of(town):
    return town.books[towns.CLINIC]._database


async def started(town):
    """Return the clinic's service, as a gateway that has just started has it."""
    service = ClaimsService(town.sessions[towns.CLINIC], database_of(town))
    await service.synchronise()
    return service


async def send(service, *billed):
    return (await answer_file(Exchange(service, everyone, set()), x12.read(claims(*billed)))).decode()


async def queued_during_an_outage(town, monkeypatch):
    service = await started(town)

    async def unavailable(*arguments, **options):
        raise Refused("rpc.busy")

    monkeypatch.setattr(service.office.session, "submit", unavailable)
    assert "STC*A1:20" in (await send(service, VISIT)).partition("NM1*QC")[2]
    assert await service.office.book.queue_counts() == (1, 0)
    return service


async def test_a_claim_that_was_accepted_during_an_outage_is_submitted_once_after_a_restart(
    town, monkeypatch
):
    await queued_during_an_outage(town, monkeypatch)
    restarted = await started(town)
    assert [await restarted.submit_queued() for _ in range(2)] == [1, 0]
    assert "STC*A2:20" in (await send(restarted, VISIT)).partition("NM1*QC")[2]
    assert [one.text.bill.total for one in (await town.news(towns.PLAN)).came] == [150_00]


async def test_a_queued_claim_is_exported_and_erased_with_its_patient(town, monkeypatch):
    service = await queued_during_an_outage(town, monkeypatch)
    with database_of(town).read() as transaction:
        assert "queued claims" in dict(export(transaction, towns.PAT))
    database_of(town).erase(towns.PAT, [schema.SCHEMA])
    assert await service.office.book.queue_counts() == (0, 0)


async def test_a_secondary_claim_includes_the_response_of_a_primary_payer_in_the_network(town):
    second = ADA._replace(member="S-200")
    await town.cover({**second.coverage(), "period": {}}, towns.OTHER, await town.publish(towns.OTHER))
    service = await started(town)
    await send(service, VISIT)
    await town.decide()
    await service.synchronise()
    assert "STC*A6:286" in await send(service, VISIT._replace(person=second))
    await send(service, VISIT._replace(person=second, other_payer=OTHER_PAYER))
    (answered,) = await town.decide(towns.OTHER)
    assert (len(answered.text.earlier), answered.reply.reply.outcome) == (1, "granted")


async def test_the_migration_indexes_the_cards_that_were_already_registered(town):
    book, database = town.books[towns.CLINIC], database_of(town)
    with database.write() as transaction:
        transaction.execute(schema.COVERAGE_NAMES.delete())
        for table in (schema.QUEUE, schema.INTERCHANGES):
            table.drop(transaction.connection)
    assert await book.query(lambda tables: tables.covers_of_member("m100")) == []
    with database.write() as transaction:
        schema.SCHEMA.migrations[0](None, transaction)
    assert len(await book.query(lambda tables: tables.covers_of_member("m100"))) == 1
    assert await book.queue_counts() == (0, 0)


SHARED = Path(os.environ.get("CONSILIUM_TEST_DATA", "../shared/data")) / "formats" / "x12"


def people_in(body):
    """Yield the subscribers and dependents of a request, each with the subscriber's member id."""
    for path in x12.walk(body.levels):
        if path[-1].level in ("22", "23"):
            subscriber, person = (
                getattr(one, "party", None) or one.parties[0] for one in (x12.level_in(path, "22"), path[-1])
            )
            yield subscriber.id, f"{person.given} {person.name}".strip()


@pytest.mark.skipif(not SHARED.is_dir(), reason="the public X12 files are not in CONSILIUM_TEST_DATA")
async def test_every_sample_x12_request_gets_a_valid_response_with_or_without_a_registered_card(town):
    service, answered = await started(town), 0
    exchange = Exchange(service, everyone, set())
    files = [x12.read(path.read_bytes()) for path in sorted(SHARED.glob("*/*.x12"))]
    requests = [
        (file, one.body)
        for file in files
        for one in file[0].accepted()
        if one.kind in ("837P", "837I", "837D", "270", "276")
        or getattr(one.body, "direction", "") == "request"
    ]
    for has_cards in (False, True):
        for member, name in {one for _, body in requests for one in people_in(body)} if has_cards else ():
            identifier = [{"system": "https://northstar.example/policy", "value": f"{member} {name}"}]
            patient = {"identifier": identifier, "subscriberId": member, "beneficiary": {"display": name}}
            await town.cover({**ADA.coverage(), "contained": None, "period": {}, **patient})
        for file, _ in requests:
            response = x12.read(await answer_file(exchange, file))
            assert [problem for one in response for problem in one.problems()] == []
            assert next(response[-1].accepted()).kind in ("271", "277", "277CA", "278")
            answered += 1
    assert answered > 40
