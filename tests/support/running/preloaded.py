"""A pytest plugin that forks the nodes, gateways and commands of cluster tests from preloaded servers.

A process spends most of its start on imports. All workers share the servers. There are two, because Python orders sets
by a secret of each process, and nodes must not agree only because they share that secret.

`scripts/test` loads the plugin with `-p tests.support.running.preloaded`. Without it, and outside Linux,
every process starts normally.
"""

from __future__ import annotations

import os
import shlex
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.running.preloading import client
from tests.support.running.preloading.spawning import Spawner

SERVER_COUNT = 2
PARENT_BYTES_MAX = 80
"""The longest temporary folder that can hold the sockets. The whole path of a socket has at most 107 bytes."""
SERVER_PROGRAM = Path(client.__file__).with_name("server.py")
CONSOLE_SCRIPT = Path(sys.executable).with_name("consilium")
COMMAND_LINE_PADDING = "-" * 1_000
"""A forked process overwrites this argument with its own command line, which port diagnostics read."""


class ForkServers:
    """A client of the servers whose sockets are in a folder."""

    def __init__(self, folder):
        self.folder = folder
        self.console_script = folder / CONSOLE_SCRIPT.name
        self.is_enabled = False
        self._spawner = Spawner(_addresses(folder))

    def spawn(self, command, **options):
        return (self._spawner if self.is_enabled else subprocess.Popen)(command, **options)


def _addresses(folder):
    return [str(folder / f"{index}.socket") for index in range(SERVER_COUNT)]


def _start_servers(stack):
    """Start the servers, and return their folder. A server imports the product when it gets its first request."""
    parent = None if len(os.fsencode(tempfile.gettempdir())) <= PARENT_BYTES_MAX else "/tmp"
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="fork", dir=parent)))
    addresses = _addresses(folder)
    for address in addresses:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(address)
            listener.listen()
            arguments = [str(listener.fileno()), COMMAND_LINE_PADDING, *addresses]
            server = subprocess.Popen(
                [sys.executable, "-P", SERVER_PROGRAM, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                pass_fds=[listener.fileno()],
                process_group=0,
            )
        stack.enter_context(server)  # On exit, this closes the server's input and waits for it.
    words = [sys.executable, "-I", "-S", client.__file__, addresses[0], sys.executable, str(CONSOLE_SCRIPT)]
    script = folder / CONSOLE_SCRIPT.name
    script.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
    script.chmod(0o755)
    return folder


_servers: ForkServers | None = None


def console_script() -> Path:
    """Return the path of a `consilium` program. In a cluster test, it forks the command from a server.

    SIGKILL ends only that program and not the command, so a test that kills a command must start it normally.
    """
    return _servers.console_script if _servers is not None and _servers.is_enabled else CONSOLE_SCRIPT


def forking_script() -> Path:
    """Return the program that `console_script` gives a cluster test. It suits any test that runs several commands."""
    return CONSOLE_SCRIPT if _servers is None else _servers.console_script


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
    shared_folder = getattr(config, "workerinput", {}).get("fork_servers")
    _servers = ForkServers(Path(shared_folder) if shared_folder else _start_servers(stack))
    processes.spawn = _servers.spawn
    stack.callback(setattr, processes, "spawn", subprocess.Popen)
    config.add_cleanup(stack.close)


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node):
    """Tell an xdist worker where the controller's servers are."""
    if _servers is not None:
        node.workerinput["fork_servers"] = str(_servers.folder)
