"""Query trials, their versions and their documents from any node.

Reads are batched into a few round trips. Documents are verified against their digests, so the node need not be
trusted for them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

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
"""Matches the prefix of a trial id as a user copies it from a command's output, with an optional trailing ellipsis."""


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
        return [approval for approval in self.approvals if approval.revoked_ms is None]


@dataclass(frozen=True, slots=True)
class TrialHistory:
    """A trial with all its versions, in the order in which they were recorded."""

    id: bytes
    trial: Trial
    versions: tuple[VersionDetails, ...]

    @property
    def heard(self) -> list[RecordedRegistration]:
        """The readable registrations, sorted by their own dates."""
        registrations = [
            RecordedRegistration(details.number, details.version.said_ms, details.registration)
            for details in self.versions
            if details.registration is not None
        ]
        return facts.in_order(registrations)

    @property
    def current(self) -> Registration | None:
        """The current registration, or None if none is readable."""
        registrations = self.heard
        return registrations[-1].registration if registrations else None

    @property
    def facts(self) -> Facts | None:
        """The findings about the trial's timing and changes that are derived from its registrations, or None if no
        registration is readable.
        """
        registrations = self.heard
        return facts.facts(registrations) if registrations else None

    def said(self, number: int) -> VersionDetails:
        """Return the version with this number. Raises `register.unknown` if there is none."""
        if not 1 <= number <= len(self.versions):
            raise contract.UNKNOWN(
                f"{self.id.hex()} has no version {number}; the newest is {len(self.versions)}"
            )
        return self.versions[number - 1]


async def look(source: Source, trials: Sequence[bytes]) -> list[TrialHistory]:
    """Load these trials, in the given order. Raises `register.unknown` if one does not exist."""
    histories: list[TrialHistory] = []
    for start in range(0, len(trials), TRIALS_AT_ONCE):
        histories += await _load_batch(source, trials[start : start + TRIALS_AT_ONCE])
    return histories


async def find(source: Source, text: str) -> list[TrialHistory]:
    """Find trials by registry number, by an id prefix of at least four digits, or else by words.

    Every word must occur in the current registration's title, sponsor, conditions, interventions or numbers.
    Without words, the result has every trial, including those with no published registration.
    """
    number = number_of(text)
    if number is not None:
        return await look(source, await trials_by_number(source, number))
    words = text.casefold().split()
    all_ids = await all_trials(source)
    if _DIGITS.fullmatch(text.strip()) and (
        matching_ids := [trial_id for trial_id in all_ids if trial_id.hex().startswith(words[0].rstrip("…"))]
    ):
        return await look(source, matching_ids)
    return [history for history in await look(source, all_ids) if _contains_words(history, words)]


async def read(source: Source, said: VersionDetails) -> bytes:
    """Return a version's file content. Raises `register.unread` or `documents.withdrawn`."""
    if said.version.document is None:
        raise UNREAD(f"version {said.number}")
    if said.document is None:
        raise Refused("documents.withdrawn", f"version {said.number}")
    (content,) = (await contents_of(source, {said.version.document: said.document})).values()
    return content


async def trials_by_number(source: Source, registry_number: str) -> list[bytes]:
    """Return the ids of the trials under a registry number."""
    (index_entry,) = await entries(source, contract.NUMBERS, [(contract.number_key(registry_number),)])
    return [] if index_entry is None else [listed_trial.trial for listed_trial in index_entry.trials]


async def all_trials(source: Source) -> list[bytes]:
    """Return the ids of all trials, in registration order."""
    (last_page,) = await entries(source, contract.LAST, [()])
    page_keys = [(place_of(page),) for page in range(0 if last_page is None else last_page.page + 1)]
    return [
        trial_id
        for page in await entries(source, contract.PAGES, page_keys)
        if page
        for trial_id in page.trials
    ]


def registration_of(content: bytes) -> Registration | None:
    """Parse a published registration, or return None if it is invalid.

    An invalid file still counts as a trial version.
    """
    try:
        registration = readers.read_published(content)
    except Refused, ValueError:
        return None
    return registration


def _contains_words(history: TrialHistory, words: Sequence[str]) -> bool:
    registration = history.current
    if registration is None:
        return not words
    protocol = registration.protocol_section
    identification, sponsors = protocol.identification_module, protocol.sponsor_collaborators_module
    searchable_texts = (
        *(
            identification.brief_title,
            identification.official_title,
            identification.acronym,
            identification.org_study_id_info.id,
        ),
        *(sponsor.name for sponsor in (sponsors.lead_sponsor, *sponsors.collaborators)),
        *protocol.conditions_module.conditions,
        *(intervention.name for intervention in protocol.arms_interventions_module.interventions),
        *history.trial.numbers,
    )
    text = "\n".join(searchable_texts).casefold()
    return all(word in text for word in words)


