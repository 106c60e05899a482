"""Track expiring certificates, online keys, credentials and governance deadlines, for the status, metrics and doctor.

Each needs action before it expires. A warning starts AHEAD_MS before expiry or at the last quarter of its lifetime,
whichever is later, so that short-lived items do not warn from their first day. Sessions and logins are excluded,
because they last at most half a day and are renewed at the next login. The time to contest a guardian's erasure of the
institution's records warns from its first day.
"""

from __future__ import annotations

import asyncio
import datetime
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import structlog
from cryptography import x509

from consilium.config.loader import Config
from consilium.contracts.custody.guardian_erasure import may_contest_as_holder
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel import key_uses, keys
from consilium.contracts.network import ballot
from consilium.contracts.people import credentials, identity, online_keys
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.node.membership.keys.expiring_entries import ExpiringEntries
from consilium.node.stores.state_scan import Row, search
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import read_bounded
from consilium.runtime.jobs import Periodic
from consilium.storage.chain import ChainStore

AHEAD_MS: Final = 30 * 24 * 60 * 60 * 1000
LIFE_PARTS: Final = 4
CHAIN_BYTES_MAX: Final = 256 * 1024
REFRESH_EVERY_S: Final = 60.0
SEARCH_EVERY_S: Final = 3_600.0
"""The interval between credential searches. Only the first one scans the whole state."""
LISTED_MAX: Final = 32
CERTIFICATE: Final = "certificate"
ERASURE: Final = "erasure"
ONLINE_KEY: Final = "online_key"
LOG_EVERY_MS: Final = 24 * 60 * 60 * 1000

_log = structlog.get_logger("consilium.node")


