"""Decide which custodians a read asks: at first only as many as the threshold needs, and more if those are too few."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

from consilium.client.custody import institutions
from consilium.client.rpc import RpcClient
from consilium.client.rpc.proxy import ProxyClient
from consilium.client.session import Session
from consilium.contracts.people import identity as identities
from consilium.contracts.records import records
from consilium.ledger.errors import Refused

EpochId = tuple[bytes, int]
"""A compartment's id and an epoch number."""
PROBE_S: Final = 0.25
"""How long a read waits for a direct client to name its institution."""
_LOCAL_FAULTS: Final = (
    "custodian.disabled",
    "custodian.no_conditions",
    "custodian.no_share",
    "custodian.not_ours",
    "sealing.",
    "vault.damaged",
    "vault.unavailable",
    "vault.unknown",
)


def is_local_fault(code: str) -> bool:
    """Return whether an error means that one custodian lacks data that the record's other custodians may have."""
    return code.startswith(_LOCAL_FAULTS)


def relayed(clients: Sequence[RpcClient]) -> dict[bytes, int]:
    """Return the position of each client that reaches its institution through another node."""
    return {one.institution: place for place, one in enumerate(clients) if isinstance(one, ProxyClient)}


async def identified(clients: Sequence[RpcClient]) -> dict[bytes, int]:
    """Return the position of each client whose institution is known, after asking several direct clients for theirs.

    If one of them does not answer promptly, only the relayed clients are returned, so the read asks all direct ones.
    """
    direct = [one for one in clients if not isinstance(one, ProxyClient)]
    if len(direct) > 1:
        with suppress(Refused):
            found = await institutions.probe(direct, PROBE_S)
            if not found.errors:
                return relayed(clients) | {
                    one: clients.index(client) for one, client in found.clients.items()
                }
    return relayed(clients)


async def needed_clients(
    session: Session, clients: Sequence[RpcClient], places: Mapping[bytes, int], wanted: Collection[EpochId]
) -> set[int]:
    """Return the positions among `places` that complete these epochs' thresholds, preferring earlier ones.

    The caller always asks its other clients, which are assumed to be the custodians that `places` lacks.
    """
    chosen = set[int]()
    if not places:
        return chosen
    for epoch in (await _epochs(session, wanted)).values():
        reachable = [places[one] for one in epoch.custodians if one in places]
        direct = min(len(clients) - len(places), len(epoch.custodians) - len(reachable))
        reachable.sort(key=lambda place: (place not in chosen, place))
        chosen.update(reachable[: max(0, epoch.threshold - direct)])
    return chosen


async def further_custodians(
    session: Session, asked: Sequence[RpcClient], answered: Mapping[EpochId, Collection[int]]
) -> list[RpcClient]:
    """Return clients that reach, through the session's node, the custodians that a caller did not name.

    `answered` has the share indexes that have answered for each epoch that is still below its threshold. A direct
    client that released nothing has no known index, so its institution may be asked a second time.
    """
    known = relayed(asked)
    lacking = {
        custodian: None
        for place, epoch in (await _epochs(session, answered)).items()
        for index, custodian in enumerate(epoch.custodians, 1)
        if len(epoch.custodians) > 1 and index not in answered[place] and custodian not in known
    }
    entries = await session.states(identities.IDENTITIES, list(lacking)) if lacking else []
    return [
        ProxyClient(session.rpc, custodian, entry.encryption_key)
        for custodian, entry in zip(lacking, entries, strict=True)
        if entry is not None
    ]


async def _epochs(session: Session, wanted: Collection[EpochId]) -> dict[EpochId, records.Epoch]:
    keys = [records.EPOCHS.key(compartment, records.epoch_bytes(number)) for compartment, number in wanted]
    found = await session.rpc.states(keys) if keys else []
    return {
        one: records.EPOCHS.decode(raw) for one, raw in zip(wanted, found, strict=True) if raw is not None
    }
