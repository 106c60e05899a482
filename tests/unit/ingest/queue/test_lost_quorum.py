"""The queue drains unaided after an outage in which the node admitted transactions and committed none."""

import pytest

from consilium.client.operations.records import records
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.queue.api import Change
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from tests.unit.ingest.queue.outages import Outage
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import NORA, Sources, allergies, observation

pytestmark = [pytest.mark.integration, pytest.mark.extended]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("operation", ["identity.enrol", "records.open_compartments", "records.anchor"])
async def test_a_patient_admitted_during_an_outage_has_her_chart(opened, monkeypatch, operation, restarts):
    outage = Outage(monkeypatch, operation)
    async with opened() as hospital:
        sources = Sources(hospital)
        await sources.mllp(allergies(1, "HIS", "7980"))
        await outage.wait_for_attempts(3)
        if not restarts:
            outage.end()
            await sources.drain()
    outage.end()
    async with opened() as hospital:
        await Sources(hospital).drain()
        assert not ReviewQueue(hospital.database).page()
        assert await Sources(hospital).codes("AllergyIntolerance") == ["7980"]


@pytest.mark.parametrize(
    ("step", "code"), [("_enrol", "identity.key_taken"), ("open_compartments", "records.already_open")]
)
async def test_an_admission_that_an_earlier_release_left_in_review_is_retried(
    opened, monkeypatch, step, code
):
    real_step = getattr(records, step)

    async def commit_and_fail(*arguments, **options):
        await real_step(*arguments, **options)
        raise Refused(code)

    async with opened() as hospital:
        sources = Sources(hospital)
        with monkeypatch.context() as patch:
            patch.setattr(records, step, commit_and_fail)
            await sources.mllp(allergies(1, "HIS", "7980"))
            await sources.drain()
        assert [item.description.code for item in ReviewQueue(hospital.database).page()] == [code]
        await hospital.road.retry_held()
        assert await sources.codes("AllergyIntolerance") == ["7980"]
        assert not ReviewQueue(hospital.database).page()


async def test_a_long_outage_does_not_fill_a_new_wallet_with_unused_secrets(opened, monkeypatch):
    outage = Outage(monkeypatch, "records.open_compartments")
    async with opened() as hospital:
        await Sources(hospital).mllp(allergies(1, "HIS", "7980"))
        await outage.wait_for_attempts(1)
        wallets = list(ManagedWallets(hospital.database).all())
        await outage.wait_for_attempts(4)
        assert list(ManagedWallets(hospital.database).all()) == wallets


async def test_an_erasure_requested_during_an_outage_is_scheduled(opened, monkeypatch):
    outage = Outage(monkeypatch, "erasure.request")
    async with opened() as hospital:
        sources = Sources(hospital)
        await sources.connector(NORA, observation("pulse", 61))
        await sources.drain()
        await sources.connector(Change("Observation/pulse", None, is_error=True))
        await outage.wait_for_attempts(2)
        outage.end()
        assert await sources.values() == []
        assert len(hospital.road._inbox.due_erasures(2**60)) == 1
