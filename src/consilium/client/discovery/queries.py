"""Encrypt a query so that only a member who has registered one of the patient's keys can read it.

The query has a random key, which each locator carries encrypted under its tag. Every query and every answer has the
same size, and the answer *none* is random bytes. A member without the patient therefore learns nothing about her.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final, NamedTuple

import msgspec
from nacl.exceptions import CryptoError
from nacl.secret import Aead
from nacl.utils import random

from consilium.client.discovery.messages import LOCATORS, EncodedLink, Locator, decode
from consilium.client.linking.document import read_link
from consilium.formats.person_matching.discovery import (
    DEMOGRAPHICS_BYTES_MAX,
    REVIEW_CANDIDATES_MAX,
    Demographics,
    Grade,
)
from consilium.ledger.codec import Bytes16
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

QUERY_BYTES: Final = DEMOGRAPHICS_BYTES_MAX + 128
ANSWER_BYTES: Final = DEMOGRAPHICS_BYTES_MAX + 1_536
CANDIDATE_ACCOUNTS_MAX: Final = 8
_OVERHEAD_BYTES: Final = Aead.NONCE_SIZE + Aead.MACBYTES
_LENGTH_BYTES: Final = 2
_QUERY, _ANSWER, _KEY = b"query", b"answer", b"key"
_LOCATOR: Final = Tag("consilium/discovery-locator/1")
_LINK: Final = Tag("consilium/discovery-link/1")
_WRAPPING: Final = Tag("consilium/discovery-wrapping/1")


class Query(msgspec.Struct, frozen=True):
    """The requester's account of a patient, and her demographics. `needs_review` rules out an automatic link.

    `is_private` says that her representatives and the addressee's staff must not learn of the requester without her.
    """

    account: Bytes16
    demographics: Demographics
    needs_review: bool = False
    is_private: bool = False


class Answer(msgspec.Struct, frozen=True):
    """The holder's grade. Only a certain answer has the holder's half of a link, and its demographics.

    `is_reviewed` means that a person has confirmed the match.
    """

    grade: Grade
    link: EncodedLink = b""
    demographics: Demographics = msgspec.field(default_factory=Demographics)
    is_reviewed: bool = False


class Candidate(msgspec.Struct, frozen=True):
    """A patient whom an emergency search has found. `accounts` is empty if she refuses emergency access."""

    accounts: Annotated[list[Bytes16], msgspec.Meta(max_length=CANDIDATE_ACCOUNTS_MAX)]
    demographics: Demographics


class EmergencyAnswer(msgspec.Struct, frozen=True):
    """The holder's grade for an emergency search. It has no address, telephone or whole number."""

    grade: Grade
    candidates: Annotated[list[Candidate], msgspec.Meta(max_length=REVIEW_CANDIDATES_MAX)] = []


NO_MATCH: Final = Answer("none")


class EncryptedQuery(NamedTuple):
    """A query for one member, and the key that opens it and its answer."""

    locators: list[Locator]
    query: bytes
    key: bytes


def locator_id(member: bytes, tag: bytes) -> bytes:
    """Return the value under which a member finds a tag. It cannot be compared with another member's."""
    return _LOCATOR.digest(member, tag)


def link_tag(encoded_link: bytes) -> bytes:
    """Return a tag that only those who have a link's document know, and that no change of her details alters."""
    return _LINK.digest(*sorted(bytes(half.end) for half in read_link(encoded_link).halves))


def encrypt_query(member: bytes, tags: Sequence[bytes], query: Query) -> EncryptedQuery:
    """Encrypt a query for a member."""
    key = random(Aead.KEY_SIZE)
    padded_tags = [*tags, *(random(Aead.KEY_SIZE) for _ in range(LOCATORS - len(tags)))]
    locators = [
        Locator(locator_id(member, tag), bytes(Aead(_WRAPPING.digest(member, tag)).encrypt(key, _KEY)))
        for tag in padded_tags
    ]
    locators.sort(key=lambda locator: locator.id)  # The order would say which kind of key has matched.
    return EncryptedQuery(locators, _encrypt(key, query, QUERY_BYTES, _QUERY), key)


def open_query(
    member: bytes, tags: Sequence[bytes], locators: Sequence[Locator], box: bytes
) -> tuple[Query, bytes] | None:
    """Return a query and its key, or None if none of the member's tags opens it."""
    tags_by_locator = {locator_id(member, tag): tag for tag in tags}
    for locator in locators:
        if (tag := tags_by_locator.get(locator.id)) is not None:
            try:
                key = Aead(_WRAPPING.digest(member, tag)).decrypt(locator.key, _KEY)
                return decode(_decrypt(key, box, _QUERY), Query), key
            except CryptoError, Refused:
                continue  # An error would tell the requester that the locator has matched.
    return None


def encrypt_answer(key: bytes | None, answer: Answer | EmergencyAnswer) -> bytes:
    """Encrypt the answer to a query."""
    if key is None or answer.grade == "none":
        return random(_LENGTH_BYTES + ANSWER_BYTES + _OVERHEAD_BYTES)
    return _encrypt(key, answer, ANSWER_BYTES, _ANSWER)


def open_answer(key: bytes, box: bytes) -> Answer:
    """Decrypt an answer. Raises Refused `discovery.bad_request`."""
    try:
        return decode(_decrypt(key, box, _ANSWER), Answer)
    except CryptoError:
        return NO_MATCH


def open_emergency_answer(key: bytes, box: bytes) -> EmergencyAnswer:
    """Decrypt the answer to an emergency search. Raises Refused `discovery.bad_request`."""
    try:
        return decode(_decrypt(key, box, _ANSWER), EmergencyAnswer)
    except CryptoError:
        return EmergencyAnswer("none")


def _encrypt(key: bytes, value: msgspec.Struct, padded_size: int, label: bytes) -> bytes:
    raw = msgspec.msgpack.encode(value)
    return bytes(Aead(key).encrypt(len(raw).to_bytes(_LENGTH_BYTES) + raw.ljust(padded_size, b"\0"), label))


def _decrypt(key: bytes, box: bytes, label: bytes) -> bytes:
    padded = Aead(key).decrypt(box, label)
    return padded[_LENGTH_BYTES : _LENGTH_BYTES + int.from_bytes(padded[:_LENGTH_BYTES])]
