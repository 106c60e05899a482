"""TURN servers of the institution, and credentials for them that end by themselves.

Two browsers behind firewalls reach each other by a TURN server, which passes on what it cannot read. It shares a secret
with this node: a name that begins with its own end, and a MAC of that name as the password, as coturn takes them with
`use-auth-secret` (draft-uberti-behave-turn-rest-00, section 2.2). Some servers let nobody go on whose credentials have
ended, so these hold for as long as the room is open.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import secrets
from pathlib import Path
from typing import Final

import structlog

from consilium.config.sections import RoomsSection
from consilium.ledger.errors import Refused
from consilium.node.services.signaling.api import Relays
from consilium.runtime.files import read_secret

HOLDS_MS_MIN: Final = 5 * 60 * 1000
HOLDS_MS_MAX: Final = 4 * 60 * 60 * 1000

_log = structlog.get_logger("consilium.rooms")


class RelayServers:
    """See the module. The secret is read each time: another one counts at once."""

    def __init__(self, section: RoomsSection, folder: Path) -> None:
        self._section = section
        self._path = folder / section.relay_secret_file

    def given(self, now_ms: int, until_ms: int) -> Relays:
        """For somebody whose room is open until then. Raises Refused `rooms.no_relay` where the secret cannot be read.
        Blocks."""
        section = self._section
        if not section.relay_urls:
            return Relays((), "", "", 0, only=False)
        try:
            secret = read_secret(self._path)
        except Refused as refusal:
            _log.error("rooms.no_relay", reason=str(refusal))
            raise Refused("rooms.no_relay") from None  # where the file is, is the operator's affair
        end_s = min(max(until_ms, now_ms + HOLDS_MS_MIN), now_ms + HOLDS_MS_MAX) // 1000
        username = f"{end_s}:{secrets.token_hex(8)}"
        mac = hmac.new(secret.encode(), username.encode(), hashlib.sha1).digest()
        return Relays(
            section.relay_urls,
            username,
            base64.b64encode(mac).decode(),
            end_s * 1000,
            only=section.relay_only,
        )
