"""A fork server for one test, whose processes need another import path or other namespaces than the shared servers.

    with separate_server({**os.environ, "PYTHONPATH": plugins}) as fork:
        subprocess.run([*fork, *processes.CONSILIUM, "cluster", "start", "demo"])

The server costs about as much as two new interpreters. A forked program also forks its nodes from it.
"""

import os
import socket
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.preloaded import COMMAND_LINE_PADDING, PARENT_BYTES_MAX, SERVER_PROGRAM
from tests.preloading import client


@contextmanager
def separate_server(environment, launcher=()):
    """Yield the words to put before a Python command so that it is forked. Outside Linux, there are none.

    `launcher` is a command that runs the server, such as `unshare`.
    """
    if sys.platform != "linux":
        yield []
        return
    parent = None if len(os.fsencode(tempfile.gettempdir())) <= PARENT_BYTES_MAX else "/tmp"
    with tempfile.TemporaryDirectory(prefix="fork", dir=parent) as folder:
        address = str(Path(folder, "0.socket"))
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(address)
            listener.listen()
            arguments = [str(listener.fileno()), COMMAND_LINE_PADDING, address]
            server = subprocess.Popen(
                [*launcher, sys.executable, "-P", SERVER_PROGRAM, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                env=environment,
                pass_fds=[listener.fileno()],
                process_group=0,
            )
        with server:  # On exit, this closes the server's input and waits for it.
            yield [sys.executable, "-I", "-S", client.__file__, address]
