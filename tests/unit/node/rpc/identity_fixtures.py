"""Fixtures and sample data that `test_identity.py` shares with other test modules."""

from __future__ import annotations

import json
from typing import Any

from consilium.ledger import codec
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc.dispatch import Caller, Dispatcher
from consilium.node.rpc.methods import METHODS
from tests.unit.node.fake_node import FakeNode


class Node(FakeNode):
    """Certified state is `kept`; its height grows after each of the first `moving` reads."""

    def __init__(self) -> None:
        super().__init__()
        self.kept: dict[bytes, bytes] = {}
        self.height, self.moving = 20, 0

    def put(self, key: bytes, value: codec.Wire) -> None:
        self.kept[key] = codec.encode(value)

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        answer = self.kept.get(key), self.height
        if self.moving:
            self.moving, self.height = self.moving - 1, self.height + 1
        return answer


async def answered(node: Node, method: str, params: dict[str, Any]) -> Any:
    dispatcher = Dispatcher(
        node,
        METHODS,
        metrics=Metrics(),
        in_flight_max=10,
        batch_requests_max=10,
        on_broken=lambda error: None,
    )
    body = {"jsonrpc": "2.0", "method": method, "params": params, "id": 1}
    answer = await dispatcher.answer(json.dumps(body).encode(), Caller(privileged=False))
    assert answer is not None
    return json.loads(answer)
