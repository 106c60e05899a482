"""Create an anonymous file in memory, for a library that can read a secret only from a path."""

from __future__ import annotations

import ctypes
import os
import sys
from pathlib import Path
from typing import BinaryIO, Final

from consilium.runtime.path_checks import is_dir

DESCRIPTORS_FOLDER: Final = "/proc/self/fd"
_MFD_CLOEXEC: Final = 1


def open_memory_file(name: str) -> BinaryIO | None:
    """Return a new file to write, or None if this system has no such files. `DESCRIPTORS_FOLDER` has its path.

    Some builds of Python, such as conda-forge's, lack `os.memfd_create`, so this calls the C library.
    """
    if sys.platform != "linux" or not is_dir(Path(DESCRIPTORS_FOLDER)):
        return None
    create = getattr(ctypes.CDLL(None), "memfd_create", None)
    descriptor = -1 if create is None else create(name.encode(), _MFD_CLOEXEC)
    return None if descriptor < 0 else os.fdopen(descriptor, "wb")
