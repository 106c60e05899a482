"""Trials as they stand: what the ledger knows of them, and the documents that it names, from any node.

Everything is asked for in a few rounds, however many trials there are. Documents are checked: they are what their
digests stand for, whatever the node says.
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
from consilium.applications.register.model.facts import Facts, Heard
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.model.registry_numbers import number_of
from consilium.contracts.api import Document, Slot, documents
from consilium.ledger.api import Refused, codec

TRIALS_AT_ONCE: Final = 256
"""So many are read together, with all their versions."""

_DIGITS: Final = re.compile(r"[0-9A-Fa-f]{4,32}…?")
"""Of an id, as people copy it from a table."""
_W = TypeVar("_W", bound=codec.Wire)


class Source(Protocol):
    """Whoever answers with certified state, many entries at a time: an `RpcClient`."""

    async def states(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """The values under these keys."""


@dataclass(frozen=True, slots=True)
class Said:
    """A version as it stands. `registration` is None for other papers, and where it is closed; `document` is None
    where it is closed, or was withdrawn."""

    number: int
    version: TrialVersion
    approvals: tuple[Approval, ...]
    document: Document | None
    registration: Registration | None

    @property
    def is_closed(self) -> bool:
        """Whether nobody can read it yet."""
        return self.version.document is None

    @property
    def standing(self) -> list[Approval]:
        """The approvals that were not taken back."""
        return [one for one in self.approvals if one.revoked_ms is None]


@dataclass(frozen=True, slots=True)
class Known:
    """A trial with all its versions, in the order in which they were said."""

    id: bytes
    trial: Trial
    versions: tuple[Said, ...]

    @property
    def heard(self) -> list[Heard]:
        """The registrations that can be read, by the day that they are of."""
        found = [
            Heard(one.number, one.version.said_ms, one.registration)
            for one in self.versions
            if one.registration is not None
        ]
        return facts.in_order(found)

    @property
    def current(self) -> Registration | None:
        """What it says now."""
        heard = self.heard
        return heard[-1].registration if heard else None

    @property
    def facts(self) -> Facts | None:
        """What its versions say together; None while nobody can read one."""
        heard = self.heard
        return facts.facts(heard) if heard else None

    def said(self, number: int) -> Said:
        """Raises Refused `register.unknown`."""
        if not 1 <= number <= len(self.versions):
            raise contract.UNKNOWN(f"{self.id.hex()} has {len(self.versions)} versions, and no {number}")
        return self.versions[number - 1]


async def look(source: Source, trials: Sequence[bytes]) -> list[Known]:
    """These trials, in their order. Raises Refused `register.unknown`."""
    found: list[Known] = []
    for start in range(0, len(trials), TRIALS_AT_ONCE):
        found += await _together(source, trials[start : start + TRIALS_AT_ONCE])
    return found


async def find(source: Source, text: str) -> list[Known]:
    """The trials under a registry's number; else those whose id begins with these digits, at least four; else those in
    whose current registration each word stands: in title, sponsor, condition, treatment or number."""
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


async def read(source: Source, said: Said) -> bytes:
    """The very file that a version is. Raises Refused `register.unread`, `documents.withdrawn`."""
    if said.version.document is None:
        raise UNREAD(f"version {said.number}")
    if said.document is None:
        raise Refused("documents.withdrawn", f"version {said.number}")
    (content,) = (await contents_of(source, {said.version.document: said.document})).values()
    return content


async def under(source: Source, number: str) -> list[bytes]:
    """The trials under a number."""
    (known,) = await entries(source, contract.NUMBERS, [(contract.number_key(number),)])
    return [] if known is None else [one.trial for one in known.trials]


async def all_trials(source: Source) -> list[bytes]:
    """Every trial, in the order in which they were entered."""
    (last,) = await entries(source, contract.LAST, [()])
    pages = [(place_of(page),) for page in range(0 if last is None else last.page + 1)]
    return [one for page in await entries(source, contract.PAGES, pages) if page for one in page.trials]


def registration_of(content: bytes) -> Registration | None:
    """None where somebody published something else as a registration: it is a version all the same."""
    try:
        (found,) = readers.read([content])
    except (Refused, ValueError):
        return None
    return found


def _speaks_of(known: Known, words: Iterable[str]) -> bool:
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


# --- reading in rounds ------------------------------------------------------------------------------------------------


async def _together(source: Source, trials: Sequence[bytes]) -> list[Known]:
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

    def said(trial: bytes, number: int) -> Said:
        place = trial, place_of(number)
        version, approved = versions[place], approvals[place]
        if version is None:  # the node answered of two heights
            raise Refused("rpc.behind", f"version {number} of {trial.hex()}")
        digest = version.document or b""
        registration = registration_of(contents[digest]) if digest in contents else None
        approvals_of = tuple(approved.approvals) if approved else ()
        return Said(number, version, approvals_of, published.get(digest), registration)

    known = []
    for trial, one in zip(trials, found, strict=True):
        if one is None:
            raise contract.UNKNOWN(trial.hex())
        known.append(Known(trial, one, tuple(said(trial, number) for number in range(1, one.versions + 1))))
    return known


async def _documents(source: Source, digests: Sequence[bytes]) -> dict[bytes, Document]:
    """Those of these documents that are served."""
    found = await entries(source, documents.DOCUMENTS, [(one,) for one in digests])
    pairs = zip(digests, found, strict=True)
    return {digest: one for digest, one in pairs if one is not None and one.withdrawn_ms is None}


async def contents_of(source: Source, named: Mapping[bytes, Document]) -> dict[bytes, bytes]:
    """The bytes of documents. Raises Refused `documents.other_bytes`."""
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
    """Raises Refused `codec.newer_version` where only newer rules of the network know their form."""
    found = await source.states([slot.key(*one) for one in places]) if places else []
    try:
        return [None if one is None else slot.decode(one) for one in found]
    except Refused as refusal:
        raise Refused("codec.newer_version", f"state: {refusal.detail}") from None
