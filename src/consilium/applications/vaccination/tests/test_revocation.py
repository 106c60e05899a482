"""A certificate whose revocation fails affects only its own cards."""

from datetime import timedelta
from types import SimpleNamespace
from unittest import mock

import pytest

from consilium.applications.vaccination import client
from consilium.applications.vaccination.database import cards, doses
from consilium.applications.vaccination.database.schema import RIDS, SCHEMA
from consilium.applications.vaccination.formats.health_cards import claims
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.model.entry import PersonName
from consilium.applications.vaccination.tests.clinic import CALLED, DAY, ada, clinic
from consilium.applications.vaccination.workflows import revocation
from consilium.applications.vaccination.workflows.registry import DoseRegistry, reference_of
from consilium.database.jobs import failed_items
from consilium.ledger.errors import Refused
from tests.support.databases import database as database, database_url as database_url


@pytest.fixture
async def care():
    async with clinic() as network:
        yield network


async def certify_with_card(session, database, account, day):
    """Return a dose's reference, and the revocation id of its card."""
    vaccination = ada(day=day)
    reference = reference_of((await client.certify(session, vaccination)).certificate)
    name = PersonName("Example", ("Ada",))
    dose = Dose(account, vaccination, name, "certified", certificate=reference, performer=CALLED)
    with database.write() as transaction:
        earlier_ids = {row.rid for row in transaction.execute(RIDS.select()).all()}
        doses.put(transaction, dose)
        cards.issue(transaction, "https://north.example", [dose], claims.IDENTITY_CLAIMS, session.clock_ms)
        (card_id,) = {row.rid for row in transaction.execute(RIDS.select()).all()} - earlier_ids
    return reference, card_id


async def test_a_failed_revocation_stops_only_its_own_card_and_is_tried_again(care, database):
    def revoked_cards():
        with database.read() as transaction:
            return {row.rid for row in transaction.execute(RIDS.select()).all() if row.is_revoked}

    def fail_for_first(references, transaction):
        if first in references:
            raise KeyError("a bug")
        revoke(references, transaction)

    database.prepare(SCHEMA)
    session, revoke = care.north, revocation._revoke_cards
    first, first_card = await certify_with_card(session, database, b"a" * 16, DAY)
    second, second_card = await certify_with_card(session, database, b"b" * 16, DAY - timedelta(days=40))
    for reference in (first, second):
        await client.withdraw(session, reference.key, reference.root)
    await care.catch_up()
    registry = DoseRegistry(SimpleNamespace(session=session, database=database))
    with (
        mock.patch.object(revocation, "_revoke_cards", fail_for_first),
        mock.patch("consilium.runtime.jobs._log"),
    ):
        await registry.catch_up([second_card])
        assert revoked_cards() == {second_card}
        with pytest.raises(KeyError):
            await registry.catch_up([first_card])
    with database.write() as transaction:
        (item,) = failed_items.oldest(transaction, "", 0, 9)
        failed_items.request_retry(transaction, item.job, item.id)
    assert (item.job, item.state) == ("vaccination.revocations", "failed")
    assert await revocation.catch_up(registry.context)
    assert revoked_cards() == {first_card, second_card}


async def test_a_bad_dose_does_not_keep_its_card_off_the_revocation_list(care, database):
    database.prepare(SCHEMA)
    reference, _ = await certify_with_card(care.north, database, b"a" * 16, DAY)
    await client.withdraw(care.north, reference.key, reference.root)
    await care.catch_up()
    with mock.patch.object(doses, "of_certificate", side_effect=Refused("codec.malformed")):
        assert not await revocation.catch_up(SimpleNamespace(session=care.north, database=database))
    with database.read() as transaction:
        assert transaction.execute(RIDS.select()).one().is_revoked
