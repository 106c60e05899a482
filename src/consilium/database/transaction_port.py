"""The part of a transaction that its own checks and the schemas use, so that they need not import it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol, TypeAlias

import sqlalchemy as sa

from consilium.database.keys import Key, KeyStore, PatientRef

Values: TypeAlias = Mapping[str, Any] | Sequence[Mapping[str, Any]]


class DatabaseKeys(Protocol):
    """A database's keys and keyed hashes."""

    keys: KeyStore

    def lookup(self, purpose: str, *parts: bytes | str | int) -> bytes: ...
    def patient_ref(self, patient: bytes) -> PatientRef: ...


class TransactionPort(Protocol):
    """An open transaction. `BaseTransaction` documents the methods."""

    connection: sa.Connection

    @property
    def database(self) -> DatabaseKeys: ...
    def execute(self, statement: sa.Executable, values: Values | None = None) -> sa.CursorResult[Any]: ...
    def insert_new(self, table: sa.Table, values: Values) -> int: ...
    def find_key(self, key_id: bytes) -> Key | None: ...
    def require_keys(self, owners: Sequence[PatientRef]) -> None: ...
    def encrypt(self, patient: PatientRef | None, plaintext: bytes) -> bytes: ...
    def decrypt(self, ciphertext: bytes) -> bytes: ...
    def pack(self, patient: PatientRef | None, value: object) -> bytes: ...
    def unpack[T](self, ciphertext: bytes, kind: type[T]) -> T: ...
