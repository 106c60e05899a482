"""Send damaged HL7 v2 messages to the MLLP listener. An internal error appears in the gateway's log."""

from __future__ import annotations

import socket

from consilium.gateway.protocols.mllp.frames import framed
from consilium.runtime.net.listener import LOOPBACK
from tests.fuzzing.client import TIMEOUT_S, Client
from tests.fuzzing.samples import HL7_MESSAGES


def fuzz(client: Client, count: int) -> None:
    """Send `2 * count` variants of each sample, each on a connection of its own."""
    for message in HL7_MESSAGES * 2 * count:
        with socket.create_connection((LOOPBACK, client.hospital.mllp_port), TIMEOUT_S) as connection:
            connection.sendall(framed(client.mutator.content(message)))
            connection.shutdown(socket.SHUT_WR)
            with connection.makefile("rb") as stream:
                acknowledgement = stream.read()
        client.report.add("MLLP", acknowledgement.partition(b"MSA|")[2][:2].decode("latin-1"))
