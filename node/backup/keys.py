"""The recovery key, which stays offline, and the backup key that the institution keeps.

The key pairs are derived from the recovery key. The institution holds the public halves of the encryption pairs and
all of the signing pair, so it can write and verify backups but cannot read them. A backup contains the wallet, so it is
encrypted with X25519 and ML-KEM-768. A backup key from release 0.4.0 or earlier has only an X25519 key.
"""

from __future__ import annotations

import hmac
import re
import secrets
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from consilium.client.crypto import boxes, hybrid
from consilium.config.sections import Config
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.runtime import files

RECOVERY_PREFIX: Final = "consilium-recovery-key-1:"
BACKUP_PREFIX: Final = "consilium-backup-key-1:"
HYBRID_BACKUP_PREFIX: Final = "consilium-backup-key-2:"
HYBRID_MAGIC: Final = b"consilium/backup/hybrid/1"
"""The prefix of a hybrid ciphertext, and its HPKE `info`. A sealed box begins with a random key."""
KEY_BYTES: Final = 32
SEARCHED_FILES_MAX: Final = 100


class BackupKeys(NamedTuple):
    """The keys of a backup target. The two secrets are present only if they come from the recovery key."""

    recipient: bytes
    signing_seed: bytes
    secret: bytes | None = None
    hybrid_recipient: bytes = b""
    hybrid_secret: hybrid.HybridKey | None = None

    def __repr__(self) -> str:
        return f"BackupKeys({self.recipient.hex()[:16]})"

    @property
    def signing(self) -> SigningKey:
        """The key that signs every object."""
        return SigningKey(self.signing_seed)

    def encrypt(self, plaintext: bytes) -> bytes:
        """Encrypt to the recovery key."""
        if self.hybrid_recipient:
            return HYBRID_MAGIC + hybrid.seal_to(self.hybrid_recipient, plaintext, HYBRID_MAGIC)
        return boxes.seal_to(self.recipient, plaintext)

    def decrypt(self, ciphertext: bytes) -> bytes:
        """Decrypt the result of `encrypt`. Raises Refused `backup.wrong_key`."""
        if self.secret is None:
            raise Refused("backup.wrong_key", "only the recovery key decrypts a backup")
        try:
            if self.hybrid_secret is not None and ciphertext.startswith(HYBRID_MAGIC):
                return self.hybrid_secret.open(ciphertext.removeprefix(HYBRID_MAGIC), HYBRID_MAGIC)
            return boxes.open_sealed(boxes.BoxKey(self.recipient, self.secret), ciphertext)
        except Refused:
            raise Refused(
                "backup.wrong_key", "the backup was encrypted with a different recovery key"
            ) from None


def create_recovery_key(path: Path) -> None:
    """Write a new recovery key to a new file."""
    files.create_secret(path, RECOVERY_PREFIX + secrets.token_hex(KEY_BYTES))


def find_recovery_keys(config: Config, recorded_path: str) -> list[Path]:
    """Return the recovery keys at the recorded path, in the node's folder and in the current folder. This blocks."""
    candidate_paths = {Path(recorded_path)} if recorded_path else set()
    for folder in (config.folder, Path()):
        candidate_paths.update(islice(folder.glob("*.key"), SEARCHED_FILES_MAX))

    def is_recovery_key(path: Path) -> bool:
        with suppress(Refused, OSError):
            raw = files.read_bounded(path, files.SECRET_FILE_BYTES_MAX) if files.is_file(path) else b""
            return raw.lstrip().startswith(RECOVERY_PREFIX.encode())
        return False

    return sorted({path.resolve() for path in candidate_paths if is_recovery_key(path)})


def load_recovery_key(path: Path) -> BackupKeys:
    """Read a recovery key. Its file's mode is not checked, because removable media often have no modes."""
    text = files.read_bounded(path, files.SECRET_FILE_BYTES_MAX).decode("ascii", "replace")
    seed = _parse(path, text, RECOVERY_PREFIX, KEY_BYTES)
    encryption_seed, signing_seed, hybrid_seed = (
        hmac.digest(seed, f"consilium/backup/2/{purpose}".encode(), "sha256")
        for purpose in ("encryption", "signing", "hybrid")
    )
    hybrid_key = hybrid.HybridKey(hybrid_seed)
    return BackupKeys(
        boxes.box_key_of(encryption_seed).public, signing_seed, encryption_seed, hybrid_key.public, hybrid_key
    )


def save_backup_key(path: Path, keys: BackupKeys) -> None:
    """Write the keys that the institution keeps."""
    text = f"{HYBRID_BACKUP_PREFIX}{(keys.recipient + keys.signing_seed + keys.hybrid_recipient).hex()}\n"
    files.write_atomically(path, text.encode(), files.SECRET_MODE)


def load_backup_key(path: Path) -> BackupKeys:
    """Read the keys that the institution keeps. Raises Refused `config.*` or `backup.wrong_key`."""
    text = files.read_secret(path)
    if text.lstrip().startswith(BACKUP_PREFIX):
        raw = _parse(path, text, BACKUP_PREFIX, 2 * KEY_BYTES)
    else:
        raw = _parse(path, text, HYBRID_BACKUP_PREFIX, 2 * KEY_BYTES + hybrid.PUBLIC_KEY_BYTES)
    return BackupKeys(raw[:KEY_BYTES], raw[KEY_BYTES : 2 * KEY_BYTES], hybrid_recipient=raw[2 * KEY_BYTES :])


def is_classical(path: Path) -> bool:
    """Return whether a file holds a backup key without ML-KEM. It is False for a missing or damaged file."""
    try:
        return not load_backup_key(path).hybrid_recipient
    except Refused:
        return False


def _parse(path: Path, text: str, prefix: str, key_bytes: int) -> bytes:
    match = re.fullmatch(f"{prefix}([0-9a-fA-F]{{{2 * key_bytes}}})", "".join(text.split()))
    if match is None:
        raise Refused(
            "backup.wrong_key", f"{path}: expected `{prefix}` and {2 * key_bytes} hexadecimal digits"
        )
    return bytes.fromhex(match[1])
