"""Unpack a tar archive that this project created, on any supported Python version."""

from __future__ import annotations

import tarfile
from pathlib import Path


def unpack(archive: tarfile.TarFile, folder: Path) -> None:
    """Extract the whole archive into a folder."""
    if hasattr(tarfile, "tar_filter"):
        archive.extractall(folder, filter="tar")
    else:  # Python before 3.11.4, as in Debian 12, has no filters.
        archive.extractall(folder)
