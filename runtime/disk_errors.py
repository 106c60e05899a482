"""What the system answers when a disk does not do as it is told, in the catalogue's words.

A disk that is full, read-only or out of reach says nothing about what lies on it. Whoever took that for damage would
advise a sound institution to throw its data away, so each cause has a code of its own, and `store.corrupt` is left for
bytes that are not what was written.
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
"""By what the system says. The last three are said by disks on a network."""
OF_ANYTHING: Final = frozenset(
    (errno.EACCES, errno.EPERM, errno.ENOMEM, errno.ENXIO, errno.ENODEV, errno.ENOTCONN, errno.ETIMEDOUT)
)
"""Said of sockets and processes too: of a disk only where a file is named."""
_SAID: Final = {os.strerror(number): code for number, code in CODES.items()}


def code_in(text: str) -> str | None:
    """The code for what a library says in place of an error's number: its text ends with the system's words."""
    return next((code for said, code in _SAID.items() if text.rstrip().endswith(said)), None)


def refusal_of(error: BaseException, place: Path | None = None) -> Refused | None:
    """An error of the system as a refusal, where it is a disk's; None for every other."""
    if not isinstance(error, OSError) or error.errno not in CODES:
        return None
    named = place if error.filename is None else error.filename
    if named is None and error.errno in OF_ANYTHING:
        return None
    words = error.strerror or str(error)
    return Refused(CODES[error.errno], words if named is None else f"{_text(named)}: {words}")


@contextmanager
def told(place: Path) -> Iterator[None]:
    """Let what a disk refuses within be a refusal that names it."""
    try:
        yield
    except OSError as error:
        refusal = refusal_of(error, place)
        if refusal is None:
            raise
        raise refusal from None


def failed(place: Path, doing: str, error: OSError) -> InvariantBroken:
    """What ends a running node whose disk fails while it writes or reads at `place`."""
    refusal = refusal_of(error, place)
    said = f"{place}: failed while {doing}: {error.strerror or error}"
    return InvariantBroken(said) if refusal is None else StoreFailed(refusal.code, said)


def damage(broken: InvariantBroken) -> Refused:
    """Why a store cannot be opened that broke while it was looked at: damage, unless its disk has said otherwise."""
    return Refused(broken.code if isinstance(broken, StoreFailed) else "store.corrupt", str(broken))


def _text(name: object) -> str:
    return os.fsdecode(name) if isinstance(name, bytes) else str(name)
