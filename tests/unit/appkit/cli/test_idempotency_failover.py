"""A repeated command takes effect once, whatever error a second node returned after a failover."""

from __future__ import annotations

import pytest

from consilium.testkit.memory.network import code_of, network
from tests.unit.appkit.cli.idempotency_fixtures import Clerk, Storage
from tests.unit.client.faults import FAILOVER_CODES, fail_over


@pytest.mark.parametrize("code", FAILOVER_CODES)
async def test_a_command_is_not_repeated_after_a_failover(tmp_path, code):
    async with network() as care:
        clerk = Clerk(care, Storage(tmp_path))
        fail_over(care, code)
        assert await code_of(clerk.type()) == code
        assert (await clerk.type()).is_again
        assert await clerk.standing() == 1
