"""A repair corrects what an earlier release recorded, and nothing that has been corrected or erased since."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import replace

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.session import Session
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.matching import deduplication
from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.payloads import repair_label
from consilium.ingest.readers.hl7v2 import conversion, identity, retractions
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.conditions import Condition
from tests.unit.ingest.correction_cases import RIGHT_FACTS, iam, misleading_sequence, potassium
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.repair_fixtures import current_facts, repair, send
from tests.unit.ingest.sources import NORA, Sources, observation

pytestmark = [pytest.mark.integration, pytest.mark.extended]


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


@contextmanager
def as_released():
    """Import as release ac0df590 did: a key alone decides, and a message replaces whole resources and lists."""

    def list_keys(message):
        keys = (identity.list_member(al1, (), message.application) for al1 in message.all("AL1"))
        return {key.topic: replace(key, is_list=True) for key in keys}

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RecordDeduplicator, "_place", lambda *_: None)
        patch.setattr(RecordDeduplicator, "_completed", lambda self, arrival, *versions: arrival)
        patch.setattr(deduplication, "precedes", lambda *_: False)
        patch.setattr(conversion, "gives_no_information", lambda resource: False)
        patch.setattr(retractions, "list_keys", list_keys)
        patch.setattr(identity, "document_number", lambda txa, field: txa.peek(field))
        yield


@pytest.mark.parametrize("route", ["mllp", "file"])
async def test_a_repair_shows_and_then_records_the_corrections(sources, route):
    with as_released():
        await send(sources, route, *misleading_sequence())
    wrong_facts = await current_facts(sources)
    assert wrong_facts == {
        "allergies": ["Strawberries", "Unable to obtain"],
        "results": [4.1],
        "notes": ["Continue digoxin.", "Stop digoxin."],
        "death": None,
    }
    preview = await repair(sources, apply=False)
    assert ("restore", "Penicillin G") in {(change.action, change.name) for change in preview.differences}
    assert await current_facts(sources) == wrong_facts
    earlier_ids = {line.record for line in await sources.lines()}
    await repair(sources)
    for line in await sources.lines():
        header = (await read_own_record(sources.session, line.record)).header
        assert (repair_label(line.record) in header.labels) == (line.record not in earlier_ids)
    assert await current_facts(sources) == RIGHT_FACTS
    assert (await repair(sources)).differences == []
    # Later messages continue the repaired records.
    await send(sources, route, iam(11, "Strawberries", "D"), potassium(12, 4.1))
    assert await current_facts(sources) == RIGHT_FACTS | {"allergies": ["Latex", "Penicillin G"]}


async def test_a_repair_keeps_a_later_correction_and_revives_nothing_that_was_erased(sources):
    with as_released():
        await send(sources, "mllp", iam(1, "Latex"), iam(2, "Kiwi"), potassium(3, 6.9), potassium(4, 4.1))
    ((allergy_line, _),), ((result_line, _),) = [
        await sources.chart(kind) for kind in ("AllergyIntolerance", "Observation")
    ]
    correction = observation(result_line.record.hex(), 5, subject=sources.account().hex())
    await sources.rest(correction, condition=Condition(is_update=True, record=result_line.record))
    await sources.drain()
    wallets, session = ManagedWallets(sources.database), sources.session
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    patient = Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)
    await erasure.request(patient, "objected", record_ids=[allergy_line.record])
    before = await current_facts(sources)
    assert (before["allergies"], before["results"]) == ([], [5])
    plan = await repair(sources)
    assert (plan.differences, plan.protected) == ([], 5)
    assert await current_facts(sources) == before


async def test_a_chart_that_todays_converters_recorded_needs_no_repair(sources):
    await sources.connector(NORA)
    await sources.drain()
    assert ((await repair(sources)).originals, sources.journal.accounts()) == (0, [sources.account()])
    await send(sources, "mllp", *misleading_sequence())
    assert await current_facts(sources) == RIGHT_FACTS
    notices = sorted(item.description.label.split()[0] for item in ReviewQueue(sources.database).page())
    assert notices == ["AllergyIntolerance", "AllergyIntolerance", "Observation"]
    assert (await repair(sources)).differences == []
