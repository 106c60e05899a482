"""Read and write a node's small files: owner-only keys and tokens, and atomically replaced files.

A secret file that others can read is rejected rather than repaired, because it may already have leaked. Group
access is allowed if the group has no other members. Kubernetes mounts a pod's files with such a group (`fsGroup`),
using mode 0660 for a volume and 0440 for a Secret.
"""

from __future__ import annotations

import fcntl
import fnmatch
import grp
import os
import pwd
import re
import secrets
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

from consilium.ledger.crypto import SEED_BYTES, SigningKey
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors
from consilium.runtime.encodings import as_utf8
from consilium.runtime.path_checks import exists as exists, is_dir as is_dir, is_file as is_file

SECRET_FILE_BYTES_MAX: Final = 4_096
ENCRYPTED_KEY_MARK: Final = "encrypted-1"
TOKEN_BYTES: Final = 32
TOKEN_CHARS_MIN: Final = 32
TOKEN_CHARS_MAX: Final = 256
SECRET_MODE: Final = 0o600
NAMES_OF_DISKS: Final = frozenset(("lost+found", ".snapshot", ".zfs"))
"""The entries that file systems create in the root of an empty disk."""

FileVersion: TypeAlias = tuple[int, int, int]
"""A file's modification time, size and inode, used to detect changes."""


def read_bounded(path: Path, bytes_max: int) -> bytes:
    """Read a file of at most `bytes_max` bytes.

    Raises:
        Refused: `config.missing`, `config.unreadable`, `config.malformed` if it is too large, or a code of
            `runtime.disk_errors`.
    """
    try:
        with path.open("rb") as file:
            raw = file.read(bytes_max + 1)
    except FileNotFoundError:
        raise Refused("config.missing", f"{path}: there is no such file{unmounted(path.parent)}") from None
    except IsADirectoryError:
        raise Refused("config.unreadable", f"{path} is a folder, but a file is needed") from None
    except PermissionError as error:
        raise Refused("config.unreadable", f"{path}: {error.strerror}") from None
    except OSError as error:
        disk_error = disk_errors.refusal_of(error, path)
        raise disk_error or Refused("config.unreadable", f"{path}: {error.strerror}") from None
    if len(raw) > bytes_max:
        raise Refused("config.malformed", f"{path}: more than {bytes_max} bytes")
    return raw


@contextmanager
def exclusive_folder_lock(folder: Path) -> Iterator[None]:
    """Hold an exclusive lock on a folder, so that concurrent read-modify-write updates of its files do not lose
    changes.
    """
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def write_atomically(path: Path, raw: bytes, mode: int = 0o644) -> None:
    """Replace a file atomically and durably: readers, and a restart after a crash, see either the old or the new
    contents.
    """
    temporary_path = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    try:
        _create(temporary_path, raw, mode)
        temporary_path.replace(path)
    finally:
        temporary_path.unlink(missing_ok=True)
    sync_folder(path.parent)


def change_marker(path: Path) -> FileVersion:
    """Return a marker that changes whenever a file, or a folder's list of names, changes. Raises OSError."""
    file_stat = path.stat()
    return file_stat.st_mtime_ns, file_stat.st_size, file_stat.st_ino


def create_secret(path: Path, text: str) -> None:
    """Create an owner-only secret file. Raises FileExistsError, because a secret is never overwritten."""
    _create(path, f"{text}\n".encode("ascii"), SECRET_MODE)
    sync_folder(path.parent)


def read_secret(path: Path) -> str:
    """Read a secret file. Raises `Refused` (`config.insecure_file`) if other users could read it."""
    raw = read_bounded(path, SECRET_FILE_BYTES_MAX)
    file_stat = path.stat()
    mode = stat.S_IMODE(file_stat.st_mode)
    if mode & 0o007 or (mode & 0o070 and not _is_own_group(file_stat.st_gid)):
        raise Refused("config.insecure_file", f"{path}: mode {mode:04o}; expected {SECRET_MODE:04o}")
    try:
        return as_utf8(raw).decode("ascii").strip()
    except UnicodeDecodeError:
        raise Refused("config.malformed_secret", f"{path}: not ASCII text") from None


def _is_own_group(group_id: int) -> bool:
    """Return whether this process belongs to the group and no other known user does.

    The group must be unnamed or have the user's name. Root's group never qualifies.
    """
    if group_id == 0 or group_id not in (os.getegid(), *os.getgroups()):
        return False
    user_id = os.geteuid()
    other_members = {
        account.pw_name
        for account in pwd.getpwall()
        if account.pw_gid == group_id and account.pw_uid != user_id
    }
    try:
        user_name = pwd.getpwuid(user_id).pw_name
    except KeyError:
        user_name = ""
    try:
        group_entry = grp.getgrgid(group_id)
    except KeyError:
        return not other_members
    return group_entry.gr_name == user_name and not other_members and {*group_entry.gr_mem} <= {user_name}


