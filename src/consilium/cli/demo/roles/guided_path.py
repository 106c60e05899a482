"""The guided path on the roles page, which leads through a prescription, and then an admission and a referral."""

from __future__ import annotations

import asyncio
from typing import Final, NamedTuple

from consilium.client.operations.network.history import accesses_of
from consilium.client.rpc import RpcClient
from consilium.testkit.cluster.folder import NodeFolder


class Action(NamedTuple):
    """A link of the path, which logs in as `role` and opens `page`. The page may name `{patient}` and `{hospital}`."""

    step: str
    role: str
    page: str


ACTIONS: Final = (
    Action("consent", "patient", "sharing/allow/{hospital}/TREAT"),
    Action("read", "doctor", "chart/{patient}"),
    Action("prescribe", "doctor", "chart/{patient}"),
    Action("dispense", "patient", "medicines"),
    Action("dispense", "pharmacist", "fill"),
    Action("log", "patient", "access"),
    Action("acknowledge", "doctor", "work-inbox"),
    Action("refer", "doctor", "chart/{patient}"),
    Action("permit", "patient", "my-referrals"),
    Action("answer", "specialist", "referrals"),
    Action("reply", "doctor", "work-inbox"),
)
"""The receipt and the admission need no login. The steps' texts are in `web/portal/demo/texts`."""


async def latest_receipt(node: NodeFolder, patient: bytes) -> bytes | None:
    """Return the receipt of the latest decision on a request to read a patient's records for treatment, or None.

    Raises Refused `rpc.*`.
    """
    url, token = await asyncio.to_thread(lambda: (node.url(), node.token()))
    async with RpcClient(url, token) as rpc:
        decisions = [line for line in await accesses_of(rpc, patient) if line.purpose == "TREAT"]
        if not decisions:
            return None
        await rpc.wait(decisions[-1].transaction, certified=True)
        return await rpc.verdict_receipt(decisions[-1].transaction)
