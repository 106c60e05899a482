"""Starts what cluster tests run from processes that have imported everything already, some three times as fast.

A node spends most of its start on importing its program. Here two processes do that once, and fork for each node: what
is forked is the same program with its own environment, folder, standard streams and signals, and runs as `__main__`.
Two, because Python orders sets by a secret of each process: nodes must not agree because they share it.

A pytest plugin: `scripts/test` names it (`-p tests.preloaded`). Without it each node is started as an operator does, as
it is anyhow by what tests run on a command line. Linux only.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import functools
import gc
import itertools
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

PARENTS = 2
REQUEST_BYTES_MAX = 128 * 1024
ROOM_FOR_COMMAND = "-" * 1_000
"""An argument that is there to be written over: whoever looks for a node's process reads its command."""
IMPORTED = (
    "consilium.node.app.process",
    "consilium.cli.node.commands",
    "consilium.gateway.app.endpoint_process",
    "consilium.cli.gateway.commands",
    "consilium.appkit.contract_digests",
    "consilium.database.opening",
)


class Forked:
    """What tests need of subprocess.Popen, for a node whose parent is another process."""

    def __init__(self, pid, status, stdin):
        self.pid = pid
        self.stdin = stdin
        self.returncode = None
        self._status = status

    def poll(self):
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout=None):
        if self.returncode is None:
            if not select.select([self._status], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired(f"node {self.pid}", timeout)
            self.returncode = int(self._status.read() or -signal.SIGKILL)
            self._status.close()
        return self.returncode


class Parent:
    """The side of the tests: a process that forks nodes on demand, and ends with this one."""

    def __init__(self):
        self._turn = threading.Lock()
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", __file__, ROOM_FOR_COMMAND],
                stdin=theirs,
                stdout=subprocess.DEVNULL,
                process_group=0,
            )

    def fork(self, command, *, stdin, stdout, env, start_new_session, stderr=None, **_):
        ours = None
        if stdin == subprocess.PIPE:
            stdin, ours = os.pipe()
        else:
            stdin = os.open(os.devnull, os.O_RDONLY)
        status, told = os.pipe()
        request = json.dumps([command, dict(env), os.getcwd(), start_new_session]).encode()
        with self._turn:
            streams = [stdin, stdout, sys.__stderr__.fileno() if stderr is None else stderr, told]
            socket.send_fds(self._socket, [request], streams)
            pid = int(self._socket.recv(64))
        os.close(stdin)
        os.close(told)
        return Forked(pid, os.fdopen(status, "rb"), None if ours is None else os.fdopen(ours, "wb", 0))

    def end(self):
        self._socket.close()
        self._process.wait()


def _main():
    """Fork until the tests are gone. Returns in a forked process only, with its command."""
    asked = socket.socket(fileno=os.dup(0))
    for name in IMPORTED:
        __import__(name)
    _rehearse()
    sys.modules.pop("consilium.cli.main", None)
    gc.collect()
    gc.freeze()
    woken, wakes = os.pipe()
    os.set_blocking(wakes, False)
    signal.set_wakeup_fd(wakes, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    running = {}
    while True:
        ready = select.select([asked, woken], [], [])[0]
        if woken in ready:
            os.read(woken, 1_024)
            with contextlib.suppress(ChildProcessError):
                while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                    told = running.pop(ended[0])
                    with contextlib.suppress(BrokenPipeError):
                        os.write(told, str(os.waitstatus_to_exitcode(ended[1])).encode())
                    os.close(told)
        if asked not in ready:
            continue
        request, streams, _, _ = socket.recv_fds(asked, REQUEST_BYTES_MAX, 4)
        if not request:
            os._exit(0)
        command, environment, folder, own_session = json.loads(request)
        pid = os.fork()
        if pid == 0:
            asked.detach()
            _become(command, environment, folder, own_session, streams)
            return command
        running[pid] = streams.pop()
        for stream in streams:
            os.close(stream)
        asked.send(str(pid).encode())


def _rehearse():
    """What each node works out once, and always alike: what rules it knows, what its settings may be, and how its
    commands are typed."""
    sys.modules["consilium.appkit.contract_digests"].about()
    typer = sys.modules["typer.main"]
    typer.get_group = functools.cache(typer.get_group)
    for name in ("node", "gateway"):
        typer.get_group(sys.modules[f"consilium.cli.{name}.commands"].app)
    config = sys.modules["consilium.config.loader"]
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "node.toml")
        config.write_config(file, {})
        config.load_config(file, {})