def create_node_key(path: Path) -> SigningKey:
    """Generate a node's key pair and save its seed at `path` in hexadecimal."""
    seed = secrets.token_bytes(SEED_BYTES)
    create_secret(path, seed.hex())
    return SigningKey(seed)


def load_node_key(path: Path) -> SigningKey:
    """Load a key pair from a plain seed file. Raises `Refused` (`config.*`) without revealing the contents."""
    text = read_secret(path)
    try:
        seed = bytes.fromhex(text)
    except ValueError:
        seed = b""
    if len(seed) != SEED_BYTES:
        raise Refused("config.malformed_secret", f"{path}: expected {2 * SEED_BYTES} hexadecimal digits")
    return SigningKey(seed)


class EncryptedKey(NamedTuple):
    """The contents of a node's encrypted key file, which `config.node_key_file` writes and opens."""

    public: bytes
    ciphertext: bytes


def read_encrypted_key(path: Path) -> EncryptedKey | None:
    """Read a node's key file, and return None if it is not encrypted. Raises `Refused` (`config.*`)."""
    text = read_secret(path)
    if not text.startswith(ENCRYPTED_KEY_MARK):
        return None
    if (match := re.fullmatch(ENCRYPTED_KEY_MARK + " ([0-9a-f]{64}) ([0-9a-f]{144})", text)) is None:
        raise Refused("config.malformed_secret", f"{path}: the encrypted key is damaged")
    return EncryptedKey(*map(bytes.fromhex, match.groups()))


def load_node_public_key(path: Path) -> bytes:
    """Return the public key in a node's key file, which needs no passphrase. Raises `Refused` (`config.*`)."""
    return (read_encrypted_key(path) or load_node_key(path)).public


def create_token(path: Path) -> str:
    """Generate and save the bearer token for privileged RPC methods."""
    token = secrets.token_hex(TOKEN_BYTES)
    create_secret(path, token)
    return token


def load_token(path: Path) -> str:
    """Load the RPC bearer token. Raises `Refused` (`config.*`) without revealing the contents."""
    token = read_secret(path)
    if not TOKEN_CHARS_MIN <= len(token) <= TOKEN_CHARS_MAX or not token.isprintable() or " " in token:
        requirement = f"expected {TOKEN_CHARS_MIN} to {TOKEN_CHARS_MAX} printable characters without spaces"
        raise Refused("config.malformed_secret", f"{path}: {requirement}")
    return token


def _create(path: Path, raw: bytes, mode: int) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "wb") as file:
        file.write(raw)
        file.flush()
        os.fsync(file.fileno())


def names_in(folder: Path) -> list[str]:
    """Return the names in a folder, or an empty list if it does not exist."""
    try:
        return os.listdir(folder)
    except FileNotFoundError:
        return []


def paths_in(folder: Path, pattern: str) -> list[Path]:
    """Return the sorted paths in a folder whose names match a pattern, such as `*.json`.

    Raises:
        OSError: If the folder exists but cannot be listed, where `Path.glob` would find nothing.
    """
    names = names_in(folder) if is_dir(folder) else []
    return [folder / name for name in sorted(fnmatch.filter(names, pattern))]


def files_below(folder: Path, *, skips_hidden: bool = False) -> Iterator[Path]:
    """Yield a folder's files by name, and then those of its subfolders, apart from `NAMES_OF_DISKS`.

    A link to a folder is not followed. If its target is elsewhere or is skipped, the link is yielded like a file, so
    that the caller can report it.

    Raises:
        OSError: If a folder cannot be listed, which `os.walk` and `Path.rglob` would skip.
    """

    def fail(error: OSError) -> None:
        raise error

    def wanted(names: list[str]) -> list[str]:
        return sorted(name for name in names if not (skips_hidden and name.startswith(".")))

    def is_visited(target: Path) -> bool:
        if not target.is_relative_to(root):
            return False
        names = list(target.relative_to(root).parts)
        return len(wanted(names)) == len(names) and NAMES_OF_DISKS.isdisjoint(names)

    root = folder.resolve()
    for parent, subfolder_names, names in folder.walk(on_error=fail):
        subfolder_names[:] = [name for name in wanted(subfolder_names) if name not in NAMES_OF_DISKS]
        for path in (parent / name for name in wanted(names)):
            if not (os.path.isdir(path) and is_visited(path.resolve())):
                yield path


def unmounted(folder: Path) -> str:
    """Return a hint about an unmounted disk if the nearest existing folder of a missing path is empty, or else an
    empty string.
    """
    try:
        while not exists(folder):
            folder = folder.parent
        return "" if names_in(folder) else f"; {folder} is empty, as it is while its disk is not mounted"
    except OSError:
        return ""


def sync_folder(folder: Path) -> None:
    """Sync a folder, so that changes to its entries survive a crash."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
