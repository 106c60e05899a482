"""The node that a command talks to. What a node's folder holds is the node's own matter, and unknown here.

Whoever runs commands hands them a `FindNode` as the context's object: `consilium` one that knows folders, a test its
own, `CliRunner().invoke(app, arguments, obj=find)`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol, runtime_checkable

import typer

from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.people.teams import TEAMS
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis


class Node(Protocol):
    """A node, by its folder or its address."""

    def connect(self) -> AbstractAsyncContextManager[tuple[RpcClient, Genesis]]:
        """A client of the node, and the genesis of its network."""

    def institution(self) -> Wallet:
        """The wallet of the node's institution. Raises Refused `cli.bad_value` where only an address was given."""


@runtime_checkable
class Placed(Protocol):
    """A node that may have a folder here, in which its institution keeps what it needs."""

    @property
    def folder(self) -> Path | None:
        """Its folder; None where only an address was given."""


FindNode = Callable[[str], Node]
"""What `--node DIR|URL` means. Raises Refused `config.*`, `rpc.unreachable`."""


def find_node(context: typer.Context, text: str) -> Node:
    """The node that `--node` names, as whoever runs the command knows it."""
    find: FindNode = context.obj
    return find(text)


def folder_of(node: Node) -> Path | None:
    """The node's folder, where that is here."""
    return node.folder if isinstance(node, Placed) else None


async def require_known(rpc: RpcClient, identity: bytes) -> None:
    """Raises Refused `identity.unknown` where the ledger knows nobody, and no team, by this id: an empty list would say
    that there is nothing about somebody."""
    for slot in (IDENTITIES, TEAMS):
        raw, _ = await rpc.state(slot.key(identity))
        if raw is not None:
            return
    raise Refused("identity.unknown", identity.hex())
