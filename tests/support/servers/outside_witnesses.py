"""Programs that we did not write, on loopback: `litewitness`, and `openssl ts` as a time-stamp authority."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import os
import shutil
import subprocess
import tempfile
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consilium.client.witnessing.checkpoints import WITNESS_KEY, VerifierKey
from consilium.runtime.net.ports import Reservation
from consilium.runtime.retry import Retry

UNTIL_READY = Retry(first_s=0.05, within_s=60)
TSA_CONFIG = """
[tsa]
default_tsa = local
[local]
serial = serial
signer_cert = tsa.pem
signer_key = tsa.key
certs = chain.pem
signer_digest = sha256
default_policy = 1.2.3.4
digests = sha256
ess_cert_id_alg = sha256
[req]
distinguished_name = name
[name]
"""


def require(*programs):
    if missing := [program for program in programs if shutil.which(program) is None]:
        pytest.skip(f"{', '.join(missing)} is not on PATH: run .ci/install-tools")


def run(*command, given=b"", **options) -> bytes:
    done = subprocess.run(command, input=given, capture_output=True, timeout=60, check=False, **options)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


@asynccontextmanager
async def serving(handler):
    """Answer every request with a handler, and yield the server's URL."""
    runner = web.ServerRunner(
        web.Server(handler, access_log=None, handler_cancellation=True), shutdown_timeout=0.1
    )
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


class OpensslAuthority:
    """A root CA, an intermediate CA and a time-stamp authority in a new folder. Pass `answer` to `serving`.

    The authority's certificate is longer than the intermediate one, so tokens list them out of DER order.
    """

    def __init__(self, folder: Path):
        require("openssl")
        folder.mkdir()
        self.folder, self.ca_file = folder, folder / "ca.pem"
        self._lock = asyncio.Lock()
        (folder / "tsa.cnf").write_text(TSA_CONFIG)
        new = "req -config tsa.cnf -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        is_ca = "-addext basicConstraints=critical,CA:true"
        self.openssl(f"{new} -subj /CN=root -keyout ca.key -out ca.pem {is_ca}")
        self.openssl(f"{new} -subj /CN=ca -keyout chain.key -out chain.pem -CA ca.pem -CAkey ca.key {is_ca}")
        issued = "-CA chain.pem -CAkey chain.key -addext extendedKeyUsage=critical,timeStamping"
        self.openssl(f"{new} -subj /CN=time-stamp-authority.example -keyout tsa.key -out tsa.pem {issued}")

    def openssl(self, arguments: str) -> bytes:
        return run("openssl", *arguments.split(), cwd=self.folder)

    def reply(self, query: bytes) -> bytes:
        (self.folder / "query.tsq").write_bytes(query)
        return self.openssl("ts -reply -config tsa.cnf -queryfile query.tsq")

    async def answer(self, request):
        assert request.content_type == "application/timestamp-query"
        query = await request.read()
        async with self._lock:
            return web.Response(body=await asyncio.to_thread(self.reply, query))

    def verify(self, data: bytes, token: bytes) -> str:
        (self.folder / "data").write_bytes(data)
        (self.folder / "token.tsr").write_bytes(token)
        return self.openssl("ts -verify -config tsa.cnf -data data -in token.tsr -CAfile ca.pem").decode()


class Litewitness:
    """An async context manager that runs `litewitness` with its own `ssh-agent` and a new key."""

    def __init__(self):
        require("litewitness", "witnessctl", "ssh-agent", "ssh-add")
        self._private = Ed25519PrivateKey.generate()
        self.key = VerifierKey("lite.example", WITNESS_KEY, self._private.public_key().public_bytes_raw())
        self._processes = AsyncExitStack()

    async def __aenter__(self):
        async with AsyncExitStack() as stack:
            # The path of a socket must be short.
            self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="witness-")))
            self._reservation = stack.enter_context(Reservation(1))
            self.url = f"http://127.0.0.1:{self._reservation.ports[0]}"
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_):
        await self.stop()
        await self._stack.aclose()

    async def stop(self):
        """End the processes. The port stays reserved."""
        await self._processes.aclose()

    def add_log(self, key: str):
        """Register a log. Call this before `start`."""
        log = ("-db", self._folder / "witness.db", "-origin", key.partition("+")[0])
        run("witnessctl", "add-log", *log)
        run("witnessctl", "add-key", *log, "-key", key)

    async def start(self):
        socket, port = str(self._folder / "agent"), self._reservation.ports[0]
        await self._spawn("ssh-agent", "-D", "-a", socket)
        assert await UNTIL_READY.poll(lambda: _accepts(asyncio.open_unix_connection(socket)))
        formats = (
            serialization.Encoding.PEM,
            serialization.PrivateFormat.OpenSSH,
            serialization.NoEncryption(),
        )
        environment = {**os.environ, "SSH_AUTH_SOCK": socket}
        await asyncio.to_thread(
            run, "ssh-add", "-", given=self._private.private_bytes(*formats), env=environment
        )
        blob = b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + self.key.public
        fingerprint = "SHA256:" + base64.b64encode(hashlib.sha256(blob).digest()).decode().rstrip("=")
        self._reservation.yield_to_nodes()
        options = ("-name", self.key.name, "-key", fingerprint, "-ssh-agent", socket)
        await self._spawn(
            "litewitness", *options, "-db", self._folder / "witness.db", "-listen", f"127.0.0.1:{port}"
        )
        assert await UNTIL_READY.poll(lambda: _accepts(asyncio.open_connection("127.0.0.1", port)))

    async def _spawn(self, *command):
        process = await asyncio.create_subprocess_exec(*command, stdin=subprocess.DEVNULL)

        async def end():
            if process.returncode is None:
                process.kill()
            await process.wait()

        self._processes.push_async_callback(end)


async def _accepts(connecting) -> bool:
    try:
        _, writer = await connecting
    except OSError:
        return False
    writer.close()
    await writer.wait_closed()
    return True
