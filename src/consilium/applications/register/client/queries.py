"""Query trials, their versions and their documents from any node.

Reads are batched into a few round trips. Documents are verified against their digests, so the node need not be
trusted for them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol, TypeVar

from consilium.applications.register import contract
from consilium.applications.register.contract import Approval, Trial, TrialVersion, place_of
from consilium.applications.register.errors import UNREAD
from consilium.applications.register.formats import readers
from consilium.applications.register.model import facts
from consilium.applications.register.model.facts import Facts, RecordedRegistration
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.model.registry_numbers import number_of
from consilium.contracts.api import Document, Slot, documents
from consilium.ledger.api import Refused, codec

TRIALS_AT_ONCE: Final = 256
"""The number of trials that are read in one batch, with all their versions."""

_DIGITS: Final = re.compile(r"[0-9A-Fa-f]{4,32}…?")
"""An id prefix as copied from a table."""
_W = TypeVar("_W", bound=codec.Wire)


class Source(Protocol):
    """A source of certified state with batched reads, such as an `RpcClient`."""

    async def states(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values stored under these keys."""


@dataclass(frozen=True, slots=True)
class VersionDetails:
    """One version of a trial with its approvals and content.

    `registration` is None for other document types and unpublished versions. `document` is None if the version is
    unpublished or withdrawn.
    """

    number: int
    version: TrialVersion
    approvals: tuple[Approval, ...]
    document: Document | None
    registration: Registration | None

    @property
    def is_closed(self) -> bool:
        """Whether the version is only a commitment and has not been published."""
        return self.version.document is None

    @property
    def standing(self) -> list[Approval]:
        """The approvals that have not been revoked."""
        return [one for one in self.approvals if one.revoked_ms is None]


@dataclass(frozen=True, slots=True)
class TrialHistory:
    """A trial with all its versions, in the order in which they were recorded."""

    id: bytes
    trial: Trial
    versions: tuple[VersionDetails, ...]

    @property
    def heard(self) -> list[RecordedRegistration]:
        """The readable registrations, sorted by their own dates."""
        found = [
            RecordedRegistration(one.number, one.version.said_ms, one.registration)
            for one in self.versions
            if one.registration is not None
        ]
        return facts.in_order(found)

    @property
    def current(self) -> Registration | None:
        """The current registration, or None if none is readable."""
        heard = self.heard
        return heard[-1].registration if heard else None

    @property
    def facts(self) -> Facts | None:
        """The facts derived from the trial's registrations, or None if none is readable."""
        heard = self.heard
        return facts.facts(heard) if heard else None

    def said(self, number: int) -> VersionDetails:
        """Return the version with this number. Raises `register.unknown` if there is none."""
        if not 1 <= number <= len(self.versions):
            raise contract.UNKNOWN(
                f"{self.id.hex()} has no version {number}; the newest is {len(self.versions)}"
            )
        return self.versions[number - 1]


async def look(source: Source, trials: Sequence[bytes]) -> list[TrialHistory]:
    """Load these trials, in the given order. Raises `register.unknown` if one does not exist."""
    found: list[TrialHistory] = []
    for start in range(0, len(trials), TRIALS_AT_ONCE):
        found += await _load_batch(source, trials[start : start + TRIALS_AT_ONCE])
    return found


async def find(source: Source, text: str) -> list[TrialHistory]:
    """Find trials by registry number, by an id prefix of at least four digits, or else by words.

    Every word must occur in the current registration's title, sponsor, conditions, interventions or numbers.
    """
    number = number_of(text)
    if number is not None:
        return await look(source, await under(source, number))
    words = text.casefold().split()
    everything = await all_trials(source)
    if _DIGITS.fullmatch(text.strip()) and (
        named := [one for one in everything if one.hex().startswith(words[0].rstrip("…"))]
    ):
        return await look(source, named)
    return [one for one in await look(source, everything) if _speaks_of(one, words)]


async def read(source: Source, said: VersionDetails) -> bytes:
    """Return a version's file content. Raises `register.unread` or `documents.withdrawn`."""
    if said.version.document is None:
        raise UNREAD(f"version {said.number}")
    if said.document is None:
        raise Refused("documents.withdrawn", f"version {said.number}")
    (content,) = (await contents_of(source, {said.version.document: said.document})).values()
    return content


async def under(source: Source, number: str) -> list[bytes]:
    """Return the ids of the trials under a registry number."""
    (known,) = await entries(source, contract.NUMBERS, [(contract.number_key(number),)])
    return [] if known is None else [one.trial for one in known.trials]