def _become(command, environment, folder, own_session, streams):
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if own_session:
        os.setsid()
    else:
        os.setpgid(0, 0)
    for place, stream in enumerate(streams[:3]):
        os.dup2(stream, place)
    os.closerange(3, 1_024)
    # Python remembers of a stream whether it could be sought in.
    sys.stdout = sys.__stdout__ = os.fdopen(1, "w", encoding="utf-8", closefd=False)
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    os.chdir(folder)
    _write_command(command)


def _write_command(command):
    """proc(5), stat: fields 48 and 49 say where the arguments of a process lie."""
    fields = Path("/proc/self/stat").read_text("ascii").rpartition(")")[2].split()
    start, end = int(fields[45]), int(fields[46])
    text = b"\0".join(os.fsencode(word) for word in command)[: end - start - 1]
    ctypes.memmove(start, text.ljust(end - start, b"\0"), end - start)


def _run(command):
    """As Python runs `-P -m MODULE …` or `FILE …`."""
    if command[1:3] == ["-P", "-m"]:
        sys.argv = command[3:]
        runpy.run_module(command[3], run_name="__main__", alter_sys=True)
    else:
        sys.argv = command[1:]
        sys.path.insert(0, str(Path(command[1]).parent))
        runpy.run_path(command[1], run_name="__main__")


def _is_known(command):
    return command[0] == sys.executable and (command[1:3] == ["-P", "-m"] or command[1].endswith(".py"))


def _of_python(environment):
    """What Python itself has read of an environment once it runs: another program may be meant."""
    return {name: value for name, value in environment.items() if name.startswith("PYTHON")}


_is_cluster_test = False


def pytest_runtest_protocol(item):
    """Only cluster tests use preloaded nodes. Other tests may examine how a process is really started."""
    global _is_cluster_test
    _is_cluster_test = item.get_closest_marker("cluster") is not None


def pytest_configure(config):
    """Nothing starts before the first node does."""
    if sys.platform != "linux":
        return
    from consilium.testkit.cluster import processes

    parents = []
    started_with = _of_python(os.environ)
    turns = itertools.count()

    def spawn(command, **how):
        command = [str(word) for word in command]
        if not _is_cluster_test or not _is_known(command) or _of_python(how["env"]) != started_with:
            return subprocess.Popen(command, **how)
        if not parents:
            parents.extend(Parent() for _ in range(PARENTS))
        return parents[next(turns) % PARENTS].fork(command, **how)

    def end():
        processes.spawn = subprocess.Popen
        while parents:
            parents.pop().end()

    processes.spawn = spawn
    config.add_cleanup(end)


def _end(status):
    """As Python ends a program, but for taking everything apart that was imported: that copies the memory which the
    processes share."""
    threading._shutdown()
    atexit._run_exitfuncs()
    with contextlib.suppress(OSError, ValueError):
        sys.stdout.flush()
        sys.stderr.flush()
    os._exit(status)


def _run_to_end(command):
    """Run it, and end as it says. What it fails with is told by Python itself."""
    try:
        _run(command)
    except SystemExit as ended:
        if not isinstance(ended.code, int | None):
            raise
        _end((ended.code or 0) & 0xFF)
    _end(0)


if __name__ == "__main__":
    _run_to_end(_main())
