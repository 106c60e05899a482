"""The part of `Database` that its migrations and erasures use, so that they need not import it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol

from consilium.database.schema import StoreSchema
from consilium.database.transaction import BaseTransaction, DatabaseResources


class DatabasePort(DatabaseResources, Protocol):
    """An open database. `Database` documents the members."""

    def prepare(self, schema: StoreSchema) -> None: ...
    def read(self) -> AbstractContextManager[BaseTransaction]: ...
    def write(self) -> AbstractContextManager[BaseTransaction]: ...
    async def run[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T: ...
