"""Whom the ledger knows."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.appkit.cli import nodes
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import empty_network


async def test_require_known_rejects_an_unknown_identity() -> None:
    async with empty_network() as care:
        rpc: Any = care.rpc
        await nodes.require_known(rpc, care.north.identity)
        with pytest.raises(Refused, match=r"identity\.unknown"):
            await nodes.require_known(rpc, bytes(16))
