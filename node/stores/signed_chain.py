"""Shared code for an institution's signed, hash-chained logs."""

from __future__ import annotations

from typing import Protocol

import msgspec

from consilium.ledger import codec
from consilium.ledger.codec import Wire
from consilium.ledger.crypto import Digest, SigningKey, verify


class Entry(Protocol):
    """An entry of a hash-chained log."""

    @property
    def institution(self) -> bytes: ...
    @property
    def sequence(self) -> int: ...
    @property
    def previous(self) -> bytes: ...
    @property
    def hash(self) -> Digest: ...


class SignedEntry(Protocol):
    """An entry, and the institution's signature of its hash."""

    @property
    def entry(self) -> Entry: ...
    @property
    def institution_key(self) -> bytes: ...
    @property
    def signature(self) -> bytes: ...


def with_log_position[E: Wire](entry: E, institution: bytes, sequence: int, previous_hash: bytes) -> E:
    """Return the entry with its institution, sequence number and predecessor hash set."""
    return msgspec.structs.replace(entry, institution=institution, sequence=sequence, previous=previous_hash)


def signed(entry: Entry, key: SigningKey) -> tuple[bytes, bytes]:
    """Return the institution's public key and its signature of the entry."""
    return key.public, key.sign(entry.hash)


def version_of(raw: bytes) -> int | None:
    """Return the version of a stored entry, or None if it has none."""
    return codec.leading_version(raw[1:])  # Skip the outer array's header. The entry is its first element.


def newer_version_problem(raw: bytes, sequence: int, supported_version: int) -> str:
    """Return an error message if a stored entry has a newer version than `supported_version`, or else an empty
    string.
    """
    version = version_of(raw)
    if version is None or version <= supported_version:
        return ""
    return f"entry {sequence} has version {version}: a newer program wrote it, and this one knows {supported_version}"


def entry_problem(signed_entry: SignedEntry, institution: bytes, sequence: int, previous_hash: bytes) -> str:
    """Return why an entry is invalid at this position in the log, or an empty string."""
    entry = signed_entry.entry
    if (entry.sequence, entry.previous, entry.institution) != (sequence, previous_hash, institution):
        return f"entry {sequence} is not chained to the previous entry"
    if not verify(signed_entry.institution_key, entry.hash, signed_entry.signature):
        return f"entry {sequence} has no valid signature"
    return ""
