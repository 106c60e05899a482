"""What a payer's wallet alone learns from a claim's private data, which the nodes keep after an erasure."""

import pytest

from consilium.applications.claims import client, contract
from consilium.applications.claims.model.private_data import hinted
from consilium.applications.claims.tests.town import PLAN, billed, insured, town
from consilium.client import private_data
from consilium.testkit.memory.network import network


@pytest.mark.parametrize(("version", "reveals_card"), [(4, True), (5, False)])
async def test_a_claims_header_omits_the_card_code_from_protocol_version_5(
    tmp_path, monkeypatch, version, reveals_card
):
    async def shared_version(session):
        return version

    monkeypatch.setattr(client, "shared_version", shared_version)
    async with network() as care, town(tmp_path, care) as there:
        await insured(there)
        sent, payer, card = await there.send(billed()), there.sessions[PLAN], there.cards[PLAN]

        (read,) = (await there.news(PLAN)).came
        hint, _ = hinted(payer.wallet, await private_data.fetch(payer, (), contract.CLAIM_LETTER, sent.id))

    assert (read.id, read.look) == (sent.id, card.look)
    assert (hint == card.look) is reveals_card
