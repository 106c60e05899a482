"""Limit unauthenticated connections, and choose which one to evict if all slots are taken.

A new connection is never rejected, because idle attackers could then lock members out. Instead, a random connection
from the address with the most is evicted. Evicting the oldest would let a fast enough flood evict everyone, whereas
with random eviction a member can redial and succeed. A member holds a slot for the two round trips until TLS proves
its key, and is then counted by key.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Hashable, Sequence
from typing import Final

NEIGHBOURS_PREFIX_BITS: Final = 64
"""The smallest IPv6 allocation per customer (RFC 6177 section 2), within which addresses are unlimited."""


class ConnectionSlots[Caller: Hashable]:
    """A limit on open connections. If it is reached, a new connection evicts one from the busiest hosts.

    Hosts with at most `fair` connections count as equally busy. A peer node needs two at a time, one per channel,
    and must not be evicted before attackers that use one per address.
    """

    def __init__(
        self,
        slots_max: int,
        per_host_max: int,
        fair: int,
        choose: Callable[[Sequence[Caller]], Caller],
    ) -> None:
        self._slots_max = slots_max
        self._per_host_max = per_host_max
        self._fair_share = fair
        self._choose = choose
        self._host_of: dict[Caller, str] = {}
        self._connections_by_host: dict[str, set[Caller]] = {}

    def __len__(self) -> int:
        return len(self._host_of)

    def enter(self, address: str, new_connection: Caller) -> Caller | None:
        """Give a new connection a slot, and return the connection that was evicted for it, if any."""
        host = address_group(address)
        evicted_connection: Caller | None = None
        if len(self._connections_by_host.get(host, ())) >= self._per_host_max:
            evicted_connection = self._choose(list(self._connections_by_host[host]))
        elif len(self) >= self._slots_max:
            evicted_connection = self._choose(self._eviction_candidates(host))
        if evicted_connection is not None:
            self.leave(evicted_connection)
        self._host_of[new_connection] = host
        self._connections_by_host.setdefault(host, set()).add(new_connection)
        return evicted_connection

    def leave(self, connection: Caller) -> None:
        """Release a slot. Does nothing if it was already released."""
        host = self._host_of.pop(connection, None)
        if host is not None:
            self._connections_by_host[host].discard(connection)
            if not self._connections_by_host[host]:
                del self._connections_by_host[host]

    def _eviction_candidates(self, new_host: str) -> list[Caller]:
        """Return the eviction candidates: the connections of the most loaded hosts, counting the new connection."""
        load_by_host = {
            host: max(self._fair_share, len(connections))
            for host, connections in self._connections_by_host.items()
        }
        load_by_host[new_host] = max(self._fair_share, len(self._connections_by_host.get(new_host, ())) + 1)
        highest_load = max(load_by_host.values())
        return [
            connection
            for host, connections in self._connections_by_host.items()
            if load_by_host[host] == highest_load
            for connection in connections
        ]


def address_group(address: str) -> str:
    """Return the key under which an IP address is counted: the address itself for IPv4, or its /64 network for IPv6."""
    host = ipaddress.ip_address(address)
    if isinstance(host, ipaddress.IPv4Address):
        return str(host)
    if host.ipv4_mapped is not None:
        return str(host.ipv4_mapped)
    return str(ipaddress.IPv6Network((int(host), NEIGHBOURS_PREFIX_BITS), strict=False))
