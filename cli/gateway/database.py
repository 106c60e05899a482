"""Open the institution's database for a `consilium gateway` command."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from consilium.cli.context.nodes import node_config, wallet_of
from consilium.client.wallet import Wallet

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
