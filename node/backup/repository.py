"""The objects at a backup target, and their signed framing.

    magic (7 bytes), version (u8), signature (64 bytes), a MessagePack body

The signature covers the object's name and body. Fields named `sealed` are encrypted to the recovery key. The other
fields hold no personal data, and let the institution verify and prune its backups without that key.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from enum import IntEnum
from typing import Final

import msgspec

from consilium.config.loader import Config
from consilium.config.outbound import outbound_of
from consilium.ledger.crypto import Digest, Tag, verify
from consilium.ledger.errors import Refused
from consilium.node.backup.keys import BackupKeys, load_backup_key
from consilium.node.backup.targets import OBJECT_BYTES_MAX, Target, open_target

MAGIC: Final = b"cnslrep"
VERSION: Final = 1
IDENTITY: Final = "repository"
MANIFESTS: Final = "backups"
PACKS: Final = "packs"
KEYS: Final = "keys"
JOURNAL: Final = "journal"
JOURNAL_HEAD: Final = "journal-head"

_HEADER: Final = MAGIC + bytes((VERSION,))
_BODY_START: Final = len(_HEADER) + 64
_TAG: Final = Tag("consilium/backup-object/1")
_MANIFEST_NAME: Final = re.compile(rf"{MANIFESTS}/([0-9]{{1,18}})")


class Section(IntEnum):
    """The sections of an institution's backup. A pack holds items of only one section."""

    FOLDER = 1
    DATA = 2
    CHAIN = 3
    VAULT = 4
    SHARES = 5
    DATABASE = 6


class Identity(msgspec.Struct, frozen=True):
    """Marks a target as the backup of one database."""

    database_id: str


class Pack(msgspec.Struct, frozen=True):
    """An immutable list of backup items, which several backups can share."""

    sealed: bytes


class PackUse(msgspec.Struct, frozen=True, array_like=True):
    """The items of a pack that belong to a backup. Bit `n % 8` of byte `n // 8` in `live` selects item `n`.

    `size` is the number of bytes of all its items, and `live_size` that of the selected ones.
    """

    id: bytes
    section: Section
    size: int
    live_size: int
    live: bytes

    @property
    def name(self) -> str:
        """The name of the pack's object."""
        return pack_name(self.id)

    def has(self, position: int) -> bool:
        """Return whether an item belongs to the backup."""
        return bool(self.live[position >> 3] >> (position & 7) & 1)


class Manifest(msgspec.Struct, frozen=True):
    """The manifest of one backup.

    `journal` is the last journal segment that the backup includes, and `sealed` is the encrypted description of the
    database's tables.
    """

    id: int
    time_ms: int
    chain_id: bytes
    height: int
    journal: int
    packs: list[PackUse]
    sealed: bytes


def encode(value: object) -> bytes:
    """Encode a value as MessagePack."""
    return msgspec.msgpack.encode(value, enc_hook=_plain_name)


def _plain_name(value: object) -> str:
    """Convert the name of a table or column, which SQLAlchemy stores as a subclass of `str`."""
    if not isinstance(value, str):
        raise TypeError(f"a backup cannot store a value of the type {type(value).__name__}")
    return "".join(value)


def pack_name(pack_id: bytes) -> str:
    """Return the name of a pack's object."""
    return f"{PACKS}/{pack_id.hex()}"


def manifest_name(backup_id: int) -> str:
    """Return the name of a backup's manifest."""
    return f"{MANIFESTS}/{backup_id:08d}"


