"""What waits in the inbox, as it is written down: sealed under a secret of the institution's wallet.

Names are kept as marks: who finds the file learns neither whose records wait, nor what a hospital calls them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from consilium.client.crypto import boxes
from consilium.client.wallet import Wallet
from consilium.ingest.validation.conditions import Condition
from consilium.ledger.crypto import Tag

MARK_BYTES: Final = 16

_SECRET: Final = Tag("consilium/receiving/1")
_MARK: Final = Tag("consilium/receiving-name/1")


class Item(msgspec.Struct, frozen=True, array_like=True):
    """A change to one patient's chart. `record` is the new record's id, or that of what is gone (`raw` is None)."""

    record: bytes
    kind: str
    raw: bytes | None
    full_url: str | None = None
    id: str | None = None
    condition: Condition | None = None
    is_error: bool = False

    def meaning(self, stands: Callable[[bytes], bytes]) -> Item:
        """With what the record that it is about stands as by now."""
        if self.raw is None:
            return msgspec.structs.replace(self, record=stands(self.record))
        if self.condition is None or not self.condition.record:
            return self
        condition = self.condition._replace(record=stands(self.condition.record))
        return msgspec.structs.replace(self, condition=condition)


class Share(msgspec.Struct, frozen=True, array_like=True):
    """What a delivery has of one patient. `patient` is their Patient resource as it came, `recorder` the practitioner
    (16 bytes) who recorded it, empty where it was the institution."""

    source: str
    patient: bytes
    patient_url: str | None
    items: list[Item]
    recorder: bytes = b""


class Person(msgspec.Struct, frozen=True, array_like=True):
    """Whom a source's name means: the Patient resource as it came last."""

    raw: bytes
    full_url: str | None


class Sealing:
    """Seals for one institution, whose wallet has the secret. Keys that sign may change; this one stays."""

    def __init__(self, institution: Wallet) -> None:
        self._key = _SECRET.digest(institution.root)
        self._shares = msgspec.msgpack.Decoder(Share)
        self._people = msgspec.msgpack.Decoder(Person)
        self._out = msgspec.msgpack.Encoder()

    def mark(self, what: str, said: str) -> bytes:
        """By which a name is known again."""
        return _MARK.digest(self._key, f"{what}\0{said}".encode("utf-8", "surrogatepass"))[:MARK_BYTES]

    def number(self, key: str) -> bytes:
        """By which a record number is known again; `key` is the person's (`ingest.validation.patient_identifiers`)."""
        return self.mark("number", key)

    def seal(self, value: Share | Person) -> bytes:
        """The value, for who has the wallet."""
        return boxes.lock(self._key, self._out.encode(value))

    def share(self, sealed: bytes) -> Share:
        """Raises Refused `sealing.damaged`."""
        return self._shares.decode(boxes.unlock(self._key, sealed))

    def person(self, sealed: bytes) -> Person:
        """Raises Refused `sealing.damaged`."""
        return self._people.decode(boxes.unlock(self._key, sealed))
