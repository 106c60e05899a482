"""The key store: one key for each patient, wrapped by the institution's database key.

It is a separate SQLite file or PostgreSQL schema, so that a copy of the data does not contain the keys. A new key is
committed before any value that it encrypts. The institution's wallet wraps the database key.

After the institution has replaced its keys, new values are encrypted under a key that is derived from the stored key
and the wallet's newest generation. A copy of the earlier wallet and key store cannot derive it, and destroying the
stored key still erases the values of all generations.
"""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple, NewType

import sqlalchemy as sa

from consilium.client.crypto import boxes
from consilium.client.wallet import Wallet
from consilium.client.wallet.generations import Generations, database_secret
from consilium.database import direct
from consilium.database.backends import LOCK_TIMEOUT_S, Backend
from consilium.ledger import codec
from consilium.ledger.errors import Refused

PatientRef = NewType("PatientRef", bytes)
"""A keyed hash of a patient's id, which identifies their rows and their key."""

KEY_STORE_VERSION: Final = 1
CIPHERTEXT_VERSION: Final = 1
GENERATION_VERSION: Final = 2
"""The format version of a value that is encrypted under a later key generation.

In this format, one byte with the generation's number follows the key's id.
"""
CIPHERTEXT_VERSIONS: Final = (CIPHERTEXT_VERSION, GENERATION_VERSION)
KEY_ID_BYTES: Final = 16
HASH_BYTES: Final = 16
HEADER_BYTES: Final = 1 + KEY_ID_BYTES
INSTITUTION_KEY_ID: Final = bytes(KEY_ID_BYTES)

METADATA: Final = sa.MetaData()
DATABASE_KEY: Final = sa.Table(
    "database_key",
    METADATA,
    sa.Column("database_id", sa.Text, primary_key=True),
    sa.Column("version", sa.Integer, nullable=False),
    sa.Column("wrapped", sa.LargeBinary, nullable=False),
)
PATIENT_KEYS: Final = sa.Table(
    "patient_keys",
    METADATA,
    sa.Column("patient", sa.LargeBinary, primary_key=True),
    sa.Column("id", sa.LargeBinary, nullable=False, unique=True),
    sa.Column("wrapped", sa.LargeBinary, nullable=False),
    sqlite_with_rowid=False,
)
DESTROYED_KEYS: Final = sa.Table(
    "destroyed_keys", METADATA, sa.Column("id", sa.LargeBinary, primary_key=True)
)
"""The ids of the destroyed keys that a backup of the key store may still contain."""

_SELECT: Final = sa.select(PATIENT_KEYS.c.id, PATIENT_KEYS.c.wrapped)
_BY_PATIENT: Final = _SELECT.where(PATIENT_KEYS.c.patient == sa.bindparam("value"))
_BY_ID: Final = _SELECT.where(PATIENT_KEYS.c.id == sa.bindparam("value"))
_BY_PATIENTS: Final = PATIENT_KEYS.select().where(
    PATIENT_KEYS.c.patient.in_(sa.bindparam("some", expanding=True, type_=sa.LargeBinary))
)


class Key(NamedTuple):
    """An XChaCha20-Poly1305 key and the random id that its ciphertexts begin with."""

    id: bytes
    secret: bytes
    generations: Callable[[], Generations] = Generations

    def __repr__(self) -> str:
        return f"Key({self.id.hex()})"

    def encrypt(self, plaintext: bytes) -> bytes:
        """Return the format version, the key's id, a random nonce and the ciphertext."""
        seeds = self.generations().seeds
        if not seeds:
            return bytes((CIPHERTEXT_VERSION,)) + self.id + boxes.lock(self.secret, plaintext)
        header = bytes((GENERATION_VERSION, *self.id, len(seeds)))
        return header + boxes.lock(self._secret_in(seeds[-1]), plaintext)

    def decrypt(self, ciphertext: bytes) -> bytes:
        """Decrypt the result of `encrypt`. Raises Refused `database.damaged` or `database.wallet_outdated`."""
        secret, body = self.secret, ciphertext[HEADER_BYTES:]
        if ciphertext[0] == GENERATION_VERSION and body and body[0]:
            seeds = self.generations().known
            if body[0] > len(seeds):
                raise Refused(
                    "database.wallet_outdated", f"a value needs generation {body[0]} of the wallet's keys"
                )
            secret, body = self._secret_in(seeds[body[0] - 1]), body[1:]
        try:
            return boxes.unlock(secret, body)
        except Refused:
            raise Refused("database.damaged", "an encrypted value fails its authentication") from None

    def _secret_in(self, seed: bytes) -> bytes:
        return hmac.digest(database_secret(seed), self.secret, "sha256")


def key_id_of(ciphertext: bytes) -> bytes:
    """Return the id of a ciphertext's key. Raises Refused `database.damaged`."""
    if len(ciphertext) < HEADER_BYTES or ciphertext[0] not in CIPHERTEXT_VERSIONS:
        raise Refused("database.damaged", "an encrypted value has an unknown format")
    return ciphertext[1:HEADER_BYTES]


def owner_secret_of(wallet: Wallet) -> bytes:
    """Return the secret that wraps the key of a wallet's database. It is the same in all generations."""
    return wallet.first_generation.encryption_secret


def create_key_store(backend: Backend, owner_secret: bytes) -> None:
    """Create the tables and a new database key, unless another process has done so."""
    backend.create()
    with backend.transaction(write=True) as connection:
        METADATA.create_all(connection)
        if connection.execute(DATABASE_KEY.select()).first() is None:
            wrapped_key = boxes.lock(
                _derive(owner_secret, "wrapping"), secrets.token_bytes(boxes.CIPHER_KEY_BYTES)
            )
            row = {"database_id": secrets.token_hex(16), "version": KEY_STORE_VERSION, "wrapped": wrapped_key}
            connection.execute(DATABASE_KEY.insert(), row)


