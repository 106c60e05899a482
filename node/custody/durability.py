"""Report whether records are durable, and how many of this node's records are under-replicated.

A record is *durable* if enough of its current custodians confirm, when they are asked, that they hold its envelope
and their key share. Nothing is stored or cached, so the answer costs no transaction, and it falls back to *anchored*
as soon as a custodian loses its data or becomes unreachable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from consilium.client.rpc.durability import ANCHORED, DURABLE, ERASED, UNKNOWN, RecordDurability
from consilium.client.rpc.values import Hex16
from consilium.contracts.network import replication
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.ledger.validators import ValidatorSet
from consilium.node.custody.holders import HolderLookup, Holders
from consilium.node.custody.peer_messages import Holding
from consilium.node.custody.replication import Replicator
from consilium.runtime.clock import monotonic_s
from consilium.runtime.periodic import periodically
from consilium.runtime.threads import VAULT, Bulkhead
from consilium.storage.chain import ChainStore

ANSWER_TIMEOUT_S: Final = 3.0
"""A custodian that takes longer does not count as a holder."""
REFRESH_S: Final = 1.0
OVERDUE_S: Final = 10.0
"""New records are under-replicated for a moment. The status marks a shortfall as overdue after this time."""


class _Network(NamedTuple):
    """The replication factor, the institutions that can be given records, and those that can release records."""

    factor: int
    members: frozenset[bytes]
    active: frozenset[bytes]

    @property
    def is_replicated(self) -> bool:
        return min(self.factor, len(self.members)) >= replication.FACTOR_MIN


class Durability:
    """Answers `records.durability`, and provides the status section `replication`."""

    def __init__(
        self,
        institution: bytes | None,
        chain: ChainStore,
        validators: Callable[[], ValidatorSet],
        replicator: Replicator,
    ) -> None:
        self._institution = institution
        self._chain = chain
        self._validators = validators
        self._replicator = replicator
        self._calls = Bulkhead(VAULT, "rpc.busy")
        self._network = self._read_network()
        self._whole_s = monotonic_s()
        """When nothing was last under-replicated, apart from envelopes that waited for their first attempt."""

    async def run(self) -> None:
        """Follow the replication factor and the membership until cancelled."""

        async def refresh() -> None:
            self._network = await asyncio.to_thread(self._read_network)
            if not self._short() and self._replicator.missing <= self._replicator.repair.untried:
                self._whole_s = monotonic_s()

        await periodically(REFRESH_S, refresh, wait_first=True)

    async def of(self, identifiers: Sequence[bytes]) -> list[RecordDurability]:
        """Ask the custodians of at most HOLDINGS_RECORDS_MAX records what they hold."""
        network, found, erased = await self._calls.run(self._read_records, identifiers)
        asked = {one for holders in found.values() for one in holders.institutions} & network.active
        answers = await asyncio.gather(*(self._holdings_of(one, list(found.values())) for one in asked))
        held = dict(zip(asked, answers, strict=True))

        def durability(identifier: bytes) -> RecordDurability:
            if identifier not in found:
                return RecordDurability(Hex16(identifier), ERASED if identifier in erased else UNKNOWN, 0, 0)
            holders = found[identifier]
            said = {one: held[one].get(identifier) for one in holders.institutions if one in held}
            custodians = [said.get(one) for one in holders.placement.custodians]
            count = sum(one is not None and one.size is not None and one.has_share for one in custodians)
            needed = replication.holders_needed(holders.placement.threshold, network.factor)
            is_lost = bool(said) and all(one is not None and one.size is None for one in said.values())
            return RecordDurability(
                Hex16(identifier), DURABLE if count >= needed else ANCHORED, count, needed, is_lost
            )

        return [durability(identifier) for identifier in identifiers]

    def status(self) -> dict[str, Any]:
        """Describe the replication of the records that belong on this node. This needs no disk access."""
        network, verification, short = self._network, self._replicator.verification, self._short()
        missing, total = self._replicator.missing, verification.placements.total()
        return {
            "factor": network.factor,
            "members": len(network.members),
            "replicated": network.is_replicated,
            "records": total,
            "under_replicated": max(missing, min(total, short + missing)),
            "missing": missing,
            "overdue": bool(short or missing) and monotonic_s() - self._whole_s >= OVERDUE_S,
            "fetched": self._replicator.repair.fetched,
            "verified_ms": verification.finished_ms,
            "verification_s": verification.duration_s,
            "note": "; ".join(_notes(network, short, missing)),
        }

    def _short(self) -> int:
        """Return how many of this node's records have too few reachable custodians for the factor.

        If the network has too few members to replicate, only records with a split key count, because the loss of
        any member would make them unreadable. A network that has shrunk to two members has only such records.
        """
        network = self._network
        if network.factor < replication.FACTOR_MIN:
            return 0
        reachable = network.active & {self._institution, *self._replicator.transfer.connected().values()}
        return sum(
            count
            for (custodians, threshold), count in self._replicator.verification.placements.items()
            if network.is_replicated or threshold >= replication.THRESHOLD_MIN
            if len(reachable.intersection(custodians)) < replication.holders_needed(threshold, network.factor)
        )

    def _read_network(self) -> _Network:
        state, institutions = self._chain.state, {one.institution for one in self._validators().validators}
        return _Network(
            replication.factor(state, self._chain.tip.time_ms),
            frozenset(replication.members(state, institutions)),
            frozenset(one for one in institutions if identity.standing(state, one) is None),
        )

    def _read_records(
        self, identifiers: Sequence[bytes]
    ) -> tuple[_Network, dict[bytes, Holders], set[bytes]]:
        """Return the network, the visible records and the erased ones. An incomplete bundle's records are neither."""
        state = self._chain.state
        lookup, found, erased = HolderLookup(state), {}, set()
        for identifier in identifiers:
            record, is_erased = records.known_record(state, identifier)
            if is_erased:
                erased.add(identifier)
            elif record is not None and (holders := lookup.of(identifier)) is not None:
                found[identifier] = holders
        return self._read_network(), found, erased

    async def _holdings_of(self, institution: bytes, found: Sequence[Holders]) -> dict[bytes, Holding]:
        """Return, by record, the best that one of the institution's nodes holds. It is empty if none answers."""
        transfer = self._replicator.transfer
        asked = [one for one in found if one.includes(institution)]
        answers = await asyncio.gather(
            *(
                transfer.ask(peer, asked, envelopes=False, within_s=ANSWER_TIMEOUT_S)
                for peer, runs in transfer.connected().items()
                if runs == institution and transfer.takes_batches(peer)
            )
        )
        if institution == self._institution and self._replicator.current:
            pairs = [(one.identifier, one.digest) for one in asked]
            answers.append(await self._own_holdings(pairs))
        said = [pair for holdings in answers for pair in zip(asked, holdings or (), strict=False)]
        said.sort(key=lambda pair: (pair[1].size is not None, pair[1].has_share))
        return {one.identifier: holding for one, holding in said}

    async def _own_holdings(self, pairs: Sequence[tuple[bytes, bytes]]) -> list[Holding] | None:
        """Return what this node holds, or None if its object store does not answer."""
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S if self._replicator.is_remote else None):
                return await self._calls.run(self._replicator.transfer.confirm, pairs)
        except TimeoutError:
            return None
        except Refused as refusal:
            if refusal.code != "vault.unavailable":
                raise
            return None


def _notes(network: _Network, short: int, missing: int) -> list[str]:
    notes = []
    if network.factor < replication.FACTOR_MIN:
        notes.append("records are not replicated: the factor is 1, by vote or before protocol version 5")
    elif not network.is_replicated:
        count = len(network.members)
        notes.append(
            f"records are not replicated: that needs 3 custodian institutions, and the network has {count}"
        )
    if short:
        notes.append(f"{short} records have too few reachable custodians")
    if missing:
        notes.append(f"{missing} envelopes are missing or damaged on this node")
    return notes
