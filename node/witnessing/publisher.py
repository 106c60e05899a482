"""Sign a checkpoint at fixed times, have it cosigned and timestamped, and store it.

A checkpoint covers the headers up to a multiple of the interval. All nodes with the same interval therefore sign the
same sizes, and anyone can compare their roots.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Callable
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from typing import Any, Final

import structlog

from consilium.client.witnessing.checkpoints import Checkpoint, Signature, origin_of
from consilium.client.witnessing.policy import POLICY_BYTES_MAX, Witness, WitnessPolicy
from consilium.client.witnessing.publications import Publication
from consilium.client.witnessing.time_authority import CERTIFICATES_BYTES_MAX
from consilium.config.loader import Config
from consilium.config.outbound import outbound_of
from consilium.ledger.errors import Refused
from consilium.node.witnessing.archive import FOLDER, Archive, Entry
from consilium.node.witnessing.requests import Requests
from consilium.runtime.files import load_node_key, read_bounded
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause
from consilium.storage.chain import ChainStore

COMMIT_WAIT_MS: Final = 5_000
"""How long the node waits after a scheduled checkpoint time, so that the blocks from before that time can commit."""

_log = structlog.get_logger("consilium.node")


class Publisher:
    """The background task that publishes one institution's checkpoints. It only reads the chain."""

    def __init__(self, config: Config, store: ChainStore, clock_ms: Callable[[], int]) -> None:
        self.archive = Archive(config.data_dir / FOLDER)
        self._config = config
        self._section = config.witnesses
        self._store = store
        self._clock_ms = clock_ms
        self._origin = origin_of(self._section.origin, store.chain_id)
        self._cosigned_ms: int | None = None
        self._timestamped_ms: int | None = None
        self._errors: dict[str, str] = {}
        self._warning = ""

    @property
    def is_enabled(self) -> bool:
        """Whether this node publishes checkpoints, which requires a transparency log name in its configuration."""
        return bool(self._section.origin)

    def status(self) -> dict[str, Any]:
        """Return each service's last success and latest error, with a warning if publishing failed."""
        if not self.is_enabled:
            return {"enabled": False}
        return {
            "enabled": True,
            "origin": self._origin,
            "size": self.archive.entries[-1].size if self.archive.entries else 0,
            "cosigned_ms": self._cosigned_ms,
            "timestamped_ms": self._timestamped_ms,
            "errors": self._errors,
            "warning": self._warning,
        }

    def job(self) -> Periodic:
        """Declare the job that publishes at each fixed time. The first attempt is immediate."""
        interval_ms, stack = self._section.interval_ms, AsyncExitStack()
        wait_ms = min(COMMIT_WAIT_MS, interval_ms // 2)
        requests: Requests

        async def prepare() -> None:
            nonlocal requests
            await self.load()
            outbound = await asyncio.to_thread(outbound_of, self._config)
            http = await stack.enter_async_context(outbound.session(force_close=True))
            requests = Requests(http, self._store.consistency_proof, self._section.timeout_ms / 1000)

        async def publish() -> Pause:
            await self.publish(requests, (self._clock_ms() - wait_ms) // interval_ms * interval_ms)
            return Pause((interval_ms - (self._clock_ms() - wait_ms) % interval_ms) / 1000)

        return Periodic(
            "checkpoint publisher",
            interval_ms / 1000,
            publish,
            wait_first=False,
            prepare=prepare,
            clean_up=stack.aclose,
            problem=lambda: "witness.overdue" if self._warning else "",
        )

    async def load(self) -> None:
        """Read the archive's index, and the times of the last successes."""
        await asyncio.to_thread(self.archive.load)
        entries = self.archive.entries
        self._cosigned_ms = max((entry.time_ms for entry in entries if entry.is_cosigned), default=None)
        self._timestamped_ms = max((entry.time_ms for entry in entries if entry.is_timestamped), default=None)

    async def publish(self, requests: Requests, time_ms: int) -> None:
        """Publish the checkpoint of the headers up to a time. A failure appears in the status."""
        errors: dict[str, str] = {}
        try:
            warnings = await self._publish(requests, time_ms, errors)
        except Refused as error:
            warnings = [f"the node cannot publish checkpoints: {error}"]
        except OSError as error:
            warnings = [f"the node cannot store checkpoints: {error.strerror}"]
        for service, problem in errors.items():
            if service not in self._errors:
                _log.warning("witness.failed", service=service, problem=problem)
        self._errors, self._warning = errors, "; ".join(warnings)

    async def _publish(
        self, requests: Requests, time_ms: int, errors_by_service: dict[str, str]
    ) -> list[str]:
        policy = await asyncio.to_thread(self._read_policy)
        checkpoint = await asyncio.to_thread(self._sign, time_ms)
        witnesses = (
            [] if policy is None else [witness for witness in policy.witnesses.values() if witness.url]
        )
        cosignatures = await asyncio.gather(
            *(_cosignature(requests, witness, checkpoint, errors_by_service) for witness in witnesses)
        )
        checkpoint = checkpoint.with_signatures(*filter(None, cosignatures))
        is_cosigned = policy is not None and policy.cosigned(checkpoint) is not None
        warnings = []
        if policy is not None and not is_cosigned:
            causes = ", ".join(
                f"{service_name}: {problem}" for service_name, problem in sorted(errors_by_service.items())
            )
            since_text = _since(self._cosigned_ms)
            warnings.append(
                f"no quorum of witnesses has signed {since_text} ({causes or 'too few have a URL'})"
            )
        timestamp = None
        try:
            timestamp = await self._timestamp(requests, checkpoint, time_ms)
        except Refused as error:
            errors_by_service["time-stamp authority"] = str(error)
            warnings.append(f"no checkpoint has been timestamped {_since(self._timestamped_ms)} ({error})")
        if is_cosigned or timestamp is not None:
            entry = Entry(checkpoint.size, time_ms, is_cosigned, timestamp is not None)
            await asyncio.to_thread(
                self._store_publication, entry, Publication(checkpoint.size, str(checkpoint), timestamp)
            )
        self._cosigned_ms = time_ms if is_cosigned else self._cosigned_ms
        self._timestamped_ms = self._timestamped_ms if timestamp is None else time_ms
        return warnings

    def _read_policy(self) -> WitnessPolicy | None:
        """Read the policy again for each checkpoint, so that an operator can change it without a restart."""
        if not self._section.policy_file:
            return None
        return WitnessPolicy.parse(
            read_bounded(self._config.folder / self._section.policy_file, POLICY_BYTES_MAX)
        )

    def _sign(self, time_ms: int) -> Checkpoint:
        store = self._store
        heights = range(store.tip.height + 1)
        size = max(1, bisect_right(heights, time_ms, key=lambda height: store.header(height).time_ms))
        key = load_node_key(self._config.folder / self._section.log_key_file)
        return Checkpoint(self._origin, size, store.history_root(size)).signed(key.seed)

    async def _timestamp(self, requests: Requests, checkpoint: Checkpoint, time_ms: int) -> bytes | None:
        """Obtain a timestamp, unless none is configured or the current period already has one."""
        section, last_ms = self._section, self._timestamped_ms
        period_ms = section.timestamp_interval_ms
        if not section.timestamp_url or (
            last_ms is not None and last_ms // period_ms >= time_ms // period_ms
        ):
            return None
        path = self._config.folder / section.timestamp_ca_file
        root_certificates = await asyncio.to_thread(read_bounded, path, CERTIFICATES_BYTES_MAX)
        return await requests.timestamp(section.timestamp_url, root_certificates, checkpoint)

    def _store_publication(self, entry: Entry, publication: Publication) -> None:
        """Store a publication. If the chain has not grown, keep the earlier signatures, which prove an earlier time."""
        old_entry = self.archive.at(entry.size)
        old_publication = None if old_entry is None else self.archive.read(old_entry)
        if (
            old_entry is not None
            and old_publication is not None
            and _body(old_publication) == _body(publication)
        ):
            is_cosigned, timestamp = (
                old_entry.is_cosigned or entry.is_cosigned,
                old_publication.timestamp or publication.timestamp,
            )
            if (is_cosigned, timestamp) == (old_entry.is_cosigned, old_publication.timestamp):
                return
            entry = entry._replace(is_cosigned=is_cosigned, is_timestamped=timestamp is not None)
            publication = Publication(
                publication.size,
                old_publication.checkpoint if old_entry.is_cosigned else publication.checkpoint,
                timestamp,
            )
        self.archive.store(entry, publication)


async def _cosignature(
    requests: Requests, witness: Witness, checkpoint: Checkpoint, errors_by_service: dict[str, str]
) -> Signature | None:
    try:
        return await requests.cosignature(witness, checkpoint)
    except Refused as error:
        errors_by_service[witness.key.name] = str(error)
        return None


def _body(publication: Publication) -> bytes:
    return Checkpoint.parse(publication.checkpoint).body


def _since(time_ms: int | None) -> str:
    if time_ms is None:
        return "yet"
    return f"since {datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
