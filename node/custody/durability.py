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
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import when_changed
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
        self._fully_replicated_s = monotonic_s()
        """The last monotonic time at which no record was under-replicated.

        Envelopes that were still waiting for their first fetch attempt do not count.
        """

    def job(self) -> Periodic:
        """Declare the job that follows the replication factor and the membership."""

        async def read_network() -> None:
            self._network = await asyncio.to_thread(self._read_network)

        # The executor publishes a block's validators a moment after the store publishes the block.
        read_if_changed = when_changed(
            lambda: (self._chain.tip.height, self._validators().hash), read_network
        )

        async def refresh() -> None:
            await read_if_changed()
            if (
                not self._count_under_replicated()
                and self._replicator.missing <= self._replicator.repair.untried
            ):
                self._fully_replicated_s = monotonic_s()

        return Periodic("durability", REFRESH_S, refresh)

    async def of(self, record_ids: Sequence[bytes]) -> list[RecordDurability]:
        """Ask the custodians of at most HOLDINGS_RECORDS_MAX records what they hold."""
        network, holders_by_record, erased_ids = await self._calls.run(self._read_records, record_ids)
        institutions = {
            institution for holders in holders_by_record.values() for institution in holders.institutions
        } & network.active
        replies = await asyncio.gather(
            *(
                self._query_holdings(institution, list(holders_by_record.values()))
                for institution in institutions
            )
        )
        holdings_by_institution = dict(zip(institutions, replies, strict=True))

        def durability(record_id: bytes) -> RecordDurability:
            if record_id not in holders_by_record:
                return RecordDurability(
                    Hex16(record_id), ERASED if record_id in erased_ids else UNKNOWN, 0, 0
                )
            holders = holders_by_record[record_id]
            holdings = {
                institution: holdings_by_institution[institution].get(record_id)
                for institution in holders.institutions
                if institution in holdings_by_institution
            }
            custodian_holdings = [holdings.get(custodian) for custodian in holders.placement.custodians]
            holder_count = sum(
                holding is not None and holding.size is not None and holding.has_share
                for holding in custodian_holdings
            )
            needed_count = replication.holders_needed(holders.placement.threshold, network.factor)
            is_lost = bool(holdings) and all(
                holding is not None and holding.size is None for holding in holdings.values()
            )
            return RecordDurability(
                Hex16(record_id),
                DURABLE if holder_count >= needed_count else ANCHORED,
                holder_count,
                needed_count,
                is_lost,
            )

        return [durability(record_id) for record_id in record_ids]

    def status(self) -> dict[str, Any]:
        """Describe the replication of the records that belong on this node. This needs no disk access."""
        network, verification, under_replicated_count = (
            self._network,
            self._replicator.verification,
            self._count_under_replicated(),
        )
        missing_count, record_count = self._replicator.missing, verification.placements.total()
        return {
            "factor": network.factor,
            "members": len(network.members),
            "replicated": network.is_replicated,
            "records": record_count,
            "under_replicated": max(missing_count, min(record_count, under_replicated_count + missing_count)),
            "missing": missing_count,
            "overdue": bool(under_replicated_count or missing_count)
            and monotonic_s() - self._fully_replicated_s >= OVERDUE_S,
            "fetched": self._replicator.repair.fetched,
            "verified_ms": verification.finished_ms,
            "verification_s": verification.duration_s,
            "note": "; ".join(_notes(network, under_replicated_count, missing_count)),
        }

    def _count_under_replicated(self) -> int:
        """Return how many of this node's records have fewer reachable custodians than the replication factor requires.

        If the network has too few members to replicate, only records with a split key count, because the loss of
        any member would make them unreadable. A network that has shrunk to two members has only such records.
        """
        network = self._network
        if network.factor < replication.FACTOR_MIN:
            return 0
        reachable_institutions = network.active & {
            self._institution,
            *self._replicator.transfer.connected().values(),
        }
        return sum(
            count
            for (custodians, threshold), count in self._replicator.verification.placements.items()
            if network.is_replicated or threshold >= replication.THRESHOLD_MIN
            if len(reachable_institutions.intersection(custodians))
            < replication.holders_needed(threshold, network.factor)
        )

    def _read_network(self) -> _Network:
        state, institutions = (
            self._chain.state,
            {validator.institution for validator in self._validators().validators},
        )
        return _Network(
            replication.factor(state, self._chain.tip.time_ms),
            frozenset(replication.members(state, institutions)),
            frozenset(
                institution for institution in institutions if identity.standing(state, institution) is None
            ),
        )

    def _read_records(self, record_ids: Sequence[bytes]) -> tuple[_Network, dict[bytes, Holders], set[bytes]]:
        """Return the network's replication settings, the holders of each visible record, and the ids of the erased
        records. The records of an incomplete bundle are neither visible nor erased.
        """
        state = self._chain.state
        lookup, holders_by_record, erased_ids = HolderLookup(state), {}, set()
        for record_id in record_ids:
            record, is_erased = records.known_record(state, record_id)
            if is_erased:
                erased_ids.add(record_id)
            elif record is not None and (holders := lookup.of(record_id)) is not None:
                holders_by_record[record_id] = holders
        return self._read_network(), holders_by_record, erased_ids

    async def _query_holdings(
        self, institution: bytes, record_holders: Sequence[Holders]
    ) -> dict[bytes, Holding]:
        """Return the most complete holding that any of the institution's nodes reports for each record.

        The result is empty if no node answers.
        """
        transfer = self._replicator.transfer
        assigned_records = [holders for holders in record_holders if holders.includes(institution)]
        replies = await asyncio.gather(
            *(
                transfer.ask(peer, assigned_records, with_envelopes=False, within_s=ANSWER_TIMEOUT_S)
                for peer, peer_institution in transfer.connected().items()
                if peer_institution == institution and transfer.supports_batches(peer)
            )
        )
        if institution == self._institution and self._replicator.current:
            record_digests = [(holders.identifier, holders.digest) for holders in assigned_records]
            replies.append(await self._own_holdings(record_digests))
        holding_pairs = [
            pair for holdings in replies for pair in zip(assigned_records, holdings or (), strict=False)
        ]
        holding_pairs.sort(key=lambda pair: (pair[1].size is not None, pair[1].has_share))
        return {holders.identifier: holding for holders, holding in holding_pairs}

    async def _own_holdings(self, record_digests: Sequence[tuple[bytes, bytes]]) -> list[Holding] | None:
        """Return what this node holds, or None if its object store does not answer."""
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S if self._replicator.is_remote else None):
                return await self._calls.run(self._replicator.transfer.confirm, record_digests)
        except TimeoutError:
            return None
        except Refused as refusal:
            if refusal.code != "vault.unavailable":
                raise
            return None


def _notes(network: _Network, under_replicated_count: int, missing_count: int) -> list[str]:
    notes = []
    if network.factor < replication.FACTOR_MIN:
        notes.append("records are not replicated: the factor is 1, by vote or before protocol version 5")
    elif not network.is_replicated:
        member_count = len(network.members)
        notes.append(
            f"records are not replicated: that needs 3 custodian institutions, and the network has {member_count}"
        )
    if under_replicated_count:
        notes.append(f"{under_replicated_count} records have too few reachable custodians")
    if missing_count:
        notes.append(f"{missing_count} envelopes are missing or damaged on this node")
    return notes
