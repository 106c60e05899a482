"""Represent ledger identities as W3C DID documents.

A `did:consilium` identifier is the chain id and the identity in hexadecimal, separated by a colon, so it survives
key rotation. A `did:key` names one key and resolves to the identity that owns it. Permanent signing keys
authenticate and assert, session keys authenticate until they expire, and the encryption key is for key agreement. A
node's DID document is unverified; a receipt of the underlying state entry provides proof.

Sources: W3C Decentralized Identifiers (DIDs) v1.0, sections 3.1 and 5; W3C DID Resolution v0.3, sections 3 and 4
(metadata); W3C Controlled Identifiers v1.0, section 2.2 (Multikey, `expires`).
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from consilium.client.wallet.did import (
    DidKey,
    KeyKind,
    did_of_encryption_key,
    did_of_signing_key,
    parse_did,
)
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people.identity import Identity
from consilium.ledger.crypto import DIGEST_BYTES
from consilium.ledger.errors import Refused

DID_METHOD_CHARS_MAX: Final = 128
CONTEXTS: Final = (
    "https://www.w3.org/ns/did/v1",
    "https://w3id.org/security/multikey/v1",
)
IDENTITY_SYSTEM: Final = "urn:consilium:identity"
"""The system of a FHIR identifier whose value is an identity, in hexadecimal."""
CONTENT_TYPE: Final = "application/did+ld+json"

_PREFIX: Final = "did:consilium:"
_KEY_PREFIX: Final = "did:key:"
_HEX: Final = frozenset("0123456789abcdef")


class ShiftKey(NamedTuple):
    """An authorised 32-byte session key and its exclusive expiry time in milliseconds."""

    key: bytes
    not_after_ms: int


def did_of_identity(chain_id: bytes, identity: bytes) -> str:
    """Return the `did:consilium` identifier of an identity on a network.

    Args:
        chain_id: The network's 32-byte id.
        identity: The identity's 16-byte id.

    Returns:
        The DID, which contains both ids in hexadecimal.
    """
    return f"{_PREFIX}{chain_id.hex()}:{identity.hex()}"


def parse_subject(text: str, chain_id: bytes) -> bytes | DidKey:
    """Parse a DID into an identity's id on this network, or a key whose identity the caller must look up.

    Args:
        text: The DID.
        chain_id: The network's 32-byte id.

    Returns:
        The 16-byte id for a `did:consilium`, or the key for a `did:key`.

    Raises:
        Refused: `did.malformed` or `did.other_network`.
    """
    if text.startswith(_KEY_PREFIX):
        return parse_did(text)
    if len(text) > DID_METHOD_CHARS_MAX or not text.startswith(_PREFIX):
        raise Refused("did.malformed", f"a DID must start with {_PREFIX} or {_KEY_PREFIX}")
    chain_id_hex, colon, identity_hex = text[len(_PREFIX) :].partition(":")
    if not colon or not _is_hex(chain_id_hex, DIGEST_BYTES) or not _is_hex(identity_hex, ID_BYTES):
        raise Refused("did.malformed", f"{_PREFIX} must be followed by a chain id, a colon and an identity")
    if chain_id_hex != chain_id.hex():
        raise Refused("did.other_network", f"the DID belongs to the network {chain_id_hex[:16]}")
    return bytes.fromhex(identity_hex)


def document(
    chain_id: bytes, identity: bytes, known: Identity, shift: Sequence[ShiftKey] = ()
) -> dict[str, Any]:
    """Build an identity's DID document as JSON values. A suspended identity's document lists no keys.

    Args:
        chain_id: The network's 32-byte id.
        identity: The identity's 16-byte id.
        known: The identity's state entry.
        shift: The session keys to list.

    Returns:
        The DID document.
    """
    did = did_of_identity(chain_id, identity)
    if known.status != "active":
        return {"@context": list(CONTEXTS), "id": did}
    permanent_methods = [_method(did, KeyKind.ED25519, key) for key in known.keys]
    session_methods = [
        {**_method(did, KeyKind.ED25519, session_key.key), "expires": timestamp(session_key.not_after_ms)}
        for session_key in shift
    ]
    agreement_method = _method(did, KeyKind.X25519, known.encryption_key)
    signing_method_ids = [method["id"] for method in permanent_methods]
    return {
        "@context": list(CONTEXTS),
        "id": did,
        "alsoKnownAs": [did_of_signing_key(key) for key in known.keys],
        "verificationMethod": [*permanent_methods, *session_methods, agreement_method],
        "authentication": [*signing_method_ids, *(method["id"] for method in session_methods)],
        "assertionMethod": signing_method_ids,
        "capabilityInvocation": signing_method_ids,
        "keyAgreement": [agreement_method["id"]],
    }


def resolution(
    chain_id: bytes, identity: bytes, known: Identity, shift: Sequence[ShiftKey], height: int, asked: str
) -> dict[str, Any]:
    """Build a DID resolution result: the document with its document and resolution metadata.

    Args:
        chain_id: The network's 32-byte id.
        identity: The identity's 16-byte id.
        known: The identity's state entry.
        shift: The session keys to list.
        height: The certified height at which state was read. It becomes the document's version.
        asked: The DID that was requested. If it is not the identity's own, the metadata has a `canonicalId`.

    Returns:
        A dictionary with `didDocument`, `didDocumentMetadata` and `didResolutionMetadata`.
    """
    did = did_of_identity(chain_id, identity)
    metadata: dict[str, Any] = {"created": timestamp(known.since_ms), "versionId": str(height)}
    if known.status != "active":
        metadata["deactivated"] = True
    if asked != did:
        metadata["canonicalId"] = did
    return {
        "didDocument": document(chain_id, identity, known, shift),
        "didDocumentMetadata": metadata,
        "didResolutionMetadata": {"contentType": CONTENT_TYPE},
    }


def timestamp(time_ms: int) -> str:
    """Format a time as an XML Schema dateTime in UTC without fractions (DID Core, section 7.3).

    Args:
        time_ms: The time, in milliseconds since 1970.

    Returns:
        Text such as `2026-01-31T09:30:00Z`.
    """
    return datetime.fromtimestamp(time_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def _method(did: str, key_type: KeyKind, public_key: bytes) -> dict[str, Any]:
    key_did = (
        did_of_signing_key(public_key) if key_type is KeyKind.ED25519 else did_of_encryption_key(public_key)
    )
    multibase = key_did.removeprefix(_KEY_PREFIX)
    return {
        "id": f"{did}#{multibase}",
        "type": "Multikey",
        "controller": did,
        "publicKeyMultibase": multibase,
    }


def _is_hex(text: str, size: int) -> bool:
    return len(text) == 2 * size and _HEX.issuperset(text)