class Repository:
    """The signed objects at a target. Methods block, and raise Refused `backup.*`."""

    def __init__(self, target: Target, keys: BackupKeys) -> None:
        self.target = target
        self.keys = keys
        self.written_bytes = 0
        self._signing = keys.signing

    def write(self, name: str, value: msgspec.Struct) -> None:
        """Sign and store an object."""
        body = encode(value)
        if _BODY_START + len(body) > OBJECT_BYTES_MAX:
            raise Refused("codec.oversized", f"{name} would have more than {OBJECT_BYTES_MAX} bytes")
        self.target.put(name, _HEADER + self._signing.sign(_digest_to_sign(name, body)) + body)
        self.written_bytes += _BODY_START + len(body)

    def read[T](self, name: str, object_type: type[T]) -> T:
        """Return an object. Raises Refused `backup.missing` or `backup.damaged`."""
        raw = self.target.get(name)
        if raw is None:
            raise Refused("backup.missing", f"{name} is missing from {self.target}")
        body = memoryview(raw)[_BODY_START:]
        is_signed = len(raw) > _BODY_START and verify(
            self._signing.public, _digest_to_sign(name, body), raw[len(_HEADER) : _BODY_START]
        )
        if name == IDENTITY and raw.startswith(MAGIC) and raw[len(MAGIC) : len(_HEADER)] > bytes((VERSION,)):
            raise Refused("backup.newer_version", f"{self.target} has format version {raw[len(MAGIC)]}")
        if not raw.startswith(_HEADER) or not is_signed:
            raise Refused("backup.damaged", f"{name} in {self.target} does not match its signature")
        return msgspec.msgpack.decode(body, type=object_type)

    def read_intact[T](self, name: str, object_type: type[T], damage: dict[str, str]) -> T | None:
        """Return an object. If it is damaged or missing, add the error to `damage` and return None."""
        try:
            return self.read(name, object_type)
        except Refused as refusal:
            if not is_damage(refusal):
                raise
            damage[name] = refusal.detail
            return None

    def seal(self, value: object) -> bytes:
        """Encode a value, and encrypt it to the recovery key."""
        return self.keys.encrypt(encode(value))

    def unseal[T](self, ciphertext: bytes, value_type: type[T]) -> T:
        """Decrypt and decode the output of `seal`. This needs the recovery key."""
        return msgspec.msgpack.decode(self.keys.decrypt(ciphertext), type=value_type)

    def identity(self) -> Identity:
        """Return the target's identity. Raises Refused `backup.unreachable`, `backup.wrong_key` or `backup.damaged`."""
        try:
            return self.read(IDENTITY, Identity)
        except Refused as refusal:
            if is_damage(refusal) and self._has_signed_a_backup():
                raise Refused(
                    "backup.damaged", f"{refusal.detail}; run `consilium backup init` again to repair it"
                ) from None
            if refusal.code == "backup.missing":
                raise Refused("backup.unreachable", f"{self.target} holds no backups") from None
            if refusal.code == "backup.damaged":
                raise Refused("backup.wrong_key", f"this key did not sign {self.target}/{IDENTITY}") from None
            raise

    def _has_signed_a_backup(self) -> bool:
        return any(self.read_intact(manifest_name(backup_id), Manifest, {}) for backup_id in self.backups())

    def require_owner(self, database_id: str) -> None:
        """Check that the target belongs to this database. Raises Refused `backup.*`."""
        if self.identity().database_id != database_id:
            raise Refused("backup.foreign", str(self.target))

    def backups(self) -> list[int]:
        """Return the ids of all backups, oldest first."""
        matches = map(_MANIFEST_NAME.fullmatch, self.target.names(MANIFESTS))
        return sorted(int(match[1]) for match in matches if match)

    def manifest(self, backup_id: int) -> Manifest:
        """Return a backup's manifest."""
        return self.read(manifest_name(backup_id), Manifest)


def is_damage(refusal: Refused) -> bool:
    """Return whether an error concerns one object, and not the whole target."""
    return refusal.code in ("backup.missing", "backup.damaged")


@contextmanager
def open_repository(config: Config, keys: BackupKeys | None = None) -> Iterator[Repository]:
    """Open the configured target, by default with the institution's backup key."""
    if not config.backup.target:
        raise Refused("backup.not_configured", f"{config.folder}: [backup] target is empty")
    keys = keys or load_backup_key(config.folder / config.backup.key_file)
    with closing(open_target(config.backup, config.folder, outbound_of(config))) as target:
        yield Repository(target, keys)


def _digest_to_sign(name: str, body: bytes | memoryview) -> Digest:
    return _TAG.digest(hashlib.sha256(body).digest(), name.encode())
