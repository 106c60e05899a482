"""Start one of the demo's servers, and wait until it listens."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final, NamedTuple

from consilium.runtime.clock import stopwatch_s
from consilium.runtime.net.listener import LOOPBACK
from consilium.runtime.net.ports import SHARES_RESERVED, is_free
from consilium.testkit.cluster import processes

END_TIMEOUT_S: Final = 10.0


class Sidecar(NamedTuple):
    """A server that runs alongside the demo's nodes. Its files are in the folder for which it is started."""

    program: Sequence[str]
    pid_file: str
    log_file: str
    start_timeout_s: float

    def start(
        self,
        folder: Path,
        port: int,
        check: Callable[[], None],
        environment: Mapping[str, str] = os.environ,
        owner: AsyncExitStack | None = None,
    ) -> bool:
        """Start the server, and return False if it exits or does not listen in time.

        The caller has reserved `port`. `check` may raise to end the wait. The server ends when `owner` closes,
        and is detached if there is none.
        """
        child = processes.start_node(
            folder,
            owned=owner is not None,
            environment=environment,
            program=self.program,
            pid_file=self.pid_file,
            log_file=self.log_file,
        )
        if owner is not None:
            owner.callback(child.wait, END_TIMEOUT_S)
            owner.callback(child.mark.send, signal.SIGKILL)
        deadline_s = stopwatch_s() + self.start_timeout_s
        # Without a reserved port, do not wait: probing the port could take it from the server.
        while port and SHARES_RESERVED and is_free(LOOPBACK, port):
            if not child.mark.alive or stopwatch_s() >= deadline_s:
                return False
            time.sleep(processes.POLL_S)
            check()
        return True
