"""A `MemoryNode` that prepares its network only once in a process.

node = CachedNode(open_clinic, key="clinic", files="dora.wallet")
node.run(app, "offers")  # This runs `open_clinic`.
node.run(app, "offers")  # This starts from a copy of the network and the wallet that `open_clinic` left.
"""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import asynccontextmanager
from pathlib import Path

from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork, Snapshot, restored_network

_Files = dict[Path, tuple[int, bytes | None]]
"""The mode and content of each file. A folder has no content, and precedes its files."""

_preparations: dict[Hashable, tuple[Snapshot, _Files]] = {}


class CachedNode(MemoryNode):
    """Nodes with the same key share the result of one preparation, and a node without a key shares nothing.

    A shared preparation must not depend on the test. It may change only the network's stores and clock, and the files
    and folders in the working folder that match the pattern `files`. **Each preparation first deletes whatever matches
    that pattern**, so a test must change to a temporary folder.
    """

    def __init__(
        self, prepare: Callable[[MemoryNetwork], Awaitable[object]], key: Hashable | None, files: str = ""
    ) -> None:
        super().__init__(prepare)
        self._key = key
        self._pattern = files

    @asynccontextmanager
    async def _prepared_network(self) -> AsyncIterator[MemoryNetwork]:
        self._remove_files()
        if self._key is None:
            async with super()._prepared_network() as memory_network:
                yield memory_network
            return
        if self._key in _preparations:
            _write_files(_preparations[self._key][1])
        else:
            async with super()._prepared_network() as memory_network:
                _preparations[self._key] = await memory_network.snapshot(), self._read_files()
        async with restored_network(_preparations[self._key][0]) as memory_network:
            memory_network.share_writes()
            yield memory_network

    def _matching_paths(self) -> list[Path]:
        return list(Path().glob(self._pattern)) if self._pattern else []

    def _remove_files(self) -> None:
        for path in self._matching_paths():
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()

    def _read_files(self) -> _Files:
        paths = sorted(path for match in self._matching_paths() for path in (match, *match.rglob("*")))
        return {path: (path.stat().st_mode, None if path.is_dir() else path.read_bytes()) for path in paths}


def _write_files(files: _Files) -> None:
    for path, (mode, content) in files.items():
        if content is None:
            path.mkdir()
        else:
            path.write_bytes(content)
        path.chmod(mode)