# --- batched reads ----------------------------------------------------------------------------------------------------


async def _load_batch(source: Source, trial_ids: Sequence[bytes]) -> list[TrialHistory]:
    trial_states = await entries(source, contract.TRIALS, [(trial_id,) for trial_id in trial_ids])
    version_keys = [
        (trial_id, place_of(number))
        for trial_id, trial_state in zip(trial_ids, trial_states, strict=True)
        if trial_state is not None
        for number in range(1, trial_state.versions + 1)
    ]
    versions = dict(zip(version_keys, await entries(source, contract.VERSIONS, version_keys), strict=True))
    approvals = dict(zip(version_keys, await entries(source, contract.APPROVALS, version_keys), strict=True))
    types_by_digest = {
        version.document: version.paper for version in versions.values() if version and version.document
    }
    documents_by_digest = await _documents(source, list(types_by_digest))
    registration_digests = [
        digest for digest in documents_by_digest if types_by_digest[digest] == "registration"
    ]
    contents = await contents_of(
        source, {digest: documents_by_digest[digest] for digest in registration_digests}
    )

    def version_details(trial_id: bytes, version_number: int) -> VersionDetails:
        version_key = trial_id, place_of(version_number)
        version, trial_approvals = versions[version_key], approvals[version_key]
        if version is None:  # the node answered from two different heights
            raise Refused("rpc.behind", f"version {version_number} of {trial_id.hex()}")
        digest = version.document or b""
        registration = registration_of(contents[digest]) if digest in contents else None
        version_approvals = tuple(trial_approvals.approvals) if trial_approvals else ()
        return VersionDetails(
            version_number, version, version_approvals, documents_by_digest.get(digest), registration
        )

    histories = []
    for trial_id, trial_state in zip(trial_ids, trial_states, strict=True):
        if trial_state is None:
            raise contract.UNKNOWN(trial_id.hex())
        histories.append(
            TrialHistory(
                trial_id,
                trial_state,
                tuple(version_details(trial_id, number) for number in range(1, trial_state.versions + 1)),
            )
        )
    return histories


async def _documents(source: Source, digests: Sequence[bytes]) -> dict[bytes, Document]:
    """Return those of the documents that exist and are not withdrawn."""
    document_states = await entries(source, documents.DOCUMENTS, [(digest,) for digest in digests])
    pairs = zip(digests, document_states, strict=True)
    return {
        digest: document
        for digest, document in pairs
        if document is not None and document.withdrawn_ms is None
    }


async def contents_of(source: Source, documents_by_digest: Mapping[bytes, Document]) -> dict[bytes, bytes]:
    """Fetch documents' contents and verify their digests. Raises `documents.other_bytes` on a mismatch."""
    piece_keys = [
        (digest, state_key)
        for digest, document in documents_by_digest.items()
        for state_key in documents.places(document.publisher, digest, document.size)
    ]
    contents = dict.fromkeys(documents_by_digest, b"")
    encoded_pieces = await source.states([state_key for _, state_key in piece_keys]) if piece_keys else []
    for (digest, _), encoded_piece in zip(piece_keys, encoded_pieces, strict=True):
        contents[digest] += (
            documents.PIECES.decode(encoded_piece).content if encoded_piece is not None else b""
        )
    for digest, document in documents_by_digest.items():
        digest_fields = document.publisher, document.name, document.version, document.media_type
        if documents.document_digest(*digest_fields, contents[digest]) != digest:
            raise Refused("documents.other_bytes", digest.hex())
    return contents


async def entries[W: codec.Wire](
    source: Source, slot: Slot[W], key_parts: Sequence[tuple[bytes, ...]]
) -> list[W | None]:
    """Read and decode state entries. Raises `codec.newer_version` if they need a newer protocol version."""
    encoded_entries = await source.states([slot.key(*parts) for parts in key_parts]) if key_parts else []
    try:
        return [
            None if encoded_entry is None else slot.decode(encoded_entry) for encoded_entry in encoded_entries
        ]
    except Refused as refusal:
        raise Refused("codec.newer_version", f"state: {refusal.detail}") from None
