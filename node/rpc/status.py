"""The node's status and health report. It is built from memory on the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

import consilium
from consilium.appkit.contract_digests import differing
from consilium.consensus.generations import attempt
from consilium.consensus.replica import Replica
from consilium.ledger.genesis import Genesis
from consilium.ledger.merkle import EMPTY_ROOT
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.membership import (
    connected_validator_count,
    describe_absent_validators,
    quorum_wait_message,
    validators_needed,
)
from consilium.node.consensus.ports import BlockSynchroniser
from consilium.node.custody.custody import Custody
from consilium.node.mempool.pool import Mempool
from consilium.node.rpc.history import SAMPLE_INTERVAL_S, HistoryFile, StatusHistory
from consilium.p2p.mesh import Mesh
from consilium.p2p.metrics import PeerStatus
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import Periodic

STALE_TIP_MS: Final = 120_000
"""A node whose newest block is older than this reports itself as unhealthy."""
STALE: Final = "the newest block is old: the chain has stalled, or this node is not following it"
UNCONFIRMED_MS: Final = 60_000
"""A node without a successful freshness check for this long is partitioned or receiving delayed blocks."""
UNTOLD_LONG_MS: Final = 60_000
"""The age at which an unattested release is flagged. Attestation normally takes seconds."""

PRUNES: Final = "prunes"
"""The last word that a node announces to its peers if it does not keep all blocks."""

PROBLEMS: Final = ("error", "problem", "certificate", "warning")
"""The section keys that report a problem if they are set."""
WARNING_SECTIONS: Final = ("recovery", "block_time", "backup", "licences", "applications")
"""The sections whose `warning` a healthy node shows in its summary after that of `forks`, most urgent first."""


@dataclass(frozen=True, slots=True)
class NodeIdentity:
    """A node's configured name and role, its key and its network."""

    name: str
    role: str
    key: bytes
    genesis: Genesis


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus:
    """Builds the status report from the node's components. Times are Unix milliseconds."""

    node: NodeIdentity
    executor: Executor
    replica: Replica
    mempool: Mempool
    mesh: Mesh
    synchroniser: BlockSynchroniser
    custody: Custody
    sections: Mapping[str, Callable[[], Any]]
    """Status providers by section name: `storage`, `sync`, `emergencies`, `own_readings`, `key`, `wallet`, `ending`,
    `replication`, `letters`, `evidence`, `forks`, `voting`, `rules`, `rpc`, `log`, `failing`, `clock`, `invitations`,
    `joining`, `standing`, `recovery`, `backup`, `block_time`, `licences`, `witnesses`, `applications`, `jobs`,
    `erasure_requests` and `portal`.
    """
    clock_ms: Callable[[], int]
    names: Mapping[bytes, str] = field(default_factory=dict)
    """Other nodes' names by key."""
    is_cut_off: Callable[[], bool] = lambda: False
    clock_ahead_ms: Callable[[], int] = lambda: 0
    """A test network's offset of `clock_ms` from this machine's clock."""
    version: str = consilium.__version__
    started_s: float = field(default_factory=monotonic_s)
    history: StatusHistory = field(default_factory=StatusHistory)

    def history_job(self, file: HistoryFile) -> Periodic:
        """Declare the job that adds a sample to the history and its file at each interval."""

        async def restore() -> None:
            if not self.history.since(0):
                self.history.restore(await asyncio.to_thread(file.load), self.clock_ms())

        async def sample() -> None:
            self.history.record(self.clock_ms(), self.status())
            # The storage section reports a failing disk, and the next save catches up.
            with suppress(OSError):
                await asyncio.to_thread(file.save, self.history.since(0))

        return Periodic("status history", SAMPLE_INTERVAL_S, sample, wait_first=False, prepare=restore)

    def status(self) -> dict[str, Any]:
        """See `NodeApi.status`."""
        peers, section_values = self.mesh.peers(), self._sections()
        healthy, reason = self._health(section_values)
        return {
            "node_id": self.node.key.hex(),
            "name": self.node.name,
            "role": self.node.role,
            "institution": self._institution(),
            "network": self.node.genesis.network,
            "chain_id": self.node.genesis.chain_id.hex(),
            "version": self.version,
            **self._newest_block(),
            "view": attempt(self.replica.view),
            "phase": self.replica.phase.value,
            "primary": self.replica.primary.hex(),
            "validators": self._validators(peers),
            "peers": self._peers(peers),
            "shared_capabilities": self._shared_capabilities(peers),
            "mempool": {
                "pending": self.mempool.pending_count,
                "batches": self.mempool.batch_count,
                "transactions": self.mempool.transaction_count,
            },
            **section_values,
            "clock_ahead_ms": self.clock_ahead_ms(),
            "uptime_s": int(monotonic_s() - self.started_s),
            "healthy": healthy,
            "reason": reason,
        }

    def tip_status(self) -> dict[str, Any]:
        """See `NodeApi.tip_status`."""
        return {**self._newest_block(), "recovery": _section_or_error(self.sections.get("recovery", dict))}

    def _newest_block(self) -> dict[str, Any]:
        tip = self.executor.store.tip
        return {
            "height": tip.height,
            "tip_hash": tip.block_hash.hex(),
            "tip_time_ms": tip.time_ms,
            "certified_height": max(0, tip.height - 1),
            "tip_is_empty": tip.receipts_root == EMPTY_ROOT,
            "outage_since_ms": tip.time_ms if self.is_cut_off() or self._is_far_behind() else None,
        }

    def _is_far_behind(self) -> bool:
        """Return whether the node is still fetching the blocks of an outage, which may hold blocks and erasures."""
        return (
            self.synchroniser.catching_up and self.clock_ms() - self.executor.store.tip.time_ms > STALE_TIP_MS
        )

    def failing(self) -> list[dict[str, Any]]:
        """Return each `part` that is failing or about to fail, with its `reason`."""
        failures: list[dict[str, Any]] = self._sections()["failing"]
        return failures

    def _sections(self) -> dict[str, Any]:
        """Collect all sections, and copy their problems into `failing` so that there is one place to look."""
        sections = {"vault": self._vault, "custodian": self._custodian, **self.sections}
        section_values = {name: _section_or_error(section) for name, section in sections.items()}
        problems = [
            {"part": name, "reason": reason}
            for name, section in section_values.items()
            if isinstance(section, dict)
            if (reason := next((section[kind] for kind in PROBLEMS if section.get(kind)), None))
        ]
        return {**section_values, "failing": [*section_values.get("failing", ()), *problems]}

    def healthy(self) -> tuple[bool, str]:
        """Return whether the node is serving and following the chain, with the reason if not.

        A healthy node may return a warning, such as a nearly full disk.
        """
        return self._health({})

    def _health(self, section_values: Mapping[str, Any]) -> tuple[bool, str]:
        """Compute `healthy`, and reuse the sections that the caller has just read without an error."""

        def section(name: str) -> Any:
            value = section_values.get(name)
            return self.sections.get(name, dict)() if value is None or "error" in value else value

        context, synchroniser = self.executor.context, self.synchroniser
        if fork_problem := section("forks").get("problem"):
            return False, str(fork_problem)
        if self.executor.missing is not None:
            return False, _missing_rules_message(self.executor.missing.detail)
        if missing_rules := section("sync").get("missing_rules"):
            return False, _missing_rules_message(missing_rules)
        validator_status = section("standing")
        if validator_status["removed"] or validator_status["doubled"]:
            return False, str(validator_status["reason"])
        if synchroniser.catching_up:
            return False, f"catching up: at {context.height - 1} of {synchroniser.best_known}"
        connected_keys = self.mesh.connected()
        reachable_count = connected_validator_count(self.executor, self.node.key, connected_keys)
        validates = self.node.role == "validator"
        if reachable_count < validators_needed(context.validators, validates=validates):
            if validator_status["reason"]:
                return False, str(validator_status["reason"])  # Peers do not accept this node yet.
            absent_names = describe_absent_validators(
                self.executor, self.node.key, connected_keys, self.names
            )
            return False, quorum_wait_message(
                absent_names, reachable_count, context.validators, validates=validates
            )
        if halt_reason := section("recovery").get("problem"):
            return False, str(halt_reason)
        if silence_reason := section("voting")["silent"]:
            return False, str(silence_reason)
        age_ms = section("clock")["confirmed_age_ms"]
        if age_ms is not None and age_ms > UNCONFIRMED_MS:
            return False, f"for {age_ms // 1000} s no quorum has confirmed that this node has every block"
        tip = self.executor.store.tip
        if tip.height and self.clock_ms() - tip.time_ms > STALE_TIP_MS:
            return False, STALE + self._clocks_apart() + self._other_programs()
        warnings = (section(name).get("warning") for name in WARNING_SECTIONS)
        other_warning = (
            str(validator_status["reason"]) or "; ".join(filter(None, warnings)) or section("ending")["note"]
        )
        shown_warnings = section("forks").get("warning"), section("storage").get("warning") or other_warning
        return True, "; ".join(filter(None, shown_warnings))

    def _clocks_apart(self) -> str:
        """Return a hint about clock skew, which can prevent agreement on a block."""
        note = self.sections["clock"]()["note"]
        return f"; {note}: check the clocks of all validators" if note else ""

    def _other_programs(self) -> str:
        """Return a hint if peers' contracts have the same names but different code, which can stall the chain."""
        own_program = self.mesh.about
        differing_contracts = {
            name
            for peer in self.mesh.peers()
            if peer.connected
            for name in differing(own_program, peer.about)
        }
        if not differing_contracts:
            return ""
        return f"; peers run different code for {', '.join(sorted(differing_contracts))}: use the same program on all"

    def _peers(self, peers: Sequence[PeerStatus]) -> list[dict[str, Any]]:
        """Describe each peer. `program` lists the contracts that it advertised, and is empty for the first release."""
        own_program = self.mesh.about.removesuffix(f" {PRUNES}")
        return [
            {
                "name": self.names.get(peer.key, ""),
                "key": peer.key.hex(),
                "connected": peer.connected,
                "program": "same" if peer.about.removesuffix(f" {PRUNES}") == own_program else peer.about,
                "prunes": peer.about.endswith(f" {PRUNES}"),
            }
            for peer in peers
        ]

    def _shared_capabilities(self, peers: Sequence[PeerStatus]) -> list[str]:
        """Return what this node, all validators and all other peers that have connected last advertised."""
        about_by_key = {validator.key: "" for validator in self.executor.context.validators.validators}
        about_by_key |= {peer.key: peer.about for peer in peers if peer.connected or peer.about}
        about_by_key[self.node.key] = self.mesh.about
        shared_words = set.intersection(*(set(about.split()) for about in about_by_key.values()))
        return sorted(word for word in shared_words if "=" not in word and word != PRUNES)

    def _validators(self, peers: Sequence[PeerStatus]) -> list[dict[str, Any]]:
        """Describe each validator. `height` is self-reported, and `away_s` is how long it has been disconnected."""
        connected = {*self.mesh.connected(), self.node.key}
        names = {**self.names, self.node.key: self.node.name}
        away_s_by_key = {peer.key: int(peer.away_s) for peer in peers}
        height = self.executor.store.tip.height
        return [
            {
                "name": names.get(validator.key, ""),
                "key": validator.key.hex(),
                "institution": validator.institution.hex(),
                "connected": validator.key in connected,
                **({} if validator.key in connected else {"away_s": away_s_by_key.get(validator.key, 0)}),
                "height": height
                if validator.key == self.node.key
                else self.synchroniser.tip_of(validator.key),
            }
            for validator in self.executor.context.validators.validators
        ]

    def _vault(self) -> dict[str, Any]:
        """Describe the vault. `problem` is present only if there is one."""
        vault = self.custody.vault
        totals, problem = vault.totals(), vault.problem
        section = {"envelopes": totals.envelopes, "bytes": totals.bytes}
        return {**section, "problem": problem} if problem else section

    def _custodian(self) -> dict[str, Any]:
        custodian = self.custody.custodian
        if custodian is None:
            return {"enabled": False}
        single_share_count, since_ms = self.custody.single_share_count, custodian.untold_since_ms
        age_ms = None if since_ms is None else max(0, self.clock_ms() - since_ms)
        notes = (
            ["this custodian can decrypt some records without other custodians"] if single_share_count else []
        )
        if age_ms is not None and age_ms >= UNTOLD_LONG_MS:
            notes.append("releases wait to be attested")
        if self.custody.unattested and self.custody.erasing_problem:
            notes.append(f"erasures wait to be attested: {self.custody.erasing_problem}")
        return {
            "enabled": True,
            "compartments": custodian.compartments,
            "alone": single_share_count,
            "untold": custodian.untold,
            "untold_age_ms": age_ms,
            "unattested": self.custody.unattested,
            "note": "; ".join(notes),
        }

    def _institution(self) -> str | None:
        for validator in self.executor.context.validators.validators:
            if validator.key == self.node.key:
                return validator.institution.hex()
        return None


def _section_or_error(section: Callable[[], Any]) -> Any:
    """Return a section's value or its error, so that one failing section does not hide the status."""
    try:
        return section()
    except Exception as error:  # noqa: BLE001 - the status reports a failing section's error
        return {"error": f"{type(error).__name__}: {error}"}


def _missing_rules_message(rules: str) -> str:
    return f"the network runs rules that this program lacks: {rules}; install a version that has them"
