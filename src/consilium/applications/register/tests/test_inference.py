"""What another member can infer from the chain about a file that a sponsor has committed to but not published."""

from __future__ import annotations

from hashlib import sha256

from consilium.applications.register import client
from consilium.applications.register.tests.samples import made
from consilium.testkit.memory.network import code_of, network
from tests.support.chain_observer import mentioning

PROTOCOL = b"%PDF-1.7 a protocol that a competitor has guessed correctly"


async def test_a_competitor_sees_that_a_file_exists_but_cannot_confirm_a_guess_of_it():
    async with network() as care:
        (taken,) = await client.enter(care.north, [made()])
        await client.commit(care.north, "protocol", PROTOCOL, taken.trial)
        (known,) = await client.find(care.rpc, "NCT99000001")
        assert known.said(2).version.paper == "protocol"
        assert await code_of(client.read(care.rpc, known.said(2))) == "register.unread"
        assert not mentioning(care, PROTOCOL)
        assert not mentioning(care, sha256(PROTOCOL).digest())