@dataclass(frozen=True, slots=True)
class ExpiringItem:
    """An item that is valid from `begins_ms` to `ends_ms` (Unix time).

    `name` identifies it within its kind, and `detail` describes it.
    """

    kind: str
    name: str
    detail: str
    begins_ms: int
    ends_ms: int

    def is_near(self, now_ms: int) -> bool:
        """Return whether the item is close enough to expiry for a warning."""
        if self.kind == ERASURE:
            return True
        return self.ends_ms - now_ms <= min(AHEAD_MS, (self.ends_ms - self.begins_ms) // LIFE_PARTS)

    def describe(self, now_ms: int) -> str:
        """Format the expiry for display."""
        expiry = datetime.datetime.fromtimestamp(self.ends_ms / 1000, datetime.UTC)
        return f"{self.detail} {'ended' if self.ends_ms <= now_ms else 'ends'} at {expiry:%Y-%m-%d %H:%M} UTC"


def certificates(config: Config) -> Iterator[ExpiringItem]:
    """Yield the expiry of each readable TLS certificate of the node and its FHIR endpoint."""
    for name, certificate_file in (
        ("rpc", config.rpc.tls_certificate),
        ("gateway", config.gateway.tls_certificate),
    ):
        if certificate_file:
            path = config.folder / certificate_file
            with suppress(Refused, ValueError):
                yield of_certificate(
                    name, path, x509.load_pem_x509_certificates(read_bounded(path, CHAIN_BYTES_MAX))
                )


def of_certificate(section: str, path: Path, chain: Sequence[x509.Certificate]) -> ExpiringItem:
    """Return the expiry of a chain's leaf certificate. The rest of the chain is ignored."""
    leaf = chain[0]
    begins_ms, ends_ms = (
        int(moment.timestamp() * 1000) for moment in (leaf.not_valid_before_utc, leaf.not_valid_after_utc)
    )
    return ExpiringItem(CERTIFICATE, section, f"[{section}] {path}", begins_ms, ends_ms)


def of_governance(
    state: StateReader, validators: ValidatorSet, institution: bytes, tip_ms: int
) -> Iterator[ExpiringItem]:
    """Yield the deadlines of the institution's candidates, its open proposals, and the votes that it has not cast."""
    for candidate in ballot.candidates(state):
        if candidate.institution == institution and tip_ms < candidate.expires_ms:
            begins_ms = candidate.expires_ms - ballot.CANDIDATE_LIFETIME_MS
            key = candidate.key.hex()
            yield ExpiringItem(
                "candidate",
                key,
                f"the joining period of validator {key[:16]}…",
                begins_ms,
                candidate.expires_ms,
            )
    voters = {validator.institution: None for validator in validators.validators}
    for voter in voters if institution in voters else ():
        open_proposals = ballot.OPEN_PROPOSALS.get(state, voter)
        for proposal_id in [] if open_proposals is None else open_proposals.proposals:
            proposal = ballot.PROPOSALS.get(state, proposal_id)
            if proposal is None or proposal.outcome != "open" or tip_ms >= proposal.expires_ms:
                continue
            begins_ms, proposal_hex = proposal.expires_ms - ballot.PROPOSAL_LIFETIME_MS, proposal_id.hex()
            if institution not in (*proposal.approvals, *proposal.rejections):
                description = f"the time to vote on proposal {proposal_hex}"
                yield ExpiringItem("vote", proposal_hex, description, begins_ms, proposal.expires_ms)
            elif proposal.proposer == institution:
                description = f"the voting period of this institution's proposal {proposal_hex}"
                yield ExpiringItem("proposal", proposal_hex, description, begins_ms, proposal.expires_ms)


def of_online_keys(state: StateReader, institution: bytes) -> Iterator[ExpiringItem]:
    """Yield the expiry of each unrevoked online key, on whichever machine it is.

    A key with all five uses is skipped if later keys cover them, as they do for the key from before the adoption.
    """
    key_set = online_keys.KEY_SETS.get(state, institution)
    unrevoked_keys = key_set.online if key_set else []
    for key in unrevoked_keys:
        later_uses = {
            use for other in unrevoked_keys if other.not_after > key.not_after for use in other.uses
        }
        key_entry = identity.KEYS.get(state, key.key)
        if key_entry is None or (tuple(key.uses) == key_uses.USES and later_uses.issuperset(key.uses)):
            continue
        detail = f"the online key {key.key.hex()[:16]}… for {', '.join(key.uses)}"
        yield ExpiringItem(ONLINE_KEY, key.key.hex(), detail, key_entry.added_ms, key.not_after)


async def of_credentials(
    chain: ChainStore, institution: bytes, tip_ms: int, entries: ExpiringEntries | None = None
) -> list[ExpiringItem]:
    """Return the latest credential of each kind and holder for the institution and its staff, and the pending erasures
    that the institution may contest.

    This scans the whole state, unless `entries` has served an earlier call.
    """

    def select(rows: Iterator[Row]) -> Iterator[tuple[object, ExpiringItem]]:
        page = list(rows)
        yield from _credentials_in(iter(page), chain.state, institution, tip_ms)
        for _, key, _ in page:
            if key[:1] == keys.ERASURE and (item := of_erasure(chain.state, key[1:], institution, tip_ms)):
                yield key, item

    keyed_items = await (search(chain, select) if entries is None else entries.search(tip_ms, select))
    return list(dict(sorted(keyed_items, key=lambda pair: pair[1].ends_ms)).values())


def of_erasure(state: StateReader, erasure_id: bytes, institution: bytes, tip_ms: int) -> ExpiringItem | None:
    """Return the deadline for contesting an erasure, or None if the institution has nothing to contest."""
    erasure = ERASURES.get(state, erasure_id)
    if erasure is None or erasure.outcome != "pending" or erasure.due_ms <= tip_ms:
        return None
    if not may_contest_as_holder(state, institution, erasure):
        return None
    detail = f"the time to contest a guardian's erasure {erasure_id.hex()}"
    return ExpiringItem(ERASURE, erasure_id.hex(), detail, erasure.requested_ms, erasure.due_ms)


def _credentials_in(
    rows: Iterator[Row], state: StateReader, institution: bytes, tip_ms: int
) -> Iterator[tuple[tuple[bytes, str, bytes | None], ExpiringItem]]:
    """Yield each relevant credential, keyed by subject, kind and holder."""
    for _, key, value in rows:
        if key[:1] != keys.CREDENTIAL:
            continue
        credential = credentials.CREDENTIALS.decode(value)
        subject = identity.IDENTITIES.get(state, credential.subject)
        if (
            subject is None
            or institution not in (credential.subject, subject.sponsor)
            or credential.revoked_ms is not None
        ):
            continue
        if subject.status != "active" or credential.not_after + AHEAD_MS < tip_ms:
            continue  # The subject is inactive, or the credential expired long ago.
        detail = f"{credential.kind} {key[1:].hex()} of {subject.kind} {credential.subject.hex()}"
        expiring_item = ExpiringItem(
            "credential", key[1:].hex(), detail, credential.issued_ms, credential.not_after
        )
        yield (credential.subject, credential.kind, credential.holder), expiring_item


class ExpiryWatch:
    """Maintains the expiry list of a running node. `institution` is None if it has no wallet."""

    def __init__(
        self,
        config: Callable[[], Config],
        chain: ChainStore,
        validators: Callable[[], ValidatorSet],
        institution: bytes | None,
        wall_ms: Callable[[], int] = wall_ms,
    ) -> None:
        self._config = config
        self._chain = chain
        self._validators = validators
        self._institution = institution
        self._wall_ms = wall_ms
        self._credentials: list[ExpiringItem] | None = None
        """None until the first search completes."""
        self._searching = institution is not None
        self._timed_items: list[tuple[ExpiringItem, int]] = []
        """Each item with the current time of the clock that applies to it."""
        self._logged_day: int | None = None

    def status(self) -> dict[str, Any]:
        """Return the items that expire `soon`, earliest first, and a one-line `note`, for `NodeApi.status`.

        Credentials are absent while `searching` is true.
        """
        is_searching = self._searching  # Read this before the list, which a thread replaces.
        expiring_soon = [
            (expiring_item, now_ms)
            for expiring_item, now_ms in self._timed_items
            if expiring_item.is_near(now_ms)
        ]
        warnings = [
            {
                "what": expiring_item.kind,
                "name": expiring_item.name,
                "reason": expiring_item.describe(now_ms),
                "ends_ms": expiring_item.ends_ms,
            }
            for expiring_item, now_ms in expiring_soon[:LISTED_MAX]
        ]
        suffix = f", and {len(expiring_soon) - 1} more" if len(expiring_soon) > 1 else ""
        return {
            "soon": warnings,
            "note": f"{warnings[0]['reason']}{suffix}" if warnings else "",
            "searching": is_searching,
        }

    @property
    def soon(self) -> int:
        """The number of items that expire soon."""
        return sum(1 for expiring_item, now_ms in self._timed_items if expiring_item.is_near(now_ms))

    def left_s(self) -> dict[str, float]:
        """Return the seconds until the first expiry of each kind, for metrics."""
        seconds_by_kind: dict[str, float] = {}
        for expiring_item, now_ms in self._timed_items:
            seconds_by_kind.setdefault(expiring_item.kind, (expiring_item.ends_ms - now_ms) / 1000)
        return seconds_by_kind

    def jobs(self) -> list[Periodic]:
        """Declare the jobs that refresh the list. The credential search is separate, because its first scan is slow."""
        entries, lock = ExpiringEntries(self._chain, AHEAD_MS), asyncio.Lock()

        async def refresh() -> None:
            async with lock:
                await asyncio.to_thread(self.refresh)

        async def search(institution: bytes) -> None:
            self._credentials = await of_credentials(
                self._chain, institution, self._chain.tip.time_ms, entries
            )
            await refresh()

        jobs = [Periodic("expiry watch", REFRESH_EVERY_S, refresh, wait_first=False)]
        if self._institution is not None:
            work = partial(search, self._institution)
            jobs.append(Periodic("search for expiring credentials", SEARCH_EVERY_S, work, wait_first=False))
        return jobs

    def refresh(self) -> None:
        """Rebuild the list using the last credential search. Blocks on disk I/O."""
        credential_items = self._credentials
        timed_items = [(expiring_item, self._wall_ms()) for expiring_item in certificates(self._config())]
        if self._institution is not None:
            tip_ms = self._chain.tip.time_ms
            governance_items = of_governance(self._chain.state, self._validators(), self._institution, tip_ms)
            key_items = list(of_online_keys(self._chain.state, self._institution))
            self._log_expiring_keys(key_items, tip_ms)
            timed_items += [
                (expiring_item, tip_ms)
                for expiring_item in (*key_items, *governance_items, *(credential_items or ()))
                if expiring_item.kind != ERASURE
                or of_erasure(self._chain.state, bytes.fromhex(expiring_item.name), self._institution, tip_ms)
            ]
        self._timed_items = sorted(timed_items, key=lambda pair: pair[0].ends_ms - pair[1])
        if credential_items is not None:
            self._searching = False

    def _log_expiring_keys(self, key_items: Sequence[ExpiringItem], tip_ms: int) -> None:
        """Log the online keys that expire soon, once a day."""
        expiring_keys = [key_item for key_item in key_items if key_item.is_near(tip_ms)]
        if expiring_keys and self._logged_day != tip_ms // LOG_EVERY_MS:
            self._logged_day = tip_ms // LOG_EVERY_MS
            for key_item in expiring_keys:
                _log.warning("node.online_key_expiring", reason=key_item.describe(tip_ms))
