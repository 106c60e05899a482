"""What another member can infer from the chain about a patient's recovery."""

from __future__ import annotations

from consilium.applications.recovery import client
from consilium.applications.recovery.tests.client_fixtures import proposed
from consilium.testkit.memory.network import network
from tests.support.chain_observer import mentioning


async def test_a_stranger_sees_the_account_its_guardian_and_the_new_key_but_no_name_or_secret():
    async with network() as care:
        guardians, fresh, _ = await proposed(care)
        (seen,) = await client.proposals(care.west, care.petra.identity)
        assert (seen.key, seen.approved_by) == (fresh.signing.public, [guardians[0].identity])
        assert mentioning(care, fresh.signing.public)
        for private in (b"petra", fresh.root, care.petra.root):
            assert not mentioning(care, private)
