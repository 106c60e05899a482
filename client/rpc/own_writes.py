"""Reading what one wrote: what a client was told is in the chain, it finds there, whichever node answers next.

State is answered as the next header certifies it, a block after a transaction was committed, and another node may be
further behind. So before such a question goes to a node that may not have the newest transaction that this client heard
of, the node is asked to wait for it. Where nothing was written, or the node is known to have it, that costs nothing.
"""

from __future__ import annotations

from typing import Any, Final, TypeVar

import aiohttp

from consilium.client.rpc import values as values
from consilium.client.rpc.transport import RemoteRefusal, decode_answer, post, request, result_of
from consilium.ledger.errors import Refused

BEHIND: Final = "rpc.behind"
CATCH_UP_MS: Final = 2_000
"""So long a node may take to get there, before the question goes to the next one."""
READS: Final[dict[str, bool]] = {
    "accounting.list": True,
    "block.get": False,
    "emergency.alarms": True,
    "events.list": False,
    "identity.resolve": True,
    "receipt.extend": True,
    "receipt.get": True,
    "records.reasons": True,
    "state.get": True,
    "transaction.get": False,
}
"""Questions about the chain, and whether they are answered from what the next header certified."""

_T = TypeVar("_T")


class OwnWrites:
    """What an `RpcClient` was told of, or several that share their writes, and which addresses are known to have it."""

    def __init__(self) -> None:
        self._newest: values.CommittedValue | None = None
        self._reached: dict[tuple[str, bool], int] = {}
        """By address, and whether it is certified there: the height."""

    def heard(self, url: str, answer: object) -> None:
        """Note what an answer says of a transaction."""
        if isinstance(answer, values.CommitResult):
            for settled in answer.results:
                self.heard(url, settled.committed)
        if not isinstance(answer, values.CommittedValue):
            return
        if self._newest is None or answer.height >= self._newest.height:
            self._newest = answer
        self._note(url, answer.height, certified=answer.certified)

    async def reach(self, session: aiohttp.ClientSession, url: str, method: str) -> None:
        """Before a question: see that the node has the newest transaction that this client heard of.

        Raises RemoteRefusal `rpc.behind` where it does not get there in time, and as `transport.post`.
        """
        newest, certified = self._newest, READS.get(method)
        if newest is None or certified is None or self._reached.get((url, certified), -1) >= newest.height:
            return
        wanted = {"id": newest.id.hex(), "timeout_ms": CATCH_UP_MS, "certified": certified}
        try:
            self.heard(url, await _ask(session, url, "transaction.wait", wanted, values.CommittedValue))
        except Refused:
            # A node that began with a snapshot does not know old transactions, and yet what they did.
            status = await _ask(session, url, "node.status", {}, dict[str, Any])
            if int(status.get("height", 0)) < newest.height + certified:
                raise RemoteRefusal(
                    BEHIND, f"{url} does not have transaction {newest.id.hex()} of height {newest.height} yet"
                ) from None
            self._note(url, newest.height, certified=certified)

    def _note(self, url: str, height: int, *, certified: bool) -> None:
        for place in {(url, False), (url, certified)}:
            self._reached[place] = max(height, self._reached.get(place, -1))


async def _ask(
    session: aiohttp.ClientSession, url: str, method: str, params: dict[str, Any], kind: type[_T]
) -> _T:
    number, body = request(method, params)
    return result_of(decode_answer(await post(session, url, body, None), url), number, kind, url)
