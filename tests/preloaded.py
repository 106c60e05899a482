"""A pytest plugin that forks the nodes, gateways and commands of cluster tests from preloaded servers.

A process spends most of its start on imports. Each worker has two servers, because Python orders sets by a secret of
each process, and nodes must not agree only because they share that secret.

`scripts/test` loads the plugin with `-p tests.preloaded`. Without it, and outside Linux, every process starts normally.
"""

from __future__ import annotations

import os
import shlex
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack
from pathlib import Path

from tests.preloading import client
from tests.preloading.spawning import Spawner

SERVER_COUNT = 2
SERVER_PROGRAM = Path(client.__file__).with_name("server.py")
CONSOLE_SCRIPT = Path(sys.executable).with_name("consilium")
COMMAND_LINE_PADDING = "-" * 1_000
"""A forked process overwrites this argument with its own command line, which port diagnostics read."""


class ForkServers:
    """The servers of one worker. They start with the first process that needs them."""

    def __init__(self, stack):
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="fork")))
        self._stack = stack
        self._addresses = [str(self._folder / f"{index}.socket") for index in range(SERVER_COUNT)]
        self._spawner = Spawner(self._addresses)
        self._environment = dict(os.environ)
        self._start_lock = threading.Lock()
        self.is_enabled = False

    def spawn(self, command, **options):
        if not self.is_enabled or not self._spawner.can_fork([str(word) for word in command], options["env"]):
            return subprocess.Popen(command, **options)
        self._start()
        return self._spawner(command, **options)

    def console_script(self):
        self._start()
        return self._folder / CONSOLE_SCRIPT.name

    def _start(self):
        script = self._folder / CONSOLE_SCRIPT.name
        with self._start_lock:
            if script.exists():
                return
            for address in self._addresses:
                self._start_server(address)
            words = [sys.executable, "-I", "-S", client.__file__, self._addresses[0], sys.executable]
            script.write_text(f'#!/bin/sh\nexec {shlex.join([*words, str(CONSOLE_SCRIPT)])} "$@"\n')
            script.chmod(0o755)

    def _start_server(self, address):
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(address)
            listener.listen()
            arguments = [str(listener.fileno()), COMMAND_LINE_PADDING, *self._addresses]
            server = subprocess.Popen(
                [sys.executable, "-P", SERVER_PROGRAM, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                env=self._environment,
                pass_fds=[listener.fileno()],
                process_group=0,
            )
        self._stack.enter_context(server)  # On exit, this closes the server's input and waits for it.


_servers: ForkServers | None = None


def console_script() -> Path:
    """Return the path of a `consilium` program. In a cluster test, it forks the command from a server.

    SIGKILL ends only that program and not the command, so a test that kills a command must start it normally.
    """
    return _servers.console_script() if _servers is not None and _servers.is_enabled else CONSOLE_SCRIPT


def forking_script() -> Path:
    """Return the program that `console_script` gives a cluster test. It suits any test that runs several commands."""
    return CONSOLE_SCRIPT if _servers is None else _servers.console_script()


def search_path() -> str:
    """Return a value for PATH in which a shell finds `console_script()` and this environment's other programs."""
    return f"{console_script().parent}:{CONSOLE_SCRIPT.parent}:{os.environ['PATH']}"


def pytest_runtest_protocol(item):
    """Only cluster tests use the servers. Other tests may examine how a process really starts."""
    if _servers is not None:
        _servers.is_enabled = item.get_closest_marker("cluster") is not None


def pytest_configure(config):
    global _servers
    if sys.platform != "linux":
        return
    from consilium.testkit.cluster import processes

    stack = ExitStack()
    _servers = ForkServers(stack)
    processes.spawn = _servers.spawn
    stack.callback(setattr, processes, "spawn", subprocess.Popen)
    config.add_cleanup(stack.close)
