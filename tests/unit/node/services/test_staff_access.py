"""Who reads with a permanent key while nobody can say which roles they have."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.client.operations.records import records
from consilium.config.sections.gateway import GatewaySection
from consilium.ledger.errors import Refused
from consilium.node.services.staff_access.custodian import ReleaseCheck
from consilium.node.services.staff_access.employer import Employer, Ledger
from consilium.sdk import credentials
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import DAY_MS, EVERY_ROLE, empty_network


@pytest.mark.parametrize("is_own_staff", [False, True])
@pytest.mark.parametrize(
    ("is_strict", "is_licensed", "may_read"), [(True, False, False), (True, True, True), (False, False, True)]
)
async def test_strict_mode_needs_a_licence_if_the_roles_are_unavailable(
    is_own_staff, is_strict, is_licensed, may_read
):
    async with empty_network(EVERY_ROLE) as network:
        reader, store = wallet_of("reader"), network.node.executor.store
        await records.enrol(network.north, "practitioner", reader)
        if is_licensed:
            await credentials.issue(network.west, reader.identity, "licence", store.tip.time_ms + DAY_MS)
        await network.catch_up()

        def ledger():
            return Ledger(store.state, store.tip.time_ms)

        custodian = network.north if is_own_staff else network.south
        failed_database = Mock(side_effect=Refused("database.locked"), was_created=True)
        settings = GatewaySection(deny_unassigned=is_strict)
        employer = Employer(custodian.identity, settings, failed_database, ledger, AsyncMock(return_value=[]))
        check = ReleaseCheck(employer, ledger, SimpleNamespace(ask=AsyncMock(side_effect=TimeoutError)))
        reading = check.require_reader(reader.identity, reader.signing.public, network.north.identity)
        if may_read:
            assert await reading is None
        else:
            with pytest.raises(Refused, match="your roles"):
                await reading
