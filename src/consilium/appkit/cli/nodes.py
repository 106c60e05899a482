"""The interface between a command and the node it talks to. It hides the layout of a node's folder.

The caller passes a `FindNode` as the context object. `consilium` passes one that understands node folders; a test
passes its own with `CliRunner().invoke(app, arguments, obj=find)`.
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
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis


class Node(Protocol):
    """A node, identified by its folder or its RPC address."""

    def connect(self) -> AbstractAsyncContextManager[tuple[RpcClient, Genesis]]:
        """Connect to the node, yielding an RPC client and the network's genesis."""

    def institution(self) -> Wallet:
        """Return the wallet of the node's institution.

        Raises `Refused` (`cli.bad_value`) if only an address was given.
        """


@runtime_checkable
class LocalNode(Protocol):
    """A node that may have a local folder with its institution's files."""

    @property
    def folder(self) -> Path | None:
        """The node's folder, or None if only an address was given."""


FindNode = Callable[[str], Node]
"""Resolves the value of `--node DIR|URL` to a node. Raises `Refused` (`config.*`, `rpc.unreachable`)."""


def find_node(context: typer.Context, text: str) -> Node:
    """Resolve the value of `--node` with the `FindNode` in the command's context.

    If the node has a `time_zone`, readers use it for times without a zone.
    """
    find: FindNode = context.obj
    node = find(text)
    strict.use_institution_zone(getattr(node, "time_zone", None))
    return node


def folder_of(node: Node) -> Path | None:
    """Return the node's local folder, or None if it has none."""
    return node.folder if isinstance(node, LocalNode) else None


async def require_known(rpc: RpcClient, identity: bytes) -> None:
    """Check that an identity or team exists, so that a mistyped id does not look like an empty result.

    Raises:
        Refused: `identity.unknown`.
    """
    for slot in (IDENTITIES, TEAMS):
        raw, _ = await rpc.state(slot.key(identity))
        if raw is not None:
            return
    raise Refused("identity.unknown", identity.hex())
