"""Background work that an application runs in every node, outside consensus.

The manifest's `node_job` names a module with `async def run(context: NodeContext) -> Sequence[Refused]`. The node calls
it every 30 seconds while the network runs the application. The node's status and `consilium doctor` show the problems
that it returns, so they must reveal nothing about a patient.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from consilium.ledger.state import StateReader
from consilium.ledger.transaction import Operation


@dataclass(frozen=True, slots=True)
class NodeContext:
    """What a node provides to an application's job.

    Attributes:
        state: Returns the newest state. Reading it blocks, so use a thread.
        clock_ms: Returns the node's time.
        submit: Submits an operation as the institution, and returns "ok" or the error code. It is None if the node
            has no wallet.
    """

    state: Callable[[], StateReader]
    clock_ms: Callable[[], int]
    submit: Callable[[Operation], Awaitable[str]] | None
