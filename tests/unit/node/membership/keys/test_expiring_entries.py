"""After the first scan of the state, the search for expiring credentials follows the ledger's events."""

from unittest.mock import patch

from consilium.client.operations.network import credentials
from consilium.ledger.errors import Refused
from consilium.node.membership.keys import expiring_entries, expiry
from consilium.node.membership.keys.expiring_entries import ExpiringEntries
from consilium.testkit.memory.network import later, network, staff


async def test_later_searches_find_what_a_scan_finds_and_scan_only_after_a_snapshot():
    async with network() as care:
        chain, north = care.node.executor.store, care.north.identity
        entries = ExpiringEntries(chain, expiry.AHEAD_MS)

        async def license_colleague(name):
            colleague = await staff(care.north, name)
            await care.tick()
            return (
                await credentials.issue(
                    care.west, colleague.identity, "licence", later(care), holder=colleague
                )
            )[0]

        async def search(*, scans):
            with patch.object(
                type(chain), "state_rows", autospec=True, side_effect=type(chain).state_rows
            ) as scan:
                items = await expiry.of_credentials(chain, north, chain.tip.time_ms, entries)
            assert scan.called == scans
            assert set(items) == set(await expiry.of_credentials(chain, north, chain.tip.time_ms))
            return {bytes.fromhex(item.name) for item in items}

        first_licence = await license_colleague("lee")
        assert await search(scans=True) == {first_licence}
        second_licence = await license_colleague("kim")
        await credentials.revoke(care.west, first_licence)
        assert await search(scans=False) == {second_licence}
        third_licence = await license_colleague("max")
        with patch.object(expiring_entries, "find_events", side_effect=Refused("chain.before_snapshot")):
            assert await search(scans=True) == {second_licence, third_licence}
