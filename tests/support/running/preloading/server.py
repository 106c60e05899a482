"""Import the product once, and fork a process for each request. The server ends when its standard input closes.

    python -P server.py LISTENING_DESCRIPTOR PADDING SOCKET...

A forked process gets its own environment, folder, standard streams and signals, and runs its program as `__main__`.
If that program starts nodes, it forks them from the servers at the sockets.
"""

import atexit
import contextlib
import ctypes
import functools
import gc
import json
import os
import runpy
import select
import signal
import socket
import sys
import tempfile
import threading
import time
from importlib import import_module
from pathlib import Path

REQUEST_BYTES_MAX = 128 * 1024
PROJECT = Path(__file__).resolve().parents[4]
MODULES = (
    "cli.help_index",
    "node.app.process",
    "gateway.app.endpoint_process",
    "gateway.app.server",
    "node.services.notifications.notifier",
    "appkit.contract_digests",
    "database.opening",
    "cli.context.nodes",
    "cli.doctor.examination",
    "cli.records.import_run",
    "gateway.app.connector_process",
    "node.backup.create",
    "node.backup.restore",
    "testkit.cluster.processes",
)
STRUCT_PACKAGES = tuple(
    f"consilium.{name}."
    for name in ("client", "config", "consensus", "contracts", "ledger", "node", "p2p", "storage")
)


def _preload(addresses):
    """Import the product, and compute what every process would compute in the same way."""
    gc.disable()
    sys.path.insert(0, str(PROJECT))
    spawner = import_module("tests.support.running.preloading.spawning").Spawner(addresses)
    sys.path.remove(str(PROJECT))
    for name in MODULES:
        import_module(f"consilium.{name}")
    import_module("encodings.idna")
    with contextlib.suppress(ImportError):  # The PostgreSQL driver is optional.
        import_module("psycopg")
    sys.modules["consilium.testkit.cluster.processes"].spawn = spawner
    sys.modules["consilium.appkit.contract_digests"].about()
    _fill_caches()
    _inspect_structs()
    _build_commands()
    loader = import_module("consilium.config.loader")
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "node.toml")
        loader.write_config(file, {})
        loader.load_config(file, {})
    sys.modules.pop("consilium.cli.main", None)
    gc.collect()
    gc.freeze()
    gc.enable()


def _build_commands():
    """Import the module of every built-in command, and keep the parsers that typer builds from them."""
    typer = import_module("typer.main")
    typer.get_group = functools.cache(typer.get_group)
    for group_module in import_module("consilium.cli.groups").MODULES.values():
        app = import_module(f"consilium.cli.{group_module}").app
        typer.get_group(app)
        for name in sorted(set(getattr(app, "lazy_modules", {}).values())):
            typer.get_group(import_module(name).app)


def _fill_caches():
    """Do the work that nodes and gateways do once, and that depends on neither their folder nor their environment."""
    plugins = import_module("consilium.appkit.plugins")
    plugins.rulebook()
    plugins.routes()
    for plugin in plugins.installed().values():
        if plugin.manifest.node_job:
            plugin.attribute(plugin.manifest.node_job, "run")
    for schema in plugins.schemas():
        if schema.legacy:
            import_module(schema.legacy)
        for table in schema.tables:
            import_module("consilium.database.catalog").definition(table, "sqlite", None)
    import_module("consilium.ingest.classification.institution_table").table_of(None)
    with tempfile.TemporaryDirectory() as folder:
        core_schema = import_module("consilium.database.schema").CORE
        import_module("consilium.database.opening").open_at(Path(folder, "store"), core_schema).close()
    # OpenSSL loads its algorithms on first use. It reseeds its random generator in a forked process.
    key = import_module("consilium.ledger.crypto").SigningKey(bytes(32))
    tls = import_module("consilium.p2p.tls")
    tls.Credentials(key).server_context([tls.certificate_key(tls.leaf_certificate(key))])


def _inspect_structs():
    """Have msgspec evaluate the annotations of the product's structs, which takes it milliseconds for each one."""
    msgspec = import_module("msgspec")
    structs = [msgspec.Struct]
    for struct in structs:
        structs += struct.__subclasses__()
        if struct.__module__.startswith(STRUCT_PACKAGES):
            with contextlib.suppress(NameError, TypeError):  # Some structs are never decoded, and cannot be.
                msgspec.msgpack.Decoder(struct)