class KeyStore:
    """An open key store. It caches no patient's key, so an erasure by one process takes effect in all of them."""

    def __init__(self, backend: Backend, owner_secret: bytes, wallet: Wallet | None = None) -> None:
        """Open the store with `owner_secret_of(wallet)` and that wallet, or with a key file's secret alone.

        Raises Refused `database.*`, with `database.foreign` if the secret is not the owner's.
        """
        self.backend = backend
        self._generations: Callable[[], Generations] = (
            Generations if wallet is None else lambda: wallet.generations
        )
        with backend.connection() as connection:
            row = connection.execute(DATABASE_KEY.select()).first()
        if row is None:
            raise Refused("database.missing", f"{backend.name}: the key store has no database key")
        if row.version > KEY_STORE_VERSION:
            raise Refused(
                "database.newer_version", f"{backend.name}: the key store has version {row.version}"
            )
        try:
            database_key = boxes.unlock(_derive(owner_secret, "wrapping"), row.wrapped)
        except Refused:
            raise Refused(
                "database.foreign", f"{backend.name}: this wallet does not open the database"
            ) from None
        self.database_id: str = row.database_id
        self.institution_key = Key(INSTITUTION_KEY_ID, _derive(database_key, "values"), self._generations)
        """The key for values that belong to no patient."""
        self._lookup_mac = hmac.new(_derive(database_key, "lookup"), digestmod="sha256")
        self._wrapping_key = _derive(database_key, "patient keys")

    def lookup(self, purpose: str, *parts: bytes | str | int) -> bytes:
        """Return a 16-byte keyed hash (HMAC-SHA-256) of the parts, which differs for each purpose."""
        mac = self._lookup_mac.copy()  # Unlike `hmac.digest`, this keeps the GIL, which is slow to get back.
        mac.update(codec.encode((purpose, *parts)))
        return mac.digest()[:HASH_BYTES]

    def of_patient(self, patient: PatientRef) -> Key | None:
        """Return a patient's key, or None if they have none."""
        return self._find(_BY_PATIENT, patient)

    def of_patients(self, patients: Sequence[PatientRef]) -> dict[PatientRef, Key]:
        """Return the keys of those of the patients who have one, with one query."""
        with self.backend.connection() as connection:
            rows = direct.execute(connection, _BY_PATIENTS, {"some": list(patients)}).all()
        return {row.patient: self._unwrap(row) for row in rows}

    def by_id(self, key_id: bytes) -> Key | None:
        """Return the key with an id, or None if it has been destroyed."""
        return self.institution_key if key_id == INSTITUTION_KEY_ID else self._find(_BY_ID, key_id)

    def require(self, patient: PatientRef) -> Key:
        """Return a patient's key, and create it first if they have none."""
        while (key := self.of_patient(patient)) is None:
            self.create([patient])
        return key

    def create(self, patients: Iterable[PatientRef]) -> None:
        """Create keys for those of the patients who have none, in one durable transaction."""
        rows = [
            {
                "patient": patient,
                "id": secrets.token_bytes(KEY_ID_BYTES),
                "wrapped": boxes.lock(self._wrapping_key, secrets.token_bytes(boxes.CIPHER_KEY_BYTES)),
            }
            for patient in patients
        ]
        if rows:
            with self.backend.transaction(write=True) as connection:
                connection.execute(self.backend.insert(PATIENT_KEYS).on_conflict_do_nothing(), rows)

    def destroy(self, patient: PatientRef) -> None:
        """Destroy a patient's key. Raises Refused `database.locked` if a reader keeps it in the write-ahead log."""
        with self.backend.transaction(write=True) as connection:
            key_id = sa.select(PATIENT_KEYS.c.id).where(PATIENT_KEYS.c.patient == patient)
            connection.execute(DESTROYED_KEYS.insert().from_select(["id"], key_id))
            connection.execute(PATIENT_KEYS.delete().where(PATIENT_KEYS.c.patient == patient))
        if not self.backend.scrub(LOCK_TIMEOUT_S):
            raise Refused("database.locked", f"{self.backend.name}: a reader prevents the key's destruction")

    def destroyed(self) -> set[bytes]:
        """Return the ids of the keys that have been destroyed since the key store's backup was last replaced."""
        with self.backend.connection() as connection:
            return set(connection.execute(DESTROYED_KEYS.select()).scalars())

    def forget_destroyed(self, key_ids: Iterable[bytes]) -> None:
        """Record that no backup contains these keys any more."""
        if rows := [{"key_id": key_id} for key_id in key_ids]:
            with self.backend.transaction(write=True) as connection:
                connection.execute(
                    DESTROYED_KEYS.delete().where(DESTROYED_KEYS.c.id == sa.bindparam("key_id")), rows
                )

    def _find(self, statement: sa.Executable, lookup_value: bytes) -> Key | None:
        with self.backend.connection() as connection:
            row = direct.execute(connection, statement, {"value": lookup_value}).first()
        return None if row is None else self._unwrap(row)

    def _unwrap(self, row: sa.Row[Any]) -> Key:
        try:
            return Key(row.id, boxes.unlock(self._wrapping_key, row.wrapped), self._generations)
        except Refused:
            raise Refused("database.damaged", f"{self.backend.name}: a patient's key is corrupt") from None


def _derive(secret: bytes, purpose: str) -> bytes:
    return hmac.digest(secret, f"consilium/database/1/{purpose}".encode(), "sha256")
