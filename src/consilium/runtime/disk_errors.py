"""Map the operating system's disk errors to catalogue error codes.

A full, read-only or unreachable disk does not mean that its data is damaged, and treating it so could lead an
operator to discard good data. Each cause therefore has its own code, and `store.corrupt` is reserved for data that
has changed.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from consilium.ledger.errors import InvariantBroken, Refused, StoreFailed

CODES: Final = {
    errno.ENOSPC: "store.full",
    errno.EDQUOT: "store.full",
    errno.EFBIG: "store.full",
    errno.EROFS: "store.read_only",
    errno.EACCES: "store.no_rights",
    errno.EPERM: "store.no_rights",
    errno.EMFILE: "store.too_many_files",
    errno.ENFILE: "store.too_many_files",
    errno.ENOMEM: "store.no_memory",
    errno.EIO: "store.io_error",
    errno.ENXIO: "store.io_error",
    errno.ENODEV: "store.io_error",
    errno.ESTALE: "store.io_error",
    errno.ENOTCONN: "store.io_error",
    errno.ETIMEDOUT: "store.io_error",
}
"""The error code for each errno. The last three come from network file systems."""
AMBIGUOUS_ERRNOS: Final = frozenset(
    (errno.EACCES, errno.EPERM, errno.ENOMEM, errno.ENXIO, errno.ENODEV, errno.ENOTCONN, errno.ETIMEDOUT)
)
"""Errors that sockets and processes also produce. They count as disk errors only if a file is named."""
_CODES_BY_MESSAGE: Final = {os.strerror(error_number): code for error_number, code in CODES.items()}


def code_in(message: str) -> str | None:
    """Return the error code for a library message that ends with the system's error text, or None."""
    return next(
        (
            code
            for system_message, code in _CODES_BY_MESSAGE.items()
            if message.rstrip().endswith(system_message)
        ),
        None,
    )


def refusal_of(error: BaseException, path: Path | None = None) -> Refused | None:
    """Convert a disk-related OSError to `Refused`. Return None for any other error."""
    if not isinstance(error, OSError) or error.errno not in CODES:
        return None
    file_name = path if error.filename is None else error.filename
    if file_name is None and error.errno in AMBIGUOUS_ERRNOS:
        return None
    reason = error.strerror or str(error)
    return Refused(CODES[error.errno], reason if file_name is None else f"{_text(file_name)}: {reason}")


@contextmanager
def translate_disk_errors(path: Path) -> Iterator[None]:
    """Convert disk errors in the block to `Refused`, naming `path` if the error has no file name."""
    try:
        yield
    except OSError as error:
        refusal = refusal_of(error, path)
        if refusal is None:
            raise
        raise refusal from None


def failed(path: Path, activity: str, error: OSError) -> InvariantBroken:
    """Return the fatal error for a running node whose disk failed while it was reading or writing `path`."""
    refusal = refusal_of(error, path)
    message = f"{path}: failed while {activity}: {error.strerror or error}"
    return InvariantBroken(message) if refusal is None else StoreFailed(refusal.code, message)


def damage(error: InvariantBroken) -> Refused:
    """Convert a failure while opening a store to `Refused`: the disk's error code if there is one, or else
    `store.corrupt`.
    """
    return Refused(error.code if isinstance(error, StoreFailed) else "store.corrupt", str(error))


def _text(file_name: object) -> str:
    return os.fsdecode(file_name) if isinstance(file_name, bytes) else str(file_name)