async def all_trials(source: Source) -> list[bytes]:
    """Return the ids of all trials, in registration order."""
    (last,) = await entries(source, contract.LAST, [()])
    pages = [(place_of(page),) for page in range(0 if last is None else last.page + 1)]
    return [one for page in await entries(source, contract.PAGES, pages) if page for one in page.trials]


def registration_of(content: bytes) -> Registration | None:
    """Parse a published registration, or return None if the content is invalid. It still counts as a version."""
    try:
        found = readers.read_published(content)
    except (Refused, ValueError):
        return None
    return found


def _speaks_of(known: TrialHistory, words: Iterable[str]) -> bool:
    current = known.current
    if current is None:
        return False
    protocol = current.protocol_section
    named, sponsors = protocol.identification_module, protocol.sponsor_collaborators_module
    said = (
        *(named.brief_title, named.official_title, named.acronym, named.org_study_id_info.id),
        *(one.name for one in (sponsors.lead_sponsor, *sponsors.collaborators)),
        *protocol.conditions_module.conditions,
        *(one.name for one in protocol.arms_interventions_module.interventions),
        *known.trial.numbers,
    )
    text = "\n".join(said).casefold()
    return all(word in text for word in words)


# --- batched reads ----------------------------------------------------------------------------------------------------


async def _load_batch(source: Source, trials: Sequence[bytes]) -> list[TrialHistory]:
    found = await entries(source, contract.TRIALS, [(one,) for one in trials])
    places = [
        (trial, place_of(number))
        for trial, known in zip(trials, found, strict=True)
        if known is not None
        for number in range(1, known.versions + 1)
    ]
    versions = dict(zip(places, await entries(source, contract.VERSIONS, places), strict=True))
    approvals = dict(zip(places, await entries(source, contract.APPROVALS, places), strict=True))
    named = {one.document: one.paper for one in versions.values() if one and one.document}
    published = await _documents(source, list(named))
    registrations = [one for one in published if named[one] == "registration"]
    contents = await contents_of(source, {one: published[one] for one in registrations})

    def said(trial: bytes, number: int) -> VersionDetails:
        place = trial, place_of(number)
        version, approved = versions[place], approvals[place]
        if version is None:  # the node answered from two different heights
            raise Refused("rpc.behind", f"version {number} of {trial.hex()}")
        digest = version.document or b""
        registration = registration_of(contents[digest]) if digest in contents else None
        approvals_of = tuple(approved.approvals) if approved else ()
        return VersionDetails(number, version, approvals_of, published.get(digest), registration)

    known = []
    for trial, one in zip(trials, found, strict=True):
        if one is None:
            raise contract.UNKNOWN(trial.hex())
        known.append(
            TrialHistory(trial, one, tuple(said(trial, number) for number in range(1, one.versions + 1)))
        )
    return known


async def _documents(source: Source, digests: Sequence[bytes]) -> dict[bytes, Document]:
    """Return those of the documents that exist and are not withdrawn."""
    found = await entries(source, documents.DOCUMENTS, [(one,) for one in digests])
    pairs = zip(digests, found, strict=True)
    return {digest: one for digest, one in pairs if one is not None and one.withdrawn_ms is None}


async def contents_of(source: Source, named: Mapping[bytes, Document]) -> dict[bytes, bytes]:
    """Fetch documents' contents and verify their digests. Raises `documents.other_bytes` on a mismatch."""
    places = [
        (digest, place)
        for digest, one in named.items()
        for place in documents.places(one.publisher, digest, one.size)
    ]
    contents = dict.fromkeys(named, b"")
    raw = await source.states([place for _, place in places]) if places else []
    for (digest, _), one in zip(places, raw, strict=True):
        contents[digest] += documents.PIECES.decode(one).content if one is not None else b""
    for digest, about in named.items():
        own = about.publisher, about.name, about.version, about.media_type
        if documents.document_digest(*own, contents[digest]) != digest:
            raise Refused("documents.other_bytes", digest.hex())
    return contents


async def entries(source: Source, slot: Slot[_W], places: Sequence[tuple[bytes, ...]]) -> list[_W | None]:
    """Read and decode state entries. Raises `codec.newer_version` if they need a newer protocol version."""
    found = await source.states([slot.key(*one) for one in places]) if places else []
    try:
        return [None if one is None else slot.decode(one) for one in found]
    except Refused as refusal:
        raise Refused("codec.newer_version", f"state: {refusal.detail}") from None
