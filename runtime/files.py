"""Small files beside a node's stores: keys and tokens that only their owner may read, notes written in one step.

A secret file that others can read is refused, not repaired: whoever could read it may have done so already. A group
that nobody else is in may read it. Kubernetes opens a pod's files to such a one (`fsGroup`) when it mounts them: those
of a volume get the mode 0660, those of a Secret 0440.
"""

from __future__ import annotations

import fcntl
import grp
import os
import pwd
import secrets
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypeAlias

from consilium.ledger.crypto import SEED_BYTES, SigningKey
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors
from consilium.runtime.encodings import as_utf8

SECRET_FILE_BYTES_MAX: Final = 4_096
TOKEN_BYTES: Final = 32
TOKEN_CHARS_MIN: Final = 32
TOKEN_CHARS_MAX: Final = 256
SECRET_MODE: Final = 0o600
NAMES_OF_DISKS: Final = frozenset(("lost+found", ".snapshot", ".zfs"))
"""What a disk has at its root though nobody has put anything there."""

Mark: TypeAlias = tuple[int, int, int]
"""By which a file is known to have changed."""


def read_bounded(path: Path, bytes_max: int) -> bytes:
    """A file's bytes. Raises Refused `config.missing`, `config.unreadable`, `config.malformed` (too long), and the
    codes of `runtime.disk_errors`."""
    try:
        with path.open("rb") as file:
            raw = file.read(bytes_max + 1)
    except FileNotFoundError:
        raise Refused("config.missing", f"{path}: there is no such file{unmounted(path.parent)}") from None
    except PermissionError as error:
        raise Refused("config.unreadable", f"{path}: {error.strerror}") from None
    except OSError as error:
        told = disk_errors.refusal_of(error, path)
        raise told or Refused("config.unreadable", f"{path}: {error.strerror}") from None
    if len(raw) > bytes_max:
        raise Refused("config.malformed", f"{path}: more than {bytes_max} bytes")
    return raw


@contextmanager
def alone(folder: Path) -> Iterator[None]:
    """Hold a folder against others who change a file in it by reading it, and writing all of it anew: of two who do so
    at once, the second must see what the first wrote."""
    opened = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(opened, fcntl.LOCK_EX)
        yield
    finally:
        os.close(opened)


def write_atomically(path: Path, raw: bytes, mode: int = 0o644) -> None:
    """Replace a file: readers see the old bytes or the new ones, and after a crash one of both is there."""
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    try:
        _create(temporary, raw, mode)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    sync_folder(path.parent)


def mark(path: Path) -> Mark:
    """What a file, or a folder's list of names, has otherwise once it was changed. Raises OSError."""
    found = path.stat()
    return found.st_mtime_ns, found.st_size, found.st_ino


def create_secret(path: Path, text: str) -> None:
    """Write a new file that its owner alone may read. Raises FileExistsError: a secret is never overwritten."""
    _create(path, f"{text}\n".encode("ascii"), SECRET_MODE)
    sync_folder(path.parent)


def read_secret(path: Path) -> str:
    """A secret file's text. Raises Refused `config.insecure_file` where others than its owner could read it."""
    raw = read_bounded(path, SECRET_FILE_BYTES_MAX)
    found = path.stat()
    mode = stat.S_IMODE(found.st_mode)
    if mode & 0o007 or (mode & 0o070 and not _is_own_group(found.st_gid)):
        raise Refused("config.insecure_file", f"{path}: mode {mode:04o}; expected {SECRET_MODE:04o}")
    try:
        return as_utf8(raw).decode("ascii").strip()
    except UnicodeDecodeError:
        raise Refused("config.malformed_secret", f"{path}: not ASCII text") from None


def _is_own_group(group: int) -> bool:
    """Whether this process is in a group that, as far as this machine knows, nobody else is in: one without a name, or
    with that of the user. Root's never counts."""
    if group == 0 or group not in (os.getegid(), *os.getgroups()):
        return False
    user = os.geteuid()
    others = {known.pw_name for known in pwd.getpwall() if known.pw_gid == group and known.pw_uid != user}
    try:
        own = pwd.getpwuid(user).pw_name
    except KeyError:
        own = ""
    try:
        named = grp.getgrgid(group)
    except KeyError:
        return not others
    return named.gr_name == own and not others and {*named.gr_mem} <= {own}


def create_node_key(path: Path) -> SigningKey:
    """Make a node's key pair and keep its seed at `path`, in hexadecimal."""
    seed = secrets.token_bytes(SEED_BYTES)
    create_secret(path, seed.hex())
    return SigningKey(seed)


def load_node_key(path: Path) -> SigningKey:
    """The key pair of a seed file. Raises Refused `config.*`; the message never shows what the file holds."""
    text = read_secret(path)
    try:
        seed = bytes.fromhex(text)
    except ValueError:
        seed = b""
    if len(seed) != SEED_BYTES:
        raise Refused("config.malformed_secret", f"{path}: expected {2 * SEED_BYTES} hexadecimal digits")
    return SigningKey(seed)


def create_token(path: Path) -> str:
    """Make the bearer token of the RPC's privileged methods."""
    token = secrets.token_hex(TOKEN_BYTES)
    create_secret(path, token)
    return token


def load_token(path: Path) -> str:
    """The bearer token. Raises Refused `config.*`; the message never shows what the file holds."""
    token = read_secret(path)
    if not TOKEN_CHARS_MIN <= len(token) <= TOKEN_CHARS_MAX or not token.isprintable() or " " in token:
        expected = f"expected {TOKEN_CHARS_MIN} to {TOKEN_CHARS_MAX} printable characters without spaces"
        raise Refused("config.malformed_secret", f"{path}: {expected}")
    return token


def _create(path: Path, raw: bytes, mode: int) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "wb") as file:
        file.write(raw)
        file.flush()
        os.fsync(file.fileno())


def names_in(folder: Path) -> list[str]:
    """What a folder holds; nothing where there is none."""
    try:
        return os.listdir(folder)
    except FileNotFoundError:
        return []


def unmounted(folder: Path) -> str:
    """What to say beside "nothing is there" where a disk that is not mounted explains it: of the innermost folder that
    is there, where that is empty."""
    try:
        while not folder.exists():
            folder = folder.parent
        return "" if names_in(folder) else f"; {folder} is empty, as it is while its disk is not mounted"
    except OSError:
        return ""


def sync_folder(folder: Path) -> None:
    """Make the names in a folder durable."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
