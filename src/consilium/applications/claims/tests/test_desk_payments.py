"""The billing desk's list of payments reads only the newest ones on the requested side."""

import pytest
import sqlalchemy as sa

from consilium.applications.claims.database import schema
from consilium.applications.claims.database.store import BOOK_FILE, ClaimsDatabase
from consilium.applications.claims.tests.store_fixtures import ANSWERED, COVER, ENTRY, PAYMENT
from consilium.database import versions
from consilium.database.schema import STORES
from tests.support.databases import store_location

OWN_INSTITUTION, OTHER_INSTITUTION = b"u" * 16, b"t" * 16


@pytest.mark.parametrize("is_migrated", [False, True])
async def test_the_list_skips_the_other_sides_payments_and_stops_at_its_limit(database, is_migrated):
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as store:
        for number in (*range(22), 15):  # Storing a payment again does not make it newer.
            payer, provider = (OWN_INSTITUTION, OTHER_INSTITUTION)[:: 1 if number % 3 == 0 else -1]
            payment = PAYMENT._replace(id=bytes([number]) * 16, payer=payer, provider=provider)
            await store.keep_payment(payment, ENTRY if number == 21 else None)
        if is_migrated:
            with database.write() as transaction:
                schema.PAYMENT_PARTIES.drop(transaction.connection)
                transaction.execute(STORES.update().where(STORES.c.name == "claims").values(version=6))
            versions.upgrade(database, schema.SCHEMA)
        for side, numbers in (("payer", [18, 15]), ("provider", [20, 19])):
            payments = await store.newest_payments(side, OWN_INSTITUTION, 2)
            assert [payment.id[0] for payment in payments] == numbers


async def test_an_upgrade_keeps_the_open_claims_with_a_response_among_the_amounts_due(database):
    undecided_claim, paid_claim = ANSWERED._replace(id=b"1" * 16, reply=None), ANSWERED._replace(id=b"2" * 16)
    async with ClaimsDatabase(store_location(database, BOOK_FILE)) as store:
        await store.keep_cover(COVER)
        for claim in (undecided_claim, ANSWERED, paid_claim):
            await store.keep_claim(claim)
        await store.change(
            lambda tables: tables.keep_stage(paid_claim.id, "paid", is_pending=False, reply_digest=None)
        )
        with database.write() as transaction:
            transaction.connection.execute(sa.text("DROP INDEX ix_claims_claims_due"))
            transaction.connection.execute(
                sa.text(f"ALTER TABLE {schema.CLAIMS.name} DROP COLUMN may_be_due")
            )
            transaction.execute(STORES.update().where(STORES.c.name == "claims").values(version=6))
        versions.upgrade(database, schema.SCHEMA)
        assert await store.due_ids(ANSWERED.payer) == [ANSWERED.id]
