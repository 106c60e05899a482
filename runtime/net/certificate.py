"""The certificate that the RPC shows: read when the node starts, and again whenever its files change, or when somebody
says that they have.

Certificates are renewed every few weeks, and by programs that know nothing of this node. Files are taken once they have
stood still for a moment, so that one that is half written is not: what was cut between two certificates would load. A
pair that does not fit is left alone, and the one before is shown until a better one comes.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from pathlib import Path
from typing import Final

import structlog

from consilium.ledger.errors import Refused
from consilium.runtime.files import Mark, mark

LOOK_EVERY_S: Final = 2.0

_log = structlog.get_logger("rpc")


class Certificate:
    """A PEM chain and its key, as a section of the configuration names them. `clients` is a file of certificates of
    which callers must show one, or one that it signed. Raises Refused `config.invalid_value` where they do not load."""

    def __init__(self, chain: str, key: str, section: str = "rpc", clients: str = "") -> None:
        self._files = (chain, key)
        self._clients = clients
        self.problem = ""
        """Why the files as they stand now are not shown; empty where they are."""
        try:
            self._taken: list[Mark] | None = self._marks()
            self._seen = self._taken
            self.context: ssl.SSLContext = self._load()
        except (OSError, ValueError) as error:  # an SSLError is an OSError
            raise Refused("config.invalid_value", f"[{section}] tls_certificate, tls_key: {error}") from None

    def take(self, chain: str, key: str) -> None:
        """Take these files at once: somebody says that they are whole. Where they are not, the certificate before
        stays, and `watch` takes them once they are."""
        if self._files != (chain, key):
            self._files = (chain, key)
            self._taken = None
        with contextlib.suppress(OSError, ValueError):  # `look` meets it too, and says it
            self._seen = self._marks()
        self.look()

    async def watch(self) -> None:
        """Look at the files for ever, in a thread: a disk that hangs holds up nobody else."""
        while True:
            await asyncio.sleep(LOOK_EVERY_S)
            with contextlib.suppress(OSError):  # too much waits for threads: the next look is soon
                await asyncio.to_thread(self.look)

    def look(self) -> None:
        """Take the files if they have changed, and stand still since the last look."""
        try:
            marks = self._marks()
            if marks == self._taken:
                self._say("")
                return
            if marks != self._seen:
                self._seen = marks
                return
            context = self._load()
            if self._marks() != marks:
                return  # written while they were read
        except (OSError, ValueError) as error:
            self._say(str(error) or type(error).__name__)
            return
        self.context, self._taken = context, marks
        _log.info("rpc.certificate_renewed", file=self._files[0])
        self._say("")

    def _say(self, problem: str) -> None:
        if problem and problem != self.problem:
            _log.warning("rpc.certificate_not_taken", files=self._files, problem=problem)
        self.problem = problem

    def _marks(self) -> list[Mark]:
        return [mark(Path(file)) for file in (*self._files, self._clients) if file]

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(*self._files)
        if self._clients:
            context.load_verify_locations(self._clients)
            context.verify_mode = ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        return context
