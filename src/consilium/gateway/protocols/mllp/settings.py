"""The MLLP listener's settings, from the `[gateway]` section of the node configuration."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from typing import Protocol

from consilium.ledger.errors import Refused

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class Settings(Protocol):
    """The configuration keys that the listener reads. `config.sections` defines their limits and help texts."""

    @property
    def mllp_host(self) -> str:
        """The address to listen on."""

    @property
    def mllp_port(self) -> int:
        """The port to listen on. 0 disables the listener."""

    @property
    def mllp_senders(self) -> list[str]:
        """The addresses and networks that may send messages. If empty, all are allowed."""


def networks(senders: Sequence[str]) -> list[Network]:
    """Parse the list of allowed senders. Raises Refused `config.invalid_value`."""
    try:
        return [ipaddress.ip_network(sender) for sender in senders]
    except ValueError as error:
        message = f"[gateway] mllp_senders: {error}: expected addresses, or networks such as 10.2.0.0/24"
        raise Refused("config.invalid_value", message) from None


def may_send(host: str, allowed_networks: Sequence[Network]) -> bool:
    """Return whether an address is in an allowed network. An empty list allows every address."""
    if not allowed_networks:
        return True
    address = ipaddress.ip_address(host.partition("%")[0])
    return any(address.version == network.version and address in network for network in allowed_networks)
