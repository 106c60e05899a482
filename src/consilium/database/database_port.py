"""The part of `Database` that its migrations and erasures use, so that they need not import it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import ParamSpec, Protocol, TypeVar

from consilium.database.schema import StoreSchema
from consilium.database.transaction import BaseTransaction, DatabaseResources

_P = ParamSpec("_P")
_T = TypeVar("_T")


class DatabasePort(DatabaseResources, Protocol):
    """An open database. `Database` documents the members."""

    def prepare(self, schema: StoreSchema) -> None: ...
    def read(self) -> AbstractContextManager[BaseTransaction]: ...
    def write(self) -> AbstractContextManager[BaseTransaction]: ...
    async def run(self, work: Callable[_P, _T], *args: _P.args, **kwargs: _P.kwargs) -> _T: ...
