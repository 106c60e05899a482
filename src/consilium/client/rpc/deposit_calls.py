"""The formats of a deposit: a text that a patient stores in one institution's database. Node and client share them."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.client.rpc.disclosure_log import Name
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag

TEXT_CHARS_MAX: Final = 4_096
SEALED_BYTES_MAX: Final = 4 * TEXT_CHARS_MAX + 256

_REQUEST: Final = Tag("consilium/deposit-request/1")


class Deposit(codec.Wire, frozen=True):
    """A text that a patient stores at an institution about one of an application's objects, whose id is `reference`.
    Anyone who knows the secret `ticket` can read it.

    It replaces the patient's earlier text about the same object. An empty text deletes the earlier one.
    """

    patient: codec.Bytes16
    application: Name
    reference: codec.Bytes16
    ticket: codec.Bytes16
    text: Annotated[str, msgspec.Meta(max_length=TEXT_CHARS_MAX)]
    until_ms: codec.Uint


class Ticket(codec.Wire, frozen=True):
    """A request for a deposit's text, which the node encrypts for the X25519 key `reply_to`."""

    ticket: codec.Bytes16
    reply_to: codec.Bytes32


class DepositValue(msgspec.Struct, frozen=True):
    """The result of `patients.deposit`: whether the node now stores a text."""

    stored: bool


class DepositedValue(msgspec.Struct, frozen=True):
    """The result of `patients.deposited`: the encrypted text, or None if it has expired or was deleted."""

    sealed: bytes | None


def deposit_request_digest(chain_id: bytes, institution: bytes, deposit: Deposit, asked_ms: int) -> Digest:
    """Return the digest that a patient signs to store a deposit."""
    return _REQUEST.digest(codec.encode((chain_id, institution, deposit, asked_ms)))
