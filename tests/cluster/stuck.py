"""A node whose name server and whose figures of the disk never come. Run as `consilium node start` is."""

from __future__ import annotations

import os
import socket
import threading
from typing import Any

from consilium.cli import main


def silent(*_: Any, **__: Any) -> None:
    threading.Event().wait()


if __name__ == "__main__":
    socket.getaddrinfo = silent  # type: ignore[assignment]
    os.statvfs = silent  # type: ignore[assignment]
    main.run()
