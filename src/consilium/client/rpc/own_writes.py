"""Read-your-writes consistency: a client's reads include its own writes, whichever node answers.

State is certified one block after a transaction commits, and after a failover the next node may lag further. The client
therefore tracks a minimum height, and waits for a node to reach it before it sends that node a read. A read costs no
extra request if the client has written nothing, or if the node is known to have reached the height.
"""

from __future__ import annotations

import contextlib
from typing import Any, Final

from consilium.client.rpc import values as values
from consilium.client.rpc.transport import Connections, RemoteRefusal, decode_answer, post, request, result_of
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

BEHIND: Final = "rpc.behind"
CATCH_UP_MS: Final = 2_000
"""How long one attempt waits for a lagging node, before the client tries the next node."""
TIP_UNAVAILABLE: Final = frozenset({"rpc.unknown_method", "rpc.unauthorised"})
"""The errors of `node.tip` at an older node, a portal listener or a private node. They still answer `node.status`."""
POLL_INTERVAL_S: Final = 0.05
COMMITTED_READS: Final = frozenset(
    {
        "block.get",
        "events.list",
        "events.packed",
        "transaction.commit",
        "transaction.get",
        "transaction.submit",
    }
)
"""The methods that only need the client's last write to be committed. All others need it to be certified, unless they
are in NEVER_WAIT. Submitting counts as a read, because a lagging node would reject a key that the last write added.
"""
NEVER_WAIT: Final = frozenset(
    {
        # These describe the node, or do not depend on the chain.
        "node.genesis",
        "node.newest",
        "node.status",
        "node.tip",
        "rpc.discover",
        "staff.programmes",
        "vault.get",
        "vault.put",
        # These name the transaction or position that they need, and the node waits for it.
        "custodian.piece",
        "custodian.release",
        "events.subscribe",
        "events.unsubscribe",
        "transaction.wait",
        # Another institution's node answers this one.
        "institutions.ask",
        # Offline reads must work while the network commits nothing.
        "readings.open",
        "readings.page",
        "summary.open",
    }
)


class OwnWrites:
    """Tracks the minimum block height that reads must include, and each node's known height. Several clients can share
    it.
    """

    def __init__(self) -> None:
        self.height = 0
        """Reads must include every block up to this height."""
        self._transaction_id: bytes | None = None
        """A transaction of that block, if one is known. A node can wait for it, which is faster than polling."""
        self._tip_height_by_url: dict[str, int] = {}
        """The height that each node is known to have committed, by URL."""
        self._urls_without_tip: set[str] = set()

    def require(self, height: int, transaction_id: bytes | None = None) -> None:
        """Raise the minimum height to that of a committed block."""
        if height > self.height:
            self.height, self._transaction_id = height, transaction_id

    def has_reached(self, url: str, method: str, height: int) -> bool:
        """Return whether the node is known to include `height` in its response to `method`."""
        if height <= 0 or method in NEVER_WAIT:
            return True
        return self._tip_height_by_url.get(url, 0) >= (height if method in COMMITTED_READS else height + 1)

    def observe(self, url: str, response: object, height: int) -> None:
        """Record what a response shows about transactions and about the node's height.

        Raises:
            RemoteRefusal: `rpc.behind` if the response is state from before `height`. This happens if the node was
                restored from a backup, or if a load balancer serves several nodes at one URL.
        """
        match response:
            case list():
                for batch_response in response:
                    self.observe(url, batch_response, height)
            case values.CommitResult():
                self.observe(url, [outcome.committed for outcome in response.results], height)
            case values.CommittedValue():
                self.require(response.height, bytes(response.id))
                self._advance(url, response.height + response.certified)
            case values.StateValue() | values.PackedStates() if response.height < height:
                self._tip_height_by_url.pop(url, None)
                raise _behind_error(url, response.height, height)
            case values.StateValue() | values.PackedStates() if response.height > 0:
                self._advance(url, response.height + 1)

    async def wait_for_height(
        self, session: Connections, url: str, method: str, height: int, token: str | None = None
    ) -> None:
        """Wait until the node includes `height` in its response to `method`.

        Raises:
            RemoteRefusal: `rpc.behind` after CATCH_UP_MS.
            ConnectionLost: as `transport.post` does.
        """
        if self.has_reached(url, method, height):
            return
        attempts = Retry(first_s=POLL_INTERVAL_S, within_s=CATCH_UP_MS / 1_000).schedule()
        if self._transaction_id is not None and height == self.height:
            needs_certification = method not in COMMITTED_READS
            params = {
                "id": self._transaction_id.hex(),
                "timeout_ms": CATCH_UP_MS,
                "certified": needs_certification,
            }
            # A node that started from a later snapshot does not know the transaction. Its status decides below.
            with contextlib.suppress(Refused):
                self.observe(
                    url,
                    await _call_node(session, url, token, "transaction.wait", params, values.CommittedValue),
                    0,
                )
        while not self.has_reached(url, method, height):
            tip_height = await self._tip_height(session, url, token)
            self._advance(url, tip_height)
            if self.has_reached(url, method, height):
                return
            if not await attempts.pause():
                raise _behind_error(url, max(0, tip_height - 1), height)

    async def _tip_height(self, session: Connections, url: str, token: str | None) -> int:
        """Ask a node for its height. Some nodes give it only in their whole status."""
        method = "node.status" if url in self._urls_without_tip else "node.tip"
        try:
            return int((await _call_node(session, url, token, method, {}, dict[str, Any])).get("height", 0))
        except Refused as refusal:
            if method != "node.tip" or refusal.code not in TIP_UNAVAILABLE:
                raise
        self._urls_without_tip.add(url)
        return await self._tip_height(session, url, token)

    def _advance(self, url: str, tip_height: int) -> None:
        self._tip_height_by_url[url] = max(tip_height, self._tip_height_by_url.get(url, 0))


def _behind_error(url: str, certified_height: int, required_height: int) -> RemoteRefusal:
    return RemoteRefusal(
        BEHIND, f"{url} has certified block {certified_height}, and this read needs block {required_height}"
    )


async def _call_node[T](
    session: Connections,
    url: str,
    token: str | None,
    method: str,
    params: dict[str, Any],
    result_type: type[T],
) -> T:
    request_id, body = request(method, params)
    return result_of(decode_answer(await post(session, url, body, token), url), request_id, result_type, url)
