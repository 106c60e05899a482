"""The part of `Database` that its migrations and erasures use, so that they need not import it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import ParamSpec, Protocol, TypeVar

from consilium.config.loader import Config
from consilium.database.backends import Backend
from consilium.database.keys import KeyStore
from consilium.database.schema import StoreSchema
from consilium.database.transaction import DatabaseTransaction

_P = ParamSpec("_P")
_T = TypeVar("_T")


class DatabasePort(Protocol):
    """An open database. `Database` documents the members."""

    backend: Backend
    keys: KeyStore
    folder: Path
    config: Config | None

    def prepare(self, schema: StoreSchema) -> None: ...
    def read(self) -> AbstractContextManager[DatabaseTransaction]: ...
    def write(self) -> AbstractContextManager[DatabaseTransaction]: ...
    async def run(self, work: Callable[_P, _T], *args: _P.args, **kwargs: _P.kwargs) -> _T: ...
