"""A browser in a network namespace of its own, where there is nothing but 127.0.0.1: whatever WebRTC tries stays there.

A page reaches a node of the cluster by a *door*: a socket that listens in the namespace, under the node's port, and
that the test serves."""

from __future__ import annotations

import asyncio
import shlex
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import pytest
from playwright.async_api import Browser, async_playwright

from tests.portal.conftest import QUIET
from tests.portal.visitor import PATIENCE_MS

DOORS: Final = Path(__file__).with_name("doors.py")
ALONE: Final = """#!/bin/sh
exec unshare --map-root-user --net sh -c '
  ip link set lo up && {{ {doors} 3>&- 4>&- & exec {program} "$@"; }}' browser "$@"
"""
TALKING: Final = (
    "--use-fake-device-for-media-stream",
    "--use-fake-ui-for-media-stream",
    "--allow-loopback-in-peer-connection",
    "--disable-features=WebRtcHideLocalIpsWithMdns",
    "--autoplay-policy=no-user-gesture-required",
)
PIECE_BYTES: Final = 64 * 1024
CAMERA_VIDEO: Final = b"YUV4MPEG2 W160 H90 F5:1 Ip A1:1 C420jpeg\n" + b"".join(
    b"FRAME\n" + bytes([brightness]) * (160 * 90 * 3 // 2) for brightness in range(120, 136)
)
"""What the camera shows, in a loop. Chromium's own fake camera has 64 times as many pixels to encode and decode."""


@dataclass
class Alone:
    """`browser` has a camera and a microphone, which are its own fakes."""

    browser: Browser
    _line: socket.socket
    _servers: list[asyncio.Server] = field(default_factory=list)

    async def open(self, url: str) -> None:
        """Let pages reach a server of this machine under its own port."""
        port = int(url.partition("://")[2].partition("/")[0].rpartition(":")[2])
        door = await asyncio.to_thread(self._door, port)

        async def through(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError):  # A page may still poll a server that has stopped.
                there = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(_pump(reader, there[1]), _pump(there[0], writer))

        self._servers.append(await asyncio.start_server(through, sock=door))

    def _door(self, port: int) -> socket.socket:
        self._line.sendall(str(port).encode())
        _, (number,), _, _ = socket.recv_fds(self._line, 1, 1)
        return socket.socket(fileno=number)

    def close(self) -> None:
        """Before the browser: it waits for all who hear it to end."""
        self._line.close()
        for one in self._servers:
            one.close()


@asynccontextmanager
async def alone(program: str, folder: Path) -> AsyncIterator[Alone]:
    """Start it, and end it."""
    if await asyncio.to_thread(subprocess.call, ("unshare", "--map-root-user", "--net", "true")) != 0:
        pytest.skip("this machine gives a browser no network of its own (`unshare --net`)")
    meeting, script = folder / "doors", folder / "browser"
    doors = shlex.join((sys.executable, "-S", str(DOORS), str(meeting)))
    script.write_text(ALONE.format(doors=doors, program=shlex.quote(program)))
    script.chmod(0o700)
    video = folder / "camera.y4m"
    video.write_bytes(CAMERA_VIDEO)
    flags = (*QUIET, *TALKING, f"--use-file-for-fake-video-capture={video}")
    with socket.socket(socket.AF_UNIX) as waiting:
        waiting.bind(str(meeting))
        waiting.listen(1)
        waiting.settimeout(PATIENCE_MS / 1000)
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(
                executable_path=script, args=flags, timeout=PATIENCE_MS
            )
            line, _ = await asyncio.to_thread(waiting.accept)
            found = Alone(browser, line)
            try:
                yield found
            finally:
                found.close()
                await browser.close()


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while piece := await reader.read(PIECE_BYTES):
            writer.write(piece)
            await writer.drain()
    writer.close()
