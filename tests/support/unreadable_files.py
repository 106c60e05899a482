"""A disk that fails for one file or folder."""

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


@contextmanager
def failing_listing(failing_folder: Path) -> Iterator[None]:
    """Deny the permission to list one folder, even to root."""

    def guarded(real_function: Any) -> Any:
        def function(path: Any = ".") -> Any:
            if str(path).rstrip("/") == str(failing_folder):
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
            return real_function(path)

        return function

    with patch("os.scandir", guarded(os.scandir)), patch("os.listdir", guarded(os.listdir)):
        yield
