"""A replacement for `testkit.cluster.processes.spawn` that asks the fork servers in turn."""

import contextlib
import itertools
import os
import select
import subprocess
import sys

from tests.support.running.preloading.client import read_status, request_fork


class ForkedProcess:
    """The part of subprocess.Popen that tests need, for a process whose parent is a fork server."""

    def __init__(self, pid, status_pipe, stdin):
        self.pid = pid
        self.stdin = stdin
        self.returncode = None
        self._status_pipe = status_pipe

    def poll(self):
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout=None):
        if self.returncode is None:
            if not select.select([self._status_pipe], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired(f"node {self.pid}", timeout)
            self.returncode = read_status(self._status_pipe)
        return self.returncode


class Spawner:
    """Forks Python programs from the servers, and starts any other command normally."""

    def __init__(self, addresses):
        self._addresses = itertools.cycle(addresses)
        self._python_settings = _python_settings(os.environ)

    def can_fork(self, command, environment):
        """Return whether a fork would run the same code as a new interpreter with this environment."""
        is_python = command[0] == sys.executable and (
            command[1:3] == ["-P", "-m"] or command[1].endswith(".py")
        )
        return is_python and _python_settings(environment) == self._python_settings

    def __call__(self, command, **options):
        command = [str(word) for word in command]
        if not self.can_fork(command, options["env"]):
            return subprocess.Popen(command, **options)
        if options["stdin"] == subprocess.PIPE:
            stdin, stdin_writer = os.pipe()
        else:
            stdin, stdin_writer = os.open(os.devnull, os.O_RDONLY), None
        stderr = options.get("stderr")
        streams = [stdin, options["stdout"], sys.__stderr__.fileno() if stderr is None else stderr]
        try:
            pid, status_pipe = request_fork(
                next(self._addresses), command, options["env"], streams, options["start_new_session"]
            )
        finally:
            os.close(stdin)
        return ForkedProcess(pid, status_pipe, stdin_writer and os.fdopen(stdin_writer, "wb", 0))


def _python_settings(environment):
    return {name: value for name, value in environment.items() if name.startswith("PYTHON")}
