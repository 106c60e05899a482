"""A provider follows the restore's advice after it has lost a claim."""

from pathlib import Path

import pytest

from consilium.appkit import StoreLocation
from consilium.applications.claims.database.schema import SCHEMA
from consilium.applications.claims.database.store import ClaimsDatabase
from consilium.applications.claims.tests.town import CLINIC, PLAN, billed, insured, town, visit
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network
from tests.support import lost_work

pytestmark = pytest.mark.extended


@pytest.mark.integration
@pytest.mark.parametrize("has_card", [True, False])
async def test_a_lost_claim_comes_back_and_is_billed_once(tmp_path: Path, *, has_card: bool) -> None:
    async with network() as care, town(tmp_path, care) as parties:
        await insured(parties)
        claim = await parties.send(billed())
        await parties.decide()
        card = parties.cards[PLAN].shown
        with StoreLocation(tmp_path / "restored").open(SCHEMA) as database:
            async with ClaimsDatabase(database) as restored_store:
                parties.books = (restored_store, *parties.books[1:])
                if has_card:
                    await parties.clinic.register_card(card)
                (loss,) = lost_work.compare(care, database, care.north.identity)
                assert (loss["kind"], loss["id"]) == ("claim", claim.id.hex())

                await parties.news(CLINIC)
                assert len(lost_work.remaining(care, database)) == (0 if has_card else 1)
                await parties.clinic.register_card(card)
                repeated_claim = await parties.send(billed())
                assert repeated_claim.id == claim.id
                assert repeated_claim.reply is not None
                assert lost_work.remaining(care, database) == []
                assert (await parties.news(PLAN)).came == []
                with pytest.raises(Refused, match=r"claims\.sent_before"):
                    await parties.send(billed("1", visit(1, 130)))
