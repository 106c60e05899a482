"""Find the network's institutions on the ledger, and return clients that reach them through the caller's own node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from consilium.client.custody.quorum_request import ConcurrentRequests
from consilium.client.rpc import RpcClient
from consilium.client.rpc.proxy import ProxyClient
from consilium.client.wallet.pseudonyms import institutions_of
from consilium.contracts.people import identity as identities
from consilium.contracts.people.departures import DEPARTURES, departure
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

STATUS_TIMEOUT_S: Final = 3.0
"""How long `probe` waits for the next answer."""


class ProbeResult(NamedTuple):
    """The nodes that answered, by institution, and the error of each node that did not."""

    clients: dict[bytes, RpcClient]
    errors: dict[RpcClient, Refused]


async def discover(rpc: RpcClient, role: identities.Role | None = None) -> dict[bytes, RpcClient]:
    """Return a client for every institution that runs a validator, without contacting any of them.

    The node's own institution comes first, and the others follow in a ring, so that the patients of different hospitals
    get different custodians. With `role`, only active institutions that have this role are returned.
    """
    status = await rpc.status()
    own_institution = None if status["institution"] is None else bytes.fromhex(status["institution"])
    ring = sorted({bytes.fromhex(validator["institution"]) for validator in status["validators"]})
    start = ring.index(own_institution) if own_institution in ring else 0
    ring = ring[start:] + ring[:start]
    clients: dict[bytes, RpcClient] = {}
    raw_identities = await rpc.states([identities.IDENTITIES.key(institution) for institution in ring])
    for institution, raw in zip(ring, raw_identities, strict=True):
        identity = None if raw is None else identities.IDENTITIES.decode(raw)
        if identity is None or (
            role is not None and (role not in identity.roles or identity.status != "active")
        ):
            continue
        # A client with several addresses may fail over to another institution's node at any time.
        is_direct = institution == own_institution and len(rpc.urls) == 1
        clients[institution] = rpc if is_direct else ProxyClient(rpc, institution, identity.encryption_key)
    return clients


async def all_members(rpc: RpcClient) -> dict[bytes, RpcClient]:
    """Return the clients of `discover`, followed by one for each active member that runs no validator.

    A custodian whose validator was removed has left the network. A member that stays gives up that role.
    """
    clients = await discover(rpc)
    others = [institution for institution in await institutions_of(rpc) if institution not in clients]
    keys = [slot.key(institution) for institution in others for slot in (identities.IDENTITIES, DEPARTURES)]
    state = dict(zip(keys, await rpc.states(keys), strict=True))
    for institution in others:
        identity = identities.IDENTITIES.get(state, institution)
        if identity is not None and identity.status == "active" and not _has_left(state, institution):
            clients[institution] = ProxyClient(rpc, institution, identity.encryption_key)
    return clients


def _has_left(state: StateReader, institution: bytes) -> bool:
    """Return whether patients should no longer ask an institution that runs no validator about their data."""
    return departure(state, institution).is_removed and identities.has_role(
        state, institution, identities.CUSTODIAN
    )


async def node_of(rpc: RpcClient, institution: bytes) -> RpcClient | None:
    """Return a client for one member, whether or not it runs a validator, or None if it is no member."""
    if (client := (await discover(rpc)).get(institution)) is not None:
        return client
    raw, _ = await rpc.state(identities.IDENTITIES.key(institution))
    if raw is None or (identity := identities.IDENTITIES.decode(raw)).kind != identities.INSTITUTION:
        return None
    return ProxyClient(rpc, institution, identity.encryption_key)


async def all_nodes(rpc: RpcClient) -> list[RpcClient]:
    """Return the clients of `discover`, and `rpc` itself: an observer may be a custodian too."""
    return list(dict.fromkeys([*(await discover(rpc)).values(), rpc]))


async def probe(clients: Sequence[RpcClient], within_s: float | None = None) -> ProbeResult:
    """Ask nodes concurrently for their institution. Observers are omitted, and the order of `clients` is preserved.

    `within_s` limits the wait for each answer, including the first.
    """
    statuses: dict[RpcClient, dict[str, Any] | Refused] = {}
    async with ConcurrentRequests[RpcClient, dict[str, Any]]() as requests:
        for client in clients:
            requests.start(client, client.status())
        while (
            response := await requests.next(within_s or (STATUS_TIMEOUT_S if statuses else None))
        ) is not None:
            statuses[response[0]] = response[1]
    probe_result = ProbeResult({}, {})
    for client in clients:
        status = statuses.get(client) or Refused("rpc.unreachable", f"{client.urls[0]} does not answer")
        if isinstance(status, Refused):
            probe_result.errors[client] = status
        elif isinstance(status.get("institution"), str):
            probe_result.clients.setdefault(_institution_id(status["institution"], client), client)
    return probe_result


async def available_custodians(rpc: RpcClient) -> dict[bytes, RpcClient]:
    """Return the institutions that can take a new patient's key shares now, in the order of `discover`."""
    candidates = await discover(rpc, identities.CUSTODIAN)
    errors = (await probe(list(candidates.values()))).errors
    return {institution: client for institution, client in candidates.items() if client not in errors}


def _institution_id(text: str, client: RpcClient) -> bytes:
    try:
        return bytes.fromhex(text)
    except ValueError:
        raise Refused("rpc.remote_error", f"{client.urls[0]} reports a malformed institution") from None
