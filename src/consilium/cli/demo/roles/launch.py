"""Start the background process that serves the roles page."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from consilium.cli.demo.demo_folder import ROLES_PID_FILE
from consilium.cli.demo.roles.state import load_state, save_state
from consilium.cli.demo.sidecar import Sidecar
from consilium.runtime.net.listener import LOOPBACK
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.cluster import processes

PROGRAM: Final = (sys.executable, "-P", "-m", "consilium.cli.demo.roles")
LOG_FILE: Final = "roles.log"
START_TIMEOUT_S: Final = 60.0


def open_roles_page(folder: Path, check: Callable[[], None]) -> str | None:
    """Start the process unless it is running, and return the page's URL, or None if the page does not answer.

    `check` may raise to end the wait.
    """
    state = load_state(folder)
    if processes.running(folder, ROLES_PID_FILE) is None:
        with reserve_port(LOOPBACK, state.port) as state.port:
            save_state(folder, state)
            if not Sidecar(PROGRAM, ROLES_PID_FILE, LOG_FILE, START_TIMEOUT_S).start(
                folder, state.port, check
            ):
                return None
    return f"http://{LOOPBACK}:{state.port}/"
