"""Open the institution's database for a `consilium gateway` command."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from consilium.cli.context.nodes import node_config, target, wallet_of
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database import Database


def database_of(folder: Path, wallet: Wallet | None = None) -> Database:
    """Open the database of a node's or gateway's folder. The caller closes it.

    Raises:
        Refused: `config.*`, `wallet.*`, `cli.no_passphrase` or `database.*`.
    """
    from consilium.database import open_database

    config = node_config(folder)
    return open_database(config, wallet or wallet_of(config))


def listing_of(
    folder: Path, listing_name: str, read_listing: Callable[[Database], list[dict[str, Any]]]
) -> list[dict[str, Any]]:
    """Return the gateway's `clients` or `staff` listing.

    The listing comes from the database, or from the running node if the database's passphrase is not available.

    Raises:
        Refused: As `database_of`.
    """
    try:
        with database_of(folder) as database:
            return read_listing(database)
    except Refused as refusal:
        if refusal.code != "cli.no_passphrase":
            raise
        try:
            return ask_node(folder, f"gateway.{listing_name}", listing_name)
        except Refused as failure:
            raise Refused(refusal.code, f"{refusal.detail}, or start the node ({failure.code})") from None


def ask_node(folder: Path, method: str, listing_name: str) -> list[dict[str, Any]]:
    """Return a listing from a privileged RPC method of a folder's running node. Raises Refused `rpc.*`."""

    async def ask() -> dict[str, list[dict[str, Any]]]:
        async with target(str(folder)).client() as rpc:
            return await rpc.ask(method, {}, dict[str, list[dict[str, Any]]], privileged=True)

    return asyncio.run(ask())[listing_name]


def require_in_backup(database: Database) -> None:
    """Wait until the database's latest changes are in the backup, so that a restore cannot undo a removal.

    Raises:
        Refused: `backup.not_shipped`.
    """
    from consilium.database.journal import wait_until_shipped
    from consilium.node.backup.journal import has_started, ship_once

    config = database.config
    # After a restore, nothing records changes until the node starts. The journal must then report that gap.
    is_unrecorded = config is not None and bool(config.backup.target) and not has_started(database)
    if not is_unrecorded and asyncio.run(wait_until_shipped(database)):
        return
    if config is None or not config.backup.target:
        raise Refused("backup.not_shipped", "the node has not sent this change to the backup target")
    try:
        ship_once(config, database)  # The node is stopped, or its own attempts fail.
    except Refused as refusal:
        raise Refused("backup.not_shipped", str(refusal)) from None
