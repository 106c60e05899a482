"""The small file in the data folder that records the newest backup and the newest verified one."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from consilium.config.layout import wallet_path
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, read_bounded, write_atomically

FILE: Final = "backup.json"
RESTORED_FILE: Final = "database.restored"
"""A marker in the data folder: the node has not yet applied the ledger's erasures to the restored database."""
EARLIER_ERASURES_FILE: Final = "earlier-erasures.applied"
"""A marker in the data folder: the node has completed the erasures that releases before 0.5.0 applied in part."""
BYTES_MAX: Final = 16 * 1024 * 1024
HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
OVERDUE_MS: Final = 26 * HOUR_MS
"""The age at which a backup is overdue. It gives a daily backup two hours to finish."""
VERIFICATION_DUE_MS: Final = 7 * DAY_MS - 12 * HOUR_MS
"""The age at which a nightly job verifies again. That is the seventh night, even if the job starts a little early."""
VERIFICATION_OVERDUE_MS: Final = 8 * DAY_MS


class BackupStatus(msgspec.Struct, frozen=True):
    """The state of an institution's backups. Times are Unix milliseconds, and 0 means never.

    Attributes:
        newest: The id of the newest backup.
        newest_ms: When that backup was taken.
        verified: The id of the newest backup that passed verification.
        verified_ms: When that backup was taken, so that verifying an old backup again does not make it look recent.
        damaged: The names of the objects that the last verification found damaged or missing.
        keys: The `keys_digest` of the newest backup.
        journaled: The tables whose journal continues the newest backup, each with the version of its store.
        recovery_key: Where `consilium backup init` last found or wrote the recovery key, which must not stay there.
    """

    newest: str = ""
    newest_ms: int = 0
    verified: str = ""
    verified_ms: int = 0
    damaged: tuple[str, ...] = ()
    keys: str = ""
    journaled: dict[str, int] = {}
    recovery_key: str = ""

    @property
    def latest_ms(self) -> int:
        """When the newest known backup was taken. After a restore, only a verification may have found one."""
        return max(self.newest_ms, self.verified_ms)


def read_status(data_dir: Path) -> BackupStatus:
    """Return the recorded status. A missing or unreadable file means that no backup is known."""
    try:
        return msgspec.json.decode(read_bounded(data_dir / FILE, BYTES_MAX), type=BackupStatus)
    except Refused, msgspec.DecodeError:
        return BackupStatus()


def overdue(config: Config, now_ms: int) -> str:
    """Return a warning if the newest backup or the newest verified one is too old, or an empty string.

    The first backup must be taken and verified within OVERDUE_MS of the time when the backup key was written.
    """
    if not config.backup.target:
        return ""
    status, hours = read_status(config.data_dir), OVERDUE_MS // HOUR_MS
    if not status.verified_ms:
        with suppress(OSError):
            key_written_ms = (config.folder / config.backup.key_file).stat().st_mtime_ns // 1_000_000
            if now_ms - key_written_ms <= OVERDUE_MS:
                return ""
        return f"a backup is overdue: none from the last {hours} hours has been verified"
    if now_ms - status.latest_ms > OVERDUE_MS:
        return f"a backup is overdue: none has been taken in the last {hours} hours"
    if now_ms - status.verified_ms > VERIFICATION_OVERDUE_MS:
        return f"a backup is overdue: none from the last {VERIFICATION_OVERDUE_MS // DAY_MS} days has been verified"
    return ""


def is_verification_due(config: Config, now_ms: int) -> bool:
    """Return whether a week has passed without a verified backup, or the last verification found damage."""
    status = read_status(config.data_dir)
    return bool(status.damaged) or not 0 <= now_ms - status.verified_ms < VERIFICATION_DUE_MS


def not_configured(config: Config, now_ms: int) -> str:
    """Return a warning if an institution's node has no backup target after its first day, or an empty string.

    The node's age is the time since its genesis file was written or copied to this machine.
    """
    if config.backup.target or config.backup.external or not exists(wallet_path(config)):
        return ""
    try:
        age_ms = now_ms - config.genesis_path.stat().st_ctime_ns // 1_000_000
    except OSError:
        return ""
    return "backups are not set up" if age_ms > OVERDUE_MS else ""


def keys_digest(config: Config) -> str:
    """Return a digest of the wallet file and the node key file. It skips a file that cannot be read."""
    digest = hashlib.sha256()
    for path in (wallet_path(config), config.key_path):
        with suppress(Refused):
            digest.update(hashlib.sha256(read_bounded(path, BYTES_MAX)).digest())
    return digest.hexdigest()


def lacks_keys(config: Config) -> str:
    """Return a warning if the wallet or the node key has changed since the newest backup, or an empty string."""
    saved_digest = read_status(config.data_dir).keys if config.backup.target else ""
    if not saved_digest or saved_digest == keys_digest(config):
        return ""
    return "a backup is overdue: the wallet or the node key has changed since the newest one"


def update_status(data_dir: Path, **changes: object) -> None:
    """Change fields of the recorded status. The caller must hold the backup lock."""
    status = msgspec.structs.replace(read_status(data_dir), **changes)
    write_atomically(data_dir / FILE, msgspec.json.encode(status) + b"\n")
