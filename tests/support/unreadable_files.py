"""A disk that fails for one file."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch


@contextmanager
def failing_stat(failing_path: Path) -> Iterator[None]:
    """Make `os.stat` report an I/O error for one path."""
    real_stat = os.stat

    def stat(path: Any, **options: Any) -> os.stat_result:
        if str(path) == str(failing_path):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return real_stat(path, **options)

    with patch("os.stat", stat):
        yield
