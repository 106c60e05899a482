"""Encrypt a consent's conditions so that only the custodians who enforce them can read them.

    sealed = MAGIC || canonical [slots, key commitment, encrypted conditions]

A random key encrypts the document, and each custodian gets that key in its own sealed box. The key commitment
ensures that all custodians read the same document. The on-chain consent holds the digest of these bytes, and vaults
store them under that digest like envelopes. The document names its consent, so it cannot be reused for another.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Final

import msgspec
from nacl.utils import random

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import HeaderFields, envelope_digest, parse, reference_tag
from consilium.client.crypto.listing_types import described_type
from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.contracts.kernel.conditions import (
    CONDITIONS_BYTES_MAX,
    CONDITIONS_VERSION,
    Condition,
    Conditions,
    RecordFacts,
)
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

MAGIC: Final = b"consilium obligations 1\n"
SEALED_BYTES_MAX: Final = CONDITIONS_BYTES_MAX + 8 * 1024
SLOT_BYTES: Final = 80
GRAIN_BYTES: Final = 1_024

_COMMITMENT: Final = Tag("consilium/obligations-key/1")
_BINDING: Final = Tag("consilium/obligations/1")

Slot = Annotated[bytes, msgspec.Meta(min_length=SLOT_BYTES, max_length=SLOT_BYTES)]


class SealedConditions(codec.Wire, frozen=True):
    """The encrypted document, with one slot for each reader of its key."""

    slots: Annotated[tuple[Slot, ...], msgspec.Meta(min_length=1, max_length=CUSTODIANS_MAX)]
    key_commitment: codec.Bytes32
    body: Annotated[bytes, msgspec.Meta(max_length=SEALED_BYTES_MAX)]


def is_sealed_conditions(raw: bytes) -> bool:
    """Return whether a vault object holds encrypted consent conditions. Envelopes never start with this prefix."""
    return raw.startswith(MAGIC)


def digest_of_sealed(raw: bytes) -> bytes:
    """Validate an envelope or encrypted conditions and return its vault key.

    Raises Refused if the bytes are neither.
    """
    if is_sealed_conditions(raw):
        parse_sealed(raw)
    else:
        parse(raw)
    return envelope_digest(raw)


def seal_conditions(
    chain_id: bytes, consent_id: bytes, conditions: Sequence[Condition], custodian_keys: Iterable[bytes]
) -> tuple[bytes, bytes]:
    """Encrypt consent conditions to the custodians' X25519 keys. Return the encrypted document and its digest."""
    document = codec.encode(Conditions(CONDITIONS_VERSION, chain_id, consent_id, list(conditions)))
    codec.decode(document, Conditions, CONDITIONS_BYTES_MAX)
    plaintext = len(document).to_bytes(4, "big") + document
    plaintext += bytes(-len(plaintext) % GRAIN_BYTES)
    key = random(boxes.CIPHER_KEY_BYTES)
    sealed_conditions = SealedConditions(
        tuple(boxes.seal_to(public_key, key) for public_key in dict.fromkeys(custodian_keys)),
        _COMMITMENT.digest(key),
        boxes.encrypt(key, boxes.SINGLE_USE, plaintext, _BINDING.digest(chain_id)),
    )
    raw = MAGIC + codec.encode(sealed_conditions)
    parse_sealed(raw)
    return raw, envelope_digest(raw)


def parse_sealed(raw: bytes) -> SealedConditions:
    """Parse encrypted conditions without decrypting them. Raises Refused `sealing.damaged` or `codec.*`."""
    if not is_sealed_conditions(raw):
        raise Refused("sealing.damaged", "the data is not an encrypted consent conditions document")
    return codec.decode(raw[len(MAGIC) :], SealedConditions, SEALED_BYTES_MAX)


def open_conditions(
    raw: bytes,
    digest: bytes,
    chain_id: bytes,
    consent_ids: Sequence[bytes],
    custodian_key: boxes.BoxKey,
    forwarded_slot: bytes | None = None,
) -> Conditions:
    """Decrypt and verify a consent's conditions. `consent_ids` lists the consent and those it was delegated from.

    `forwarded_slot` is as in `conditions_key`.

    Raises:
        Refused: `sealing.damaged` if the document does not match the digest, `sealing.wrong_key` if it is not
            encrypted to this custodian, `codec.*`.
    """
    if envelope_digest(raw) != digest:
        raise Refused("sealing.damaged", "the conditions do not match the digest in the consent")
    sealed_conditions = parse_sealed(raw)
    key = _decrypt_key(sealed_conditions, custodian_key, forwarded_slot)
    plaintext = boxes.decrypt(key, boxes.SINGLE_USE, sealed_conditions.body, _BINDING.digest(chain_id))
    end = 4 + int.from_bytes(plaintext[:4], "big")
    document = codec.decode(plaintext[4:end], Conditions, CONDITIONS_BYTES_MAX)
    if (document.version, document.chain_id) != (CONDITIONS_VERSION, chain_id):
        raise Refused("sealing.damaged", "the consent conditions belong to another format version or network")
    if document.consent not in consent_ids:
        raise Refused("sealing.damaged", "the conditions belong to another consent")
    return document


def conditions_key(raw: bytes, custodian_key: boxes.BoxKey, forwarded_slot: bytes | None = None) -> bytes:
    """Return the verified key of encrypted conditions, from the custodian's own slot or from a `forwarded_slot`.

    Raises Refused `sealing.wrong_key`, `sealing.damaged` or `codec.*`.
    """
    return _decrypt_key(parse_sealed(raw), custodian_key, forwarded_slot)


def facts_of(institution: bytes, fields: HeaderFields) -> RecordFacts:
    """Build the record attributes that consent conditions test, from the authoring institution and the header."""
    names = [fields.full_url] if fields.full_url else []
    if fields.resource_id:
        names.append(f"{described_type(fields)}/{fields.resource_id}")
    return RecordFacts(
        institution=institution,
        resource_type=described_type(fields),
        instances=tuple(reference_tag(name) for name in names),
        authors=fields.authors,
        related=fields.related,
        labels=fields.labels,
        period_start_ms=fields.period_start_ms,
        period_end_ms=fields.period_end_ms,
        is_cut=fields.is_cut,
    )


def _decrypt_key(
    sealed_conditions: SealedConditions, custodian_key: boxes.BoxKey, forwarded_slot: bytes | None
) -> bytes:
    for slot in (forwarded_slot,) if forwarded_slot else sealed_conditions.slots:
        try:
            key = boxes.open_sealed(custodian_key, slot)
        except Refused:
            continue
        if _COMMITMENT.digest(key) != sealed_conditions.key_commitment:
            raise Refused(
                "sealing.damaged", "the key of the consent conditions does not match its commitment"
            )
        return key
    raise Refused("sealing.wrong_key", "the consent conditions are not encrypted to this custodian")
