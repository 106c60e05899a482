"""A node on a host whose clock a test moves, whose disk it fills, and whose blocks it holds back: the real node, on the
real keys.

    python tests/cluster/server_room.py NODE_FOLDER [--stop-on-eof]

Files in the node's folder say what is wrong, from the moment on that they are there: `clock.off` has the milliseconds
that the host's clock is ahead, `disk.free` the bytes that its disk has free, and while there is `blocks.held`, nothing
that tells of blocks comes in. What was held back comes late, once the file is gone.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from pathlib import Path
from typing import Any, Final

from consilium.config.loader import load_config
from consilium.node.app.process import run_in_foreground
from consilium.node.peers.messages import Kind
from consilium.p2p.mesh import Mesh

CLOCK_FILE: Final = "clock.off"
FREE_FILE: Final = "disk.free"
HELD_FILE: Final = "blocks.held"
TELL_OF_BLOCKS: Final = (Kind.CONSENSUS, Kind.TIP, Kind.BLOCKS)
LOOK_S: Final = 0.01


class HeldBack(Mesh):
    """Hands on what tells of blocks only while there is no such file."""

    folder = Path()

    def __init__(self, *, handler: Any, **rest: Any) -> None:
        async def late(peer: bytes, kind: int, body: bytes) -> None:
            while kind in TELL_OF_BLOCKS and (self.folder / HELD_FILE).exists():  # noqa: ASYNC110
                await asyncio.sleep(LOOK_S)
            await handler(peer, kind, body)

        super().__init__(handler=late, **rest)


def move_clock(folder: Path) -> None:
    """From now on this process lives on a host whose clock the file moves."""
    true_ns, clock_file = time.time_ns, str(folder / CLOCK_FILE)

    def wrong_ns() -> int:
        if not os.access(clock_file, os.F_OK):  # This is many times cheaper than a failed read.
            return true_ns()
        try:
            return true_ns() + int(Path(clock_file).read_text() or 0) * 1_000_000
        except FileNotFoundError:
            return true_ns()

    time.time_ns = wrong_ns
    time.time = lambda: wrong_ns() / 1e9


class Filled:
    """What the system says of a disk, but for the room that it has."""

    def __init__(self, said: os.statvfs_result, free_bytes: int) -> None:
        self._said = said
        self.f_bavail = free_bytes // said.f_frsize

    def __getattr__(self, name: str) -> Any:
        return getattr(self._said, name)


def fill_disk(folder: Path) -> None:
    """From now on this process lives on a host whose disks have as much room as the file says."""
    true_statvfs = os.statvfs

    def filled(path: Any) -> Any:
        said = true_statvfs(path)
        try:
            return Filled(said, int((folder / FREE_FILE).read_text() or 0))
        except FileNotFoundError:
            return said

    os.statvfs = filled


if __name__ == "__main__":
    HeldBack.folder = Path(sys.argv[1])
    move_clock(HeldBack.folder)
    fill_disk(HeldBack.folder)
    settings = load_config(HeldBack.folder / "consilium.toml", {})
    run_in_foreground(settings, stop_on_eof="--stop-on-eof" in sys.argv, mesh=HeldBack)
