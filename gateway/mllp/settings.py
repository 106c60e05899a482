"""What the listener is told before it starts, as `[gateway]` of the node's configuration has it."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from typing import Protocol

from consilium.ledger.errors import Refused

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class Settings(Protocol):
    """The keys; `config.sections` has their bounds and their sentences."""

    @property
    def mllp_host(self) -> str:
        """The address to listen on."""

    @property
    def mllp_port(self) -> int:
        """0: HL7 v2 messages are not taken."""

    @property
    def mllp_senders(self) -> list[str]:
        """Addresses and networks that may send; empty: all that reach the port."""


def networks(senders: Sequence[str]) -> list[Network]:
    """The networks that may send. Raises Refused `config.invalid_value`."""
    try:
        return [ipaddress.ip_network(one) for one in senders]
    except ValueError as error:
        told = f"[gateway] mllp_senders: {error}: expected addresses, or networks such as 10.2.0.0/24"
        raise Refused("config.invalid_value", told) from None


def may_send(host: str, allowed: Sequence[Network]) -> bool:
    """Whether this address is one of them, or there is no list."""
    if not allowed:
        return True
    address = ipaddress.ip_address(host.partition("%")[0])
    return any(address.version == one.version and address in one for one in allowed)
