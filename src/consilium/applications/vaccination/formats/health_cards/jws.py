"""Decode, check and sign the compact JWS of a SMART Health Card.

Source: HL7's SMART Health Cards and Links implementation guide 1.0.0, RFC 7515 and RFC 1951.
"""

from __future__ import annotations

import json
import re
import zlib
from base64 import urlsafe_b64decode
from dataclasses import dataclass
from typing import Any, Final

from joserfc import jws
from joserfc.errors import JoseError
from joserfc.jwk import ECKey

from consilium.applications.vaccination.errors import BAD_CARD
from consilium.formats import text_files
from consilium.ledger.api import Refused

ALGORITHM: Final = "ES256"
HEALTH_CARD: Final = "https://smarthealth.cards#health-card"
JWS_CHARS_MAX: Final = 256 * 1024
PAYLOAD_BYTES_MAX: Final = 1024 * 1024
"""The limit for a payload after decompression."""
HEADER_CHARS_MAX: Final = 8 * 1024
TIME_MAX_S: Final = 253_402_300_799
"""The end of the year 9999."""
RID: Final = re.compile(r"[A-Za-z0-9_-]{1,24}")
COMPACT: Final = re.compile(r"[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*")


class _Registry(jws.JWSRegistry):
    max_header_length = HEADER_CHARS_MAX
    max_payload_length = JWS_CHARS_MAX


_REGISTRY: Final = _Registry(algorithms=[ALGORITHM], strict_check_header=False)


@dataclass(frozen=True, slots=True)
class Card:
    """A decoded card. Nothing in it is trustworthy until its signature is verified. Times are in seconds since 1970."""

    jws: str
    kid: str
    iss: str
    nbf: float
    exp: float | None
    rid: str | None
    types: tuple[str, ...]
    bundle: dict[str, Any]


def decode(text: str) -> Card:
    """Decode a card without verifying its signature. Raises `vaccination.bad_card`, which names the field."""
    if len(text) > JWS_CHARS_MAX:
        raise BAD_CARD(f"the JWS has {len(text)} characters, and the limit is {JWS_CHARS_MAX}")
    if not COMPACT.fullmatch(text):
        raise BAD_CARD("the card is not a compact JWS, which has three base64url parts separated by dots")
    encoded_header, encoded_payload, _ = text.split(".")
    header = json_object(from_base64url(encoded_header, "the header"), "the header")
    if missing_fields := [name for name in ("alg", "zip", "kid") if not _is_text(header.get(name))]:
        raise BAD_CARD(f"the header lacks {' and '.join(missing_fields)}")
    for name, required_value in (("alg", ALGORITHM), ("zip", "DEF")):
        if header[name] != required_value:
            raise BAD_CARD(f"the header's {name} is {header[name][:20]!r}, but it must be {required_value}")
    payload = inflate(from_base64url(encoded_payload, "the payload"), PAYLOAD_BYTES_MAX)
    return _parse_card(text, header["kid"], json_object(payload, "the payload"))


def is_signed_by(card: Card, key: ECKey) -> bool:
    """Return whether the card's signature verifies with a public key."""
    try:
        jws.deserialize_compact(card.jws, key, registry=_REGISTRY)
    except JoseError, ValueError:
        return False
    return True


def sign(claims: dict[str, Any], key: ECKey) -> str:
    """Minify, compress and sign a card's claims."""
    payload = json.dumps(claims, separators=(",", ":"), ensure_ascii=False).encode()
    compressed = zlib.compress(payload, zlib.Z_BEST_COMPRESSION, wbits=-zlib.MAX_WBITS)
    header = {"zip": "DEF", "alg": ALGORITHM, "kid": key.thumbprint()}
    return jws.serialize_compact(header, compressed, key, registry=_REGISTRY)


def inflate(compressed: bytes, bytes_max: int) -> bytes:
    """Decompress raw DEFLATE data to at most `bytes_max` bytes. Raises `vaccination.bad_card`."""
    decompressor = zlib.decompressobj(-zlib.MAX_WBITS)
    try:
        payload = decompressor.decompress(compressed, bytes_max + 1)
    except zlib.error:
        raise BAD_CARD("the payload is not raw DEFLATE") from None
    if len(payload) > bytes_max:
        raise BAD_CARD(f"the payload expands to more than {bytes_max} bytes")
    if not decompressor.eof:
        raise BAD_CARD("the payload is not raw DEFLATE, or its end is missing")
    return payload


def from_base64url(text: str, description: str) -> bytes:
    """Decode base64url with or without padding. Raises `vaccination.bad_card`."""
    try:
        return urlsafe_b64decode(text + "=" * (-len(text) % 4))
    except ValueError:
        raise BAD_CARD(f"{description} is not base64url") from None


def json_object(raw: bytes, description: str) -> dict[str, Any]:
    """Parse a JSON object that repeats no key. Raises `vaccination.bad_card`."""
    try:
        parsed_json = text_files.read_json(raw, description)
    except (ValueError, Refused) as error:
        raise BAD_CARD(f"{description} cannot be read: {error}") from None
    return _require_object(parsed_json, description)


def _parse_card(compact_jws: str, kid: str, claims: dict[str, Any]) -> Card:
    if not _is_text(claims.get("iss")):
        raise BAD_CARD("iss is missing or is not a string")
    credential = _require_object(claims.get("vc"), "vc")
    types = credential.get("type")
    if not isinstance(types, list) or HEALTH_CARD not in types:
        raise BAD_CARD(f"vc.type does not contain {HEALTH_CARD}")
    subject = _require_object(credential.get("credentialSubject"), "vc.credentialSubject")
    bundle = _require_object(subject.get("fhirBundle"), "vc.credentialSubject.fhirBundle")
    if bundle.get("resourceType") != "Bundle":
        raise BAD_CARD("vc.credentialSubject.fhirBundle is not a Bundle")
    revocation_id = credential.get("rid")
    if revocation_id is not None and not (isinstance(revocation_id, str) and RID.fullmatch(revocation_id)):
        raise BAD_CARD("vc.rid must have 1 to 24 base64url characters")
    expires_s = None if claims.get("exp") is None else _read_time(claims, "exp")
    type_names = tuple(type_name for type_name in types if isinstance(type_name, str))
    return Card(
        compact_jws,
        kid,
        claims["iss"],
        _read_time(claims, "nbf"),
        expires_s,
        revocation_id,
        type_names,
        bundle,
    )


def _read_time(claims: dict[str, Any], claim_name: str) -> float:
    time_s = claims.get(claim_name)
    if isinstance(time_s, bool) or not isinstance(time_s, int | float):
        raise BAD_CARD(f"{claim_name} is missing or is not a number")
    if not 0 <= time_s <= TIME_MAX_S:
        raise BAD_CARD(
            f"{claim_name} is not a time in seconds since 1970; the issuer may have used milliseconds"
        )
    return time_s


def _require_object(value: object, description: str) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise BAD_CARD(f"{description} is missing or is not a JSON object")
    return value


def _is_text(value: object) -> bool:
    return isinstance(value, str) and bool(value)
