"""Pairing channels: short-lived signaling channels between a user's browser and a device that has scanned its code.

No state object names them. The host, who must have an identity, opens one by sending the first message. The channel's
name contains the other participant's key, whose secret is in the code. For a video identity check, it contains the key
that was proposed for the patient's account.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from consilium.contracts.people import identity
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

PREFIX: Final = b"pairing/"
LIFETIME_MS: Final = 10 * 60 * 1000
CALL_MS: Final = 30 * 60 * 1000
"""How long a video identity check may use the TURN servers."""
PAIRINGS_MAX: Final = 256
PAIRINGS_PER_HOST_MAX: Final = 4
"""If a host opens more channels, its oldest one closes."""


@dataclass(frozen=True, slots=True)
class _Pairing[C]:
    host: bytes
    host_key: bytes
    until_ms: int
    channel: C


def host_of(state: StateReader, key: bytes, time_ms: int) -> bytes | None:
    """Return the identity for which a key may open a pairing channel, or None.

    A guest (a share-link recipient) may not open one, because anyone can create many guests.
    """
    key_entry = identity.KEYS.get(state, key)
    if key_entry is None or identity.key_standing(state, key_entry.identity, key, time_ms) is not None:
        return None
    return None if identity.require(state, key_entry.identity).kind == identity.GUEST else key_entry.identity


def require_staff(state: StateReader, host: bytes) -> None:
    """Raise Refused `rooms.unknown` unless a host is a practitioner. Only their channels may use TURN servers."""
    if identity.require(state, host).kind != identity.PRACTITIONER:
        raise Refused("rooms.unknown", "only a staff member's pairing channel has relays")


class Pairings[C]:
    """The open pairing channels. They have their own limit, so that they cannot displace video visits."""

    def __init__(self, new_channel: Callable[[], C]) -> None:
        self._new_channel = new_channel
        self._pairings_by_name: dict[bytes, _Pairing[C]] = {}

    def enter(self, channel_name: bytes, key: bytes, opener: bytes | None, now_ms: int) -> tuple[C, int]:
        """Return a channel and the key's participant index. `opener` is the identity that may create the channel.

        Raises Refused `rooms.unknown`, `rooms.not_yours` or `rooms.full`.
        """
        self._pairings_by_name = {
            open_name: pairing
            for open_name, pairing in self._pairings_by_name.items()
            if now_ms < pairing.until_ms
        }
        if channel_name not in self._pairings_by_name:
            if opener is None:
                raise Refused("rooms.unknown", "the pairing code has expired or was never valid")
            self._free_channel_slot(opener)
            self._pairings_by_name[channel_name] = _Pairing(
                opener, key, now_ms + LIFETIME_MS, self._new_channel()
            )
        pairing = self._pairings_by_name[channel_name]
        participant_keys = (pairing.host_key, channel_name.removeprefix(PREFIX))
        if key not in participant_keys:
            raise Refused("rooms.not_yours", key.hex())
        return pairing.channel, participant_keys.index(key)

    def host(self, channel_name: bytes) -> bytes:
        """Return the identity that opened a channel which the caller has just entered."""
        return self._pairings_by_name[channel_name].host

    def _free_channel_slot(self, host: bytes) -> None:
        host_channels = [
            channel_name for channel_name, pairing in self._pairings_by_name.items() if pairing.host == host
        ]
        if len(host_channels) >= PAIRINGS_PER_HOST_MAX:
            del self._pairings_by_name[host_channels[0]]
        if len(self._pairings_by_name) >= PAIRINGS_MAX:
            raise Refused("rooms.full", f"{PAIRINGS_MAX} pairings are in progress")
