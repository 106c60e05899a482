"""The claims store refuses what arrives after an erasure, even if it names the patient only through a card or claim."""

import asyncio
import dataclasses

import pytest
from msgspec.structs import replace

from consilium.applications.claims.database.store import ClaimsDatabase
from consilium.applications.claims.tests.store_fixtures import (
    ADA,
    ANSWERED,
    BEA,
    CLAIM,
    COVER,
    ENTRY,
    HISTORY,
    PAYMENT,
    SCHEMA,
)
from consilium.ledger.api import Refused


@pytest.fixture
async def store(database):
    async with ClaimsDatabase(database) as claims:
        await claims.keep_cover(COVER)
        await claims.keep_claim(CLAIM)
        yield claims


def filled_tables(database):
    with database.read() as transaction:
        return {table.name for table in SCHEMA.tables if transaction.execute(table.select()).first()}


async def test_late_writes_are_refused_and_spare_another_patients_write(database, store):
    database.erase(ADA, [SCHEMA])
    other_cover = COVER._replace(
        view=dataclasses.replace(COVER.view, look=b"Bea's card code."), text=replace(COVER.text, person=BEA)
    )
    results = await asyncio.gather(
        store.keep_cover(COVER),
        store.keep_claim(CLAIM._replace(id=b"a new claim's id"), ENTRY),
        store.keep_claim(ANSWERED),
        store.save_history(HISTORY),
        store.save_outbox_entry(CLAIM.id, ENTRY),
        store.keep_cover(other_cover),
        return_exceptions=True,
    )
    assert [getattr(result, "code", result) for result in results] == [*["database.erased"] * 5, None]
    assert [cover.text.person for cover in await store.all_covers(10)] == [BEA]
    assert filled_tables(database) == {"claims_coverages", "claims_coverage_names"}


async def test_a_late_payment_keeps_only_the_amount_of_an_erased_claim(database, store):
    database.erase(ADA, [SCHEMA])
    await store.keep_payment(PAYMENT)
    (part,) = (await store.payment(PAYMENT.id)).text.remittance.parts
    assert (part.claim, part.amount) == ((), 120)


async def test_a_synchronisation_drops_an_erased_claim_and_advances(database, store):
    database.erase(ADA, [SCHEMA])
    await store.save_sync_result({CLAIM.id: None}, {}, "7", {CLAIM.id: Refused("database.erased")}, ())
    assert (await store.cursor(), filled_tables(database)) == ("7", {"claims_settings"})


async def test_a_retention_rule_admits_a_late_response_and_payment(database, store):
    database.erase(ADA, [SCHEMA], [SCHEMA])
    await store.keep_claim(ANSWERED)
    await store.keep_payment(PAYMENT)
    assert (await store.claim(CLAIM.id), await store.payment(PAYMENT.id)) == (ANSWERED, PAYMENT)