def _serve(listener):
    """Fork for each request. This function returns only in a forked process, with the command to run."""
    wakeup_reader, wakeup_writer = os.pipe()
    os.set_blocking(wakeup_writer, False)
    signal.set_wakeup_fd(wakeup_writer, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    status_pipes = {}
    while True:
        readable = select.select([sys.stdin, listener, wakeup_reader], [], [])[0]
        if sys.stdin in readable:
            os._exit(0)
        if wakeup_reader in readable:
            os.read(wakeup_reader, 1_024)
            _report_exits(status_pipes)
        if listener not in readable:
            continue
        with listener.accept()[0] as connection:
            request, streams, _, _ = socket.recv_fds(connection, REQUEST_BYTES_MAX, 4)
            if not request:  # The client was killed.
                continue
            command, environment, folder, start_new_session = json.loads(request)
            pid = os.fork()
            if pid == 0:
                listener.detach()
                connection.detach()
                _prepare_child(command, environment, folder, start_new_session, streams)
                return command
            status_pipes[pid] = streams.pop()
            for stream in streams:
                os.close(stream)
            with contextlib.suppress(BrokenPipeError):
                connection.send(str(pid).encode())


def _report_exits(status_pipes):
    with contextlib.suppress(ChildProcessError):
        while (child := os.waitpid(-1, os.WNOHANG))[0]:
            pid, wait_status = child
            pipe = status_pipes.pop(pid)
            with contextlib.suppress(BrokenPipeError):
                os.write(pipe, str(os.waitstatus_to_exitcode(wait_status)).encode())
            os.close(pipe)


def _prepare_child(command, environment, folder, start_new_session, streams):
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if start_new_session:
        os.setsid()
    else:
        os.setpgid(0, 0)
    for descriptor, stream in enumerate(streams[:3]):
        os.dup2(stream, descriptor)
    os.closerange(3, 1_024)
    # Python remembers whether a stream is seekable, so the objects must be new.
    sys.stdin = sys.__stdin__ = os.fdopen(0, encoding="utf-8", closefd=False)
    sys.stdout = sys.__stdout__ = os.fdopen(1, "w", encoding="utf-8", closefd=False)
    sys.stderr = sys.__stderr__ = os.fdopen(
        2, "w", buffering=1, encoding="utf-8", errors="backslashreplace", closefd=False
    )
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    os.chdir(folder)
    sys.orig_argv = command  # A node that requires hybrid TLS starts itself again.
    _set_command_line(command)


def _set_command_line(command):
    """Overwrite the process's arguments. Fields 48 and 49 of /proc/self/stat give their address; see proc(5)."""
    fields = Path("/proc/self/stat").read_text("ascii").rpartition(")")[2].split()
    start, end = int(fields[45]), int(fields[46])
    text = b"\0".join(os.fsencode(word) for word in command)[: end - start - 1]
    ctypes.memmove(start, text.ljust(end - start, b"\0"), end - start)


def _run(command):
    """Run `python -P -m MODULE …` or `python FILE …`, and return its exit status. Python reports an exception."""
    try:
        if command[1:3] == ["-P", "-m"]:
            sys.argv = command[3:]
            runpy.run_module(command[3], run_name="__main__", alter_sys=True)
        else:
            sys.argv = command[1:]
            sys.path.insert(0, str(Path(command[1]).parent))
            runpy.run_path(command[1], run_name="__main__")
    except SystemExit as exit_request:
        if not isinstance(exit_request.code, int | None):
            raise
        return (exit_request.code or 0) & 0xFF
    return 0


def _exit(status):
    """Exit as Python does, but do not unload the modules, which would copy the memory that the processes share."""
    threading._shutdown()
    atexit._run_exitfuncs()
    with contextlib.suppress(OSError, ValueError):
        sys.stdout.flush()
        sys.stderr.flush()
    os._exit(status)


if __name__ == "__main__":
    server_socket = socket.socket(fileno=int(sys.argv[1]))
    if sys.stdin not in select.select([sys.stdin, server_socket], [], [])[0]:  # Many runs need no server.
        _preload(sys.argv[3:])
        _exit(_run(_serve(server_socket)))
