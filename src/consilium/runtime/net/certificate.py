"""A server's TLS certificate, reloaded when its files change or on request.

External programs renew certificates without notifying the node. Changed files are loaded only after they have been
stable for one poll, because a chain that is truncated between two certificates would load without error. If the new
pair is invalid, the previous certificate stays in use.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from pathlib import Path
from typing import Final

import structlog

from consilium.ledger.errors import Refused
from consilium.runtime.files import FileVersion, change_marker
from consilium.runtime.periodic import Tolerance, periodically

POLL_INTERVAL_S: Final = 2.0

_log = structlog.get_logger("rpc")


class Certificate:
    """A PEM chain and private key from a configuration section. Raises `Refused` (`config.invalid_value`) if they do
    not load.

    If `clients` names a file of certificates, clients must present one of them or a certificate signed by one.
    """

    def __init__(self, chain: str, key: str, section: str = "rpc", clients: str = "") -> None:
        self._files = (chain, key)
        self._clients = clients
        self.problem = ""
        """Why the current files could not be loaded, or empty if they are in use."""
        try:
            self._loaded_versions: list[FileVersion] | None = self._file_versions()
            self._polled_versions = self._loaded_versions
            self.context: ssl.SSLContext = self._load()
        except (OSError, ValueError) as error:  # an SSLError is an OSError
            raise Refused("config.invalid_value", f"[{section}] tls_certificate, tls_key: {error}") from None

    def take(self, chain: str, key: str) -> None:
        """Load these files immediately. If that fails, the previous certificate stays in use and `watch` retries."""
        if self._files != (chain, key):
            self._files = (chain, key)
            self._loaded_versions = None
        with contextlib.suppress(OSError, ValueError):  # `look` hits the same error and reports it
            self._polled_versions = self._file_versions()
        self.look()

    async def watch(self) -> None:
        """Poll the files until cancelled.

        The check runs in a thread, so that a hung disk does not block the event loop.
        """
        tolerance = Tolerance((OSError,))  # The thread queue is full, and the next poll follows soon.
        await periodically(
            POLL_INTERVAL_S, lambda: asyncio.to_thread(self.look), wait_first=True, tolerance=tolerance
        )

    def look(self) -> None:
        """Reload the files if they have changed and have been stable since the previous poll."""
        try:
            file_versions = self._file_versions()
            if file_versions == self._loaded_versions:
                self._report_problem("")
                return
            if file_versions != self._polled_versions:
                self._polled_versions = file_versions
                return
            context = self._load()
            if self._file_versions() != file_versions:
                return  # the files changed while they were being read
        except (OSError, ValueError) as error:
            self._report_problem(str(error) or type(error).__name__)
            return
        self.context, self._loaded_versions = context, file_versions
        _log.info("rpc.certificate_renewed", file=self._files[0])
        self._report_problem("")

    def _report_problem(self, problem: str) -> None:
        if problem and problem != self.problem:
            _log.warning("rpc.certificate_not_taken", files=self._files, problem=problem)
        self.problem = problem

    def _file_versions(self) -> list[FileVersion]:
        return [change_marker(Path(file)) for file in (*self._files, self._clients) if file]

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(*self._files)
        if self._clients:
            context.load_verify_locations(self._clients)
            context.verify_mode = ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        return context
