"""Make a chosen node the primary."""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.ledger.validators import PRIMARY_HEIGHTS

SPARE_BLOCKS: Final = 8
"""The victim's turn as primary must last this many more blocks, so that it cannot end before the kill."""
ROTATION_TIMEOUT_S: Final = 240


async def rotate_to(victim):
    """Commit harmless transactions until the session's node is the primary, and return its status."""
    async with asyncio.timeout(ROTATION_TIMEOUT_S):
        while True:
            status = await victim.rpc.status()
            blocks_left = PRIMARY_HEIGHTS - (status["height"] + 1) % PRIMARY_HEIGHTS
            if status["primary"] == status["node_id"] and blocks_left >= SPARE_BLOCKS:
                break
            newcomer = Wallet.create("application", "application")
            await victim.submit([records.enrolment(victim, "application", newcomer)])
    return status
