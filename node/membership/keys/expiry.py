"""Track expiring certificates, credentials and governance deadlines, for the status, metrics and doctor.

Each needs action before it expires. A warning starts AHEAD_MS before expiry or at the last quarter of its lifetime,
whichever is later, so that short-lived items do not warn from their first day. Sessions and logins are excluded,
because they last at most half a day and are renewed at the next login.
"""

from __future__ import annotations

import asyncio
import datetime
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from cryptography import x509

from consilium.config.loader import Config
from consilium.contracts.kernel import keys
from consilium.contracts.network import ballot
from consilium.contracts.people import credentials, identity
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.node.stores.state_scan import Row, search
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import read_bounded
from consilium.runtime.periodic import periodically
from consilium.storage.chain import ChainStore

AHEAD_MS: Final = 30 * 24 * 60 * 60 * 1000
LIFE_PARTS: Final = 4
CHAIN_BYTES_MAX: Final = 256 * 1024
LOOK_EVERY_S: Final = 60.0
SEARCH_EVERY_S: Final = 3_600.0
"""The interval between credential searches, which scan the whole state."""
TOLD_MAX: Final = 32
CERTIFICATE: Final = "certificate"


@dataclass(frozen=True, slots=True)
class ExpiringItem:
    """An item that is valid from `begins_ms` to `ends_ms` (Unix time).

    `name` identifies it within its kind, and `detail` describes it.
    """

    what: str
    name: str
    detail: str
    begins_ms: int
    ends_ms: int

    def is_near(self, now_ms: int) -> bool:
        """Return whether the item is close enough to expiry for a warning."""
        return self.ends_ms - now_ms <= min(AHEAD_MS, (self.ends_ms - self.begins_ms) // LIFE_PARTS)

    def words(self, now_ms: int) -> str:
        """Format the expiry for display."""
        at = datetime.datetime.fromtimestamp(self.ends_ms / 1000, datetime.UTC)
        return f"{self.detail} {'ended' if self.ends_ms <= now_ms else 'ends'} at {at:%Y-%m-%d %H:%M} UTC"


def certificates(config: Config) -> Iterator[ExpiringItem]:
    """Yield the expiry of each readable TLS certificate of the node and its FHIR endpoint."""
    for name, chain in (("rpc", config.rpc.tls_certificate), ("gateway", config.gateway.tls_certificate)):
        if chain:
            path = config.folder / chain
            with suppress(Refused, ValueError):
                yield of_certificate(
                    name, path, x509.load_pem_x509_certificates(read_bounded(path, CHAIN_BYTES_MAX))
                )


def of_certificate(section: str, path: Path, chain: Sequence[x509.Certificate]) -> ExpiringItem:
    """Return the expiry of a chain's leaf certificate. The rest of the chain is ignored."""
    own = chain[0]
    begins_ms, ends_ms = (
        int(at.timestamp() * 1000) for at in (own.not_valid_before_utc, own.not_valid_after_utc)
    )
    return ExpiringItem(CERTIFICATE, section, f"[{section}] {path}", begins_ms, ends_ms)


def of_governance(
    state: StateReader, validators: ValidatorSet, institution: bytes, tip_ms: int
) -> Iterator[ExpiringItem]:
    """The institution's candidates, its open proposals, and those on which it may vote and has not."""
    for one in ballot.candidates(state):
        if one.institution == institution and tip_ms < one.expires_ms:
            begins_ms = one.expires_ms - ballot.CANDIDATE_LIFETIME_MS
            key = one.key.hex()
            yield ExpiringItem(
                "candidate", key, f"the time of validator {key[:16]}… to join", begins_ms, one.expires_ms
            )
    voters = {one.institution: None for one in validators.validators}
    for voter in voters if institution in voters else ():
        known = ballot.OPEN_PROPOSALS.get(state, voter)
        for proposal in [] if known is None else known.proposals:
            found = ballot.PROPOSALS.get(state, proposal)
            if found is None or found.outcome != "open" or tip_ms >= found.expires_ms:
                continue
            begins_ms, name = found.expires_ms - ballot.PROPOSAL_LIFETIME_MS, proposal.hex()
            if institution not in (*found.approvals, *found.rejections):
                said = f"the time to vote on proposal {name}"
                yield ExpiringItem("vote", name, said, begins_ms, found.expires_ms)
            elif found.proposer == institution:
                said = f"the time of others to vote on this institution's proposal {name}"
                yield ExpiringItem("proposal", name, said, begins_ms, found.expires_ms)


async def of_credentials(chain: ChainStore, institution: bytes, tip_ms: int) -> list[ExpiringItem]:
    """Return the latest credential of each kind and holder for the institution and its staff.

    Scans the whole state.
    """
    found = await search(chain, lambda rows: _credentials_in(rows, chain.state, institution, tip_ms))
    return list(dict(sorted(found, key=lambda one: one[1].ends_ms)).values())


def _credentials_in(
    rows: Iterator[Row], state: StateReader, institution: bytes, tip_ms: int
) -> Iterator[tuple[tuple[bytes, str, bytes | None], ExpiringItem]]:
    """Yield each relevant credential, keyed by subject, kind and holder."""
    for _, key, value in rows:
        if key[:1] != keys.CREDENTIAL:
            continue
        one = credentials.CREDENTIALS.decode(value)
        subject = identity.IDENTITIES.get(state, one.subject)
        if subject is None or institution not in (one.subject, subject.sponsor) or one.revoked_ms is not None:
            continue
        if subject.status != "active" or one.not_after + AHEAD_MS < tip_ms:
            continue  # The subject is inactive, or the credential expired long ago.
        detail = f"{one.kind} {key[1:].hex()} of {subject.kind} {one.subject.hex()}"
        found = ExpiringItem("credential", key[1:].hex(), detail, one.issued_ms, one.not_after)
        yield (one.subject, one.kind, one.holder), found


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
        self._found = asyncio.Event()
        self._known: list[tuple[ExpiringItem, int]] = []
        """Each item with the current time of the clock that applies to it."""

    def status(self) -> dict[str, Any]:
        """Return the items that expire `soon`, earliest first, and a one-line `note`, for `NodeApi.status`.

        Credentials are absent while `searching` is true.
        """
        searching = self._searching  # Read this before the list, which a thread replaces.
        near = [(one, now_ms) for one, now_ms in self._known if one.is_near(now_ms)]
        told = [
            {"what": one.what, "name": one.name, "reason": one.words(now_ms), "ends_ms": one.ends_ms}
            for one, now_ms in near[:TOLD_MAX]
        ]
        more = f", and {len(near) - 1} more" if len(near) > 1 else ""
        return {"soon": told, "note": f"{told[0]['reason']}{more}" if told else "", "searching": searching}

    @property
    def soon(self) -> int:
        """The number of items that expire soon."""
        return sum(1 for one, now_ms in self._known if one.is_near(now_ms))

    def left_s(self) -> dict[str, float]:
        """Return the seconds until the first expiry of each kind, for metrics."""
        found: dict[str, float] = {}
        for one, now_ms in self._known:
            found.setdefault(one.what, (one.ends_ms - now_ms) / 1000)
        return found

    async def run(self) -> None:
        """Refresh the list until cancelled. The credential search can take many minutes, so it runs separately."""
        async with asyncio.TaskGroup() as group:
            if self._institution is not None:
                group.create_task(self._search(self._institution))
            while True:
                self._found.clear()
                await asyncio.to_thread(self.look)
                with suppress(TimeoutError):
                    async with asyncio.timeout(LOOK_EVERY_S):
                        await self._found.wait()

    async def _search(self, institution: bytes) -> None:
        async def search() -> None:
            self._credentials = await of_credentials(self._chain, institution, self._chain.tip.time_ms)
            self._found.set()

        await periodically(SEARCH_EVERY_S, search)

    def look(self) -> None:
        """Rebuild the list using the last credential search. Blocks on disk I/O."""
        found = self._credentials
        known = [(one, self._wall_ms()) for one in certificates(self._config())]
        if self._institution is not None:
            tip_ms = self._chain.tip.time_ms
            governed = of_governance(self._chain.state, self._validators(), self._institution, tip_ms)
            known += [(one, tip_ms) for one in (*governed, *(found or ()))]
        self._known = sorted(known, key=lambda one: one[0].ends_ms - one[1])
        if found is not None:
            self._searching = False
