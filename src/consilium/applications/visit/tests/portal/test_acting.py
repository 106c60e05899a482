"""What the pages do for a patient where a booking is refused, its answer is lost, or the clinic's node is silent."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from consilium.applications.accounts.model import voucher
from consilium.applications.visit import client, contract
from consilium.applications.visit.model import booking_token
from consilium.applications.visit.tests.clinic import PAPER, clinic
from consilium.ledger import codec
from consilium.ledger.genesis import genesis_to_json
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX
from tests.unit.node.services.relay.talking import served
from tests.web.conftest import (
    node_program as node_program,
    run_node as run_node,
    web_packages as web_packages,
)


async def test_browser_client_books_once_and_joins_despite_connection_failures(
    run_node: Callable[..., str], web_packages: None
) -> None:
    async with clinic(in_ms=10 * contract.MINUTE_MS) as here:
        node: Any = here.care.rpc
        async with served(node) as port:
            given = {
                "node": f"127.0.0.1:{port}",
                "genesis": genesis_to_json(here.north.genesis).decode(),
                "nowMs": here.north.clock_ms,
                "clinic": here.north.identity.hex(),
                "form": (await client.form_of(here.home, here.north.identity)).hex(),
                "voucher": PAPER.code,
                "empty": voucher.new().code,
            }
            script = str(Path(__file__).with_name("acting.mjs"))
            told = json.loads(await asyncio.to_thread(run_node, script, given=json.dumps(given)))
        assert told["refused"] == ["accounts.unknown_hold", 0]  # no visit is listed that was never booked
        assert told["lost"] == ["rpc.unreachable", 1]
        assert told["kept"] == [told["slip"]]
        found = await client.show(here.home, booking_token.read(told["slip"]).visit)
        assert (await client.read_letter(here.north, found)).name == "Ada"
        assert await here.left() == 10_00
        assert found.visit.patient_ms is not None
        joined = codec.decode(bytes.fromhex(told["joined"]), contract.Join, OPERATION_BODY_BYTES_MAX)
        assert joined.act.carrier is None
