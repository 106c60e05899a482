"""What ends by itself and is missed then: the one list behind status, metrics and doctor.

Somebody has to act before it ends: an authority signs a certificate again, an issuer a licence, an institution votes.
So it is told AHEAD_MS before, or when only a quarter of its life is left, whichever is later: what lives for a week
would else be told of from its first day. Sessions and logins are not here: they last half a day at most, and the next
login makes another.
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
from consilium.node.stores.searching import Row, search
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import read_bounded
from consilium.storage.chain import ChainStore

AHEAD_MS: Final = 30 * 24 * 60 * 60 * 1000
LIFE_PARTS: Final = 4
CHAIN_BYTES_MAX: Final = 256 * 1024
LOOK_EVERY_S: Final = 60.0
SEARCH_EVERY_S: Final = 3_600.0
"""Credentials are found by reading the whole state."""
TOLD_MAX: Final = 32
CERTIFICATE: Final = "certificate"


@dataclass(frozen=True, slots=True)
class Ending:
    """Something that ends, from `begins_ms` to `ends_ms` (milliseconds since 1970). `name` tells it from others of its
    kind, and `detail` says what it is."""

    what: str
    name: str
    detail: str
    begins_ms: int
    ends_ms: int

    def is_near(self, now_ms: int) -> bool:
        """Whether it is time to say so."""
        return self.ends_ms - now_ms <= min(AHEAD_MS, (self.ends_ms - self.begins_ms) // LIFE_PARTS)

    def words(self, now_ms: int) -> str:
        """For people."""
        at = datetime.datetime.fromtimestamp(self.ends_ms / 1000, datetime.UTC)
        return f"{self.detail} {'ended' if self.ends_ms <= now_ms else 'ends'} at {at:%Y-%m-%d %H:%M} UTC"


def certificates(config: Config) -> Iterator[Ending]:
    """Those that the node and its FHIR endpoint show, as far as they can be read."""
    for name, chain in (("rpc", config.rpc.tls_certificate), ("gateway", config.gateway.tls_certificate)):
        if chain:
            path = config.folder / chain
            with suppress(Refused, ValueError):
                yield of_certificate(
                    name, path, x509.load_pem_x509_certificates(read_bounded(path, CHAIN_BYTES_MAX))
                )


def of_certificate(section: str, path: Path, chain: Sequence[x509.Certificate]) -> Ending:
    """Of a chain, its own certificate comes first. Old roots that lie behind are nobody's concern."""
    own = chain[0]
    begins_ms, ends_ms = (
        int(at.timestamp() * 1000) for at in (own.not_valid_before_utc, own.not_valid_after_utc)
    )
    return Ending(CERTIFICATE, section, f"[{section}] {path}", begins_ms, ends_ms)


def of_governance(
    state: StateReader, validators: ValidatorSet, institution: bytes, tip_ms: int
) -> Iterator[Ending]:
    """The institution's candidates, its open proposals, and those on which it may vote and has not."""
    for one in ballot.candidates(state):
        if one.institution == institution and tip_ms < one.expires_ms:
            begins_ms = one.expires_ms - ballot.CANDIDATE_LIFETIME_MS
            key = one.key.hex()
            yield Ending(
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
                yield Ending("vote", name, said, begins_ms, found.expires_ms)
            elif found.proposer == institution:
                said = f"the time of others to vote on this institution's proposal {name}"
                yield Ending("proposal", name, said, begins_ms, found.expires_ms)


async def of_credentials(chain: ChainStore, institution: bytes, tip_ms: int) -> list[Ending]:
    """Of the institution and its staff, the last one of each kind and holder. Searches the whole state."""
    found = await search(chain, lambda rows: _credentials_in(rows, chain.state, institution, tip_ms))
    return list(dict(sorted(found, key=lambda one: one[1].ends_ms)).values())


def _credentials_in(
    rows: Iterator[Row], state: StateReader, institution: bytes, tip_ms: int
) -> Iterator[tuple[tuple[bytes, str, bytes | None], Ending]]:
    """Each after its subject, kind and holder."""
    for _, key, value in rows:
        if key[:1] != keys.CREDENTIAL:
            continue
        one = credentials.CREDENTIALS.decode(value)
        subject = identity.IDENTITIES.get(state, one.subject)
        if subject is None or institution not in (one.subject, subject.sponsor) or one.revoked_ms is not None:
            continue
        if subject.status != "active" or one.not_after + AHEAD_MS < tip_ms:
            continue  # nobody misses it
        detail = f"{one.kind} {key[1:].hex()} of {subject.kind} {one.subject.hex()}"
        found = Ending("credential", key[1:].hex(), detail, one.issued_ms, one.not_after)
        yield (one.subject, one.kind, one.holder), found


class EndingWatch:
    """Keeps the list for a running node. `institution` is None where it has no wallet."""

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
        self._credentials: list[Ending] | None = None
        """None until the first search is through."""
        self._searching = institution is not None
        self._found = asyncio.Event()
        self._known: list[tuple[Ending, int]] = []
        """Each with the time now by the clock that it goes by."""

    def status(self) -> dict[str, Any]:
        """For `NodeApi.status`: `soon`, what ends before long, the first one first; `note` says it in a line.
        While `searching`, no credential is among them yet."""
        searching = self._searching  # read before the list, which a thread makes anew
        near = [(one, now_ms) for one, now_ms in self._known if one.is_near(now_ms)]
        told = [
            {"what": one.what, "name": one.name, "reason": one.words(now_ms), "ends_ms": one.ends_ms}
            for one, now_ms in near[:TOLD_MAX]
        ]
        more = f", and {len(near) - 1} more" if len(near) > 1 else ""
        return {"soon": told, "note": f"{told[0]['reason']}{more}" if told else "", "searching": searching}

    @property
    def soon(self) -> int:
        """How many end before long."""
        return sum(1 for one, now_ms in self._known if one.is_near(now_ms))

    def left_s(self) -> dict[str, float]:
        """For metrics: how long the first of each kind has yet."""
        found: dict[str, float] = {}
        for one, now_ms in self._known:
            found.setdefault(one.what, (one.ends_ms - now_ms) / 1000)
        return found

    async def run(self) -> None:
        """Look for ever. The search of a large state takes many minutes, and nothing else waits for it."""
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
        while True:
            self._credentials = await of_credentials(self._chain, institution, self._chain.tip.time_ms)
            self._found.set()
            await asyncio.sleep(SEARCH_EVERY_S)

    def look(self) -> None:
        """Make the list anew, with the credentials that were found last. Blocks for disk."""
        found = self._credentials
        known = [(one, self._wall_ms()) for one in certificates(self._config())]
        if self._institution is not None:
            tip_ms = self._chain.tip.time_ms
            governed = of_governance(self._chain.state, self._validators(), self._institution, tip_ms)
            known += [(one, tip_ms) for one in (*governed, *(found or ()))]
        self._known = sorted(known, key=lambda one: one[0].ends_ms - one[1])
        if found is not None:
            self._searching = False
