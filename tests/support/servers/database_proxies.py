"""Proxies in front of a test's PostgreSQL server: one that injects faults, and a real PgBouncer."""

from __future__ import annotations

import select
import socket
import subprocess
import threading
from contextlib import contextmanager, suppress

from tests.support.databases import START_TIMEOUT_S, port_outside_the_ephemeral_range
from tests.support.deployed import program

COMMIT = b"Q\0\0\0\x0bCOMMIT\0"


class FaultyProxy:
    """Relays TCP connections on loopback, as HAProxy does. A change of `target_port` affects only new connections.

    Attributes:
        at_commit: The fault at the next COMMIT that the driver has not prepared: `lose request`, `hold request`
            (the server's side stays open) or `lose answer`.
        after_cut: A function that runs before the client notices that fault.
    """

    def __init__(self, target_port: int) -> None:
        self.target_port, self.at_commit, self.after_cut = target_port, "", lambda: None
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._sockets, self._frozen, self._threads = [self._listener], set(), []

    def __enter__(self) -> FaultyProxy:
        self._start(self._accept)
        return self

    def __exit__(self, *_: object) -> None:
        _shut_down(self._listener)
        self._threads[0].join()
        _shut_down(*self._sockets)
        for thread in self._threads:
            thread.join()
        for open_socket in self._sockets:
            open_socket.close()

    def freeze(self) -> None:
        """Stop relaying the existing connections, while the kernel keeps acknowledging their packets."""
        self._frozen.update(self._sockets)

    def _start(self, function, *arguments) -> None:
        self._threads.append(threading.Thread(target=function, args=arguments, daemon=True))
        self._threads[-1].start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                self._sockets.append(client := self._listener.accept()[0])
                try:
                    self._sockets.append(server := socket.create_connection(("127.0.0.1", self.target_port)))
                except ConnectionError:
                    _shut_down(client)
                else:
                    self._start(self._relay, client, server)

    def _relay(self, client: socket.socket, server: socket.socket) -> None:
        with suppress(OSError):
            while True:
                source = select.select([client, server], [], [])[0][0]
                data = source.recv(65_536)
                if client in self._frozen:
                    return
                if not data:
                    break
                if data == COMMIT and self.at_commit:
                    fault, self.at_commit = self.at_commit, ""
                    if fault == "lose answer":
                        server.sendall(data)
                        server.recv(65_536)
                    self.after_cut()
                    _shut_down(client, *(() if fault == "hold request" else (server,)))
                    return
                (server if source is client else client).sendall(data)
        _shut_down(client, server)


def _shut_down(*sockets: socket.socket) -> None:
    for open_socket in sockets:
        with suppress(OSError):
            open_socket.shutdown(socket.SHUT_RDWR)


@contextmanager
def running_pgbouncer(server, database_name: str):
    """Yield the address of a PgBouncer whose databases `session`, `transaction` and `statement` have those modes."""
    port = port_outside_the_ephemeral_range()
    target = f"host=127.0.0.1 port={server.port} user=consilium dbname={database_name}"
    databases = "".join(
        f"{mode} = {target} pool_mode={mode}\n" for mode in ("session", "transaction", "statement")
    )
    settings = f"listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n"
    quiet = "log_connections = 0\nlog_disconnections = 0\n"
    (path := server.folder / "pgbouncer.ini").write_text(
        f"[databases]\n{databases}[pgbouncer]\n{settings}{quiet}"
    )
    path.chmod(0o644)
    # PgBouncer refuses to run as root, and the server's user may be unable to reach the program's folder.
    user = ("--user", "nobody") if server.process_options else ()
    with subprocess.Popen([program("pgbouncer"), *user, path], stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("process up" in line for line in process.stderr), "PgBouncer did not start"
            yield f"postgresql://consilium@127.0.0.1:{port}"
        finally:
            process.kill()
            process.wait(START_TIMEOUT_S)
