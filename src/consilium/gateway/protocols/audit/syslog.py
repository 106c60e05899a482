"""Send messages to a syslog server over TLS.

Source: RFC 5424 (the message), RFC 5425 (framing and closure).
"""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.config.sections.process import TelemetrySection
from consilium.config.sections.values import host_and_port
from consilium.ledger.errors import Refused
from consilium.runtime.net.outbound import DIRECT, Outbound

SEND_TIMEOUT_S: Final = 10.0
REJECTION_WAIT_S: Final = 1.0
PRIORITY: Final = 85
"""The facility for security messages (10), with the severity "notice" (5)."""
_BOM: Final = b"\xef\xbb\xbf"


def message(timestamp: str, content: bytes) -> bytes:
    """Return a syslog message whose content is UTF-8 text."""
    host = socket.gethostname().encode("ascii", "ignore").replace(b" ", b"")[:255] or b"-"
    return b"<%d>1 %s %s consilium %d AuditEvent - %s" % (
        PRIORITY,
        timestamp.encode(),
        host,
        os.getpid(),
        _BOM + content,
    )


class SyslogServer:
    """The configured server. Raises Refused `config.invalid_value` if its address or a TLS file is invalid."""

    def __init__(self, section: TelemetrySection, folder: Path, outbound: Outbound = DIRECT) -> None:
        try:
            self._host, self._port = host_and_port(section.audit_address)
            self._tls = (
                ssl.create_default_context(cafile=folder / section.audit_ca_file)
                if section.audit_ca_file
                else outbound.tls()
            )
            if section.audit_certificate:
                key_path = folder / section.audit_key if section.audit_key else None
                self._tls.load_cert_chain(folder / section.audit_certificate, key_path)
        except (ValueError, OSError) as error:
            raise Refused("config.invalid_value", f"[telemetry] audit settings: {error}") from None

    def send(self, messages: Iterable[bytes]) -> None:
        """Send messages over a new connection, and close it cleanly. This blocks.

        Syslog has no acknowledgments, so a close without a reset is the only sign that the server has read them.

        Raises:
            OSError: If the server may not have read all of them. This includes timeouts and TLS errors.
        """
        with (
            socket.create_connection((self._host, self._port), SEND_TIMEOUT_S) as tcp_socket,
            self._tls.wrap_socket(tcp_socket, server_hostname=self._host) as connection,
        ):
            _require_acceptance(connection)
            connection.sendall(
                b"".join(b"%d %s" % (len(syslog_message), syslog_message) for syslog_message in messages)
            )
            with suppress(ssl.SSLEOFError):  # rsyslog with GnuTLS closes without `close_notify`.
                connection.unwrap()


def _require_acceptance(connection: ssl.SSLSocket) -> None:
    """Wait for a rejection of the client's certificate, which TLS 1.3 reports only after the handshake."""
    connection.settimeout(REJECTION_WAIT_S)
    with suppress(TimeoutError):
        if not connection.recv(1):
            raise ConnectionError("the server closed the connection; it may require a client certificate")
    connection.settimeout(SEND_TIMEOUT_S)
