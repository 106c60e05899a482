"""A database that a long-running process opens on first use. This module imports no database library."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.database import layout

if TYPE_CHECKING:
    from consilium.database.connection import Database


class LazyDatabase:
    """Opens the institution's database when it is called, so that a node starts and votes without it."""

    def __init__(self, config: Config, wallet: Wallet) -> None:
        self._config, self._wallet = config, wallet
        self._lock = threading.Lock()
        self._database: Database | None = None

    def __call__(self) -> Database:
        """Return the open database. This blocks and raises like `open_database`; the next call tries again."""
        from consilium.database.opening import open_database

        with self._lock:
            if self._database is None:
                self._database = open_database(self._config, self._wallet)
            return self._database

    @property
    def was_created(self) -> bool:
        """Whether the institution has a database. Reading this does not create one."""
        return self._database is not None or layout.was_created(self._config)

    def close(self) -> None:
        """Close the database if it is open."""
        if self._database is not None:
            self._database.close()
