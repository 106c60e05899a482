"""Open the institution's database for a `consilium gateway` command."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

from consilium.cli.context.nodes import node_config, wallet_of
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


def require_in_backup(database: Database) -> None:
    """Return once the backup target has the database's journaled changes, so that no restore can undo a removal.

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
        raise Refused("backup.not_shipped", "the node has not shipped it")
    try:
        ship_once(config, database)  # The node is stopped, or its own attempts fail.
    except Refused as refusal:
        raise Refused("backup.not_shipped", str(refusal)) from None
