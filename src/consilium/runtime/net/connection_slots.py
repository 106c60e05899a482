"""Limit unauthenticated connections, and choose which one to evict if all slots are taken.

A new connection is never rejected, because idle attackers could then lock members out. Instead, a random connection
from the address with the most is evicted. Evicting the oldest would let a fast enough flood evict everyone, whereas
with random eviction a member can redial and succeed. A member holds a slot for the two round trips until TLS proves
its key, and is then counted by key.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Hashable, Sequence
from typing import Final, Generic, TypeVar

NEIGHBOURS_PREFIX_BITS: Final = 64
"""The smallest IPv6 allocation per customer (RFC 6177 section 2), within which addresses are unlimited."""

Caller = TypeVar("Caller", bound=Hashable)


class ConnectionSlots(Generic[Caller]):
    """A limit on open connections. If it is reached, a new connection evicts one from the busiest hosts.

    Hosts with at most `fair` connections count as equally busy. A peer node needs two at a time, one per channel,
    and must not be evicted before attackers that use one per address.
    """

    def __init__(
        self,
        places_max: int,
        per_host_max: int,
        fair: int,
        choose: Callable[[Sequence[Caller]], Caller],
    ) -> None:
        self._places_max = places_max
        self._per_host_max = per_host_max
        self._fair = fair
        self._choose = choose
        self._host_of: dict[Caller, str] = {}
        self._inside: dict[str, set[Caller]] = {}

    def __len__(self) -> int:
        return len(self._host_of)

    def enter(self, address: str, newcomer: Caller) -> Caller | None:
        """Give a new connection a slot, and return the connection that was evicted for it, if any."""
        host = address_group(address)
        gone: Caller | None = None
        if len(self._inside.get(host, ())) >= self._per_host_max:
            gone = self._choose(list(self._inside[host]))
        elif len(self) >= self._places_max:
            gone = self._choose(self._crowd(host))
        if gone is not None:
            self.leave(gone)
        self._host_of[newcomer] = host
        self._inside.setdefault(host, set()).add(newcomer)
        return gone

    def leave(self, caller: Caller) -> None:
        """Release a slot. Does nothing if it was already released."""
        host = self._host_of.pop(caller, None)
        if host is not None:
            self._inside[host].discard(caller)
            if not self._inside[host]:
                del self._inside[host]

    def _crowd(self, newcomers: str) -> list[Caller]:
        """Return the eviction candidates: the connections of the most loaded hosts, counting the new connection."""
        held = {host: max(self._fair, len(inside)) for host, inside in self._inside.items()}
        held[newcomers] = max(self._fair, len(self._inside.get(newcomers, ())) + 1)
        most = max(held.values())
        return [caller for host, inside in self._inside.items() if held[host] == most for caller in inside]


def address_group(address: str) -> str:
    """Return the key under which an IP address is counted: the address itself for IPv4, or its /64 network for IPv6."""
    host = ipaddress.ip_address(address)
    if isinstance(host, ipaddress.IPv4Address):
        return str(host)
    if host.ipv4_mapped is not None:
        return str(host.ipv4_mapped)
    return str(ipaddress.IPv6Network((int(host), NEIGHBOURS_PREFIX_BITS), strict=False))
