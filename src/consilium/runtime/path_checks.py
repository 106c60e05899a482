"""Check paths, and raise the I/O errors that the methods of `Path` hide since Python 3.14.

`runtime.files` offers these functions too. Code that the help loads imports them from here, without the cryptography.
"""

from __future__ import annotations

import errno
import stat
from pathlib import Path


def exists(path: Path) -> bool:
    """Return whether a path exists. Raises OSError if that is unknown, where `Path.exists` would return False."""
    return _mode(path) is not None


def is_file(path: Path) -> bool:
    """Return whether a path is a regular file. Raises OSError if that is unknown."""
    return stat.S_ISREG(_mode(path) or 0)


def is_dir(path: Path) -> bool:
    """Return whether a path is a folder. Raises OSError if that is unknown."""
    return stat.S_ISDIR(_mode(path) or 0)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            raise
        return None
    except ValueError:  # No file has a name with a null character.
        return None
