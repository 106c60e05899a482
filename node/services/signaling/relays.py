"""Issue time-limited credentials for the institution's TURN servers.

A TURN server relays encrypted traffic between browsers behind firewalls, and shares a secret with this node. The
username starts with the expiry time and the password is its MAC, as coturn expects with `use-auth-secret`
(draft-uberti-behave-turn-rest-00, section 2.2). Some servers end a session when its credentials expire, so they
last as long as the channel is open.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import secrets
from pathlib import Path
from typing import Final

import structlog

from consilium.config.sections.services import RoomsSection
from consilium.ledger.errors import Refused
from consilium.node.services.signaling.api import Relays
from consilium.runtime.files import read_secret

LIFETIME_MS_MIN: Final = 5 * 60 * 1000
LIFETIME_MS_MAX: Final = 4 * 60 * 60 * 1000

_log = structlog.get_logger("consilium.rooms")


class RelayServers:
    """Issues TURN credentials. The secret is read on each call, so a new one takes effect immediately."""

    def __init__(self, section: RoomsSection, folder: Path) -> None:
        self._section = section
        self._path = folder / section.relay_secret_file

    def issue_credentials(self, now_ms: int, until_ms: int) -> Relays:
        """Return credentials for a channel that is open until `until_ms`. Blocks on disk I/O.

        Raises Refused `rooms.no_relay` if the secret cannot be read.
        """
        section = self._section
        if not section.relay_urls:
            return Relays((), "", "", 0, only=False)
        try:
            secret = read_secret(self._path)
        except Refused as refusal:
            _log.error("rooms.no_relay", reason=str(refusal))
            raise Refused("rooms.no_relay") from None  # Only the operator should see the file path.
        expiry_s = min(max(until_ms, now_ms + LIFETIME_MS_MIN), now_ms + LIFETIME_MS_MAX) // 1000
        username = f"{expiry_s}:{secrets.token_hex(8)}"
        mac = hmac.new(secret.encode(), username.encode(), hashlib.sha1).digest()
        return Relays(
            section.relay_urls,
            username,
            base64.b64encode(mac).decode(),
            expiry_s * 1000,
            only=section.relay_only,
        )
