"""Find the cards in whatever a holder presents: a JWS, a card file, QR text, an operation's response or a link."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from consilium.applications.vaccination.errors import BAD_CARD
from consilium.applications.vaccination.formats.health_cards import jws, links, qr_codes
from consilium.formats import as_utf8, text_files

INPUT_BYTES_MAX: Final = links.FILE_BYTES_MAX
CARDS_MAX: Final = 100
FILE_SUFFIX: Final = ".smart-health-card"
MEDIA_TYPE: Final = "application/smart-health-card"
_PREFIX_BYTES_MAX: Final = len("QR-Code:shc:")


@dataclass(frozen=True, slots=True)
class Presented:
    """The content of an input: the JWS of each card, or a link, or the unsigned FHIR resource of a link's file."""

    cards: tuple[str, ...] = ()
    link: links.Link | None = None
    resource: dict[str, Any] | None = None


def read(raw: bytes, link_key: str | None = None) -> Presented:
    """Read an input. `link_key` is the link, or its key, for an encrypted file. Raises `vaccination.bad_card`."""
    if len(raw) > INPUT_BYTES_MAX:
        raise BAD_CARD(f"the input is larger than {INPUT_BYTES_MAX} bytes")
    try:
        text = text_files.decode(raw).strip()
    except ValueError:
        raise BAD_CARD("the input is not text; if it is an image, scan its QR code first") from None
    if text.startswith("{"):
        return _cards(_in_json(jws.json_object(raw, "the file")))
    if "shlink:/" in text:
        return Presented(link=links.read(text))
    if not text.startswith("eyJ"):
        return _cards(qr_codes.read(text))
    if links.ENCRYPTED.fullmatch(joined := "".join(text.split())):
        return _decrypted(joined, link_key)
    # A file can have one JWS on each line, or one JWS that an editor has wrapped.
    return _cards(text.split() if joined.count(".") > 2 else [joined])


def read_all(parts: Sequence[bytes], link_key: str | None = None) -> Presented:
    """Read several inputs as one. The chunks of a QR code can be in different inputs."""
    if len(parts) == 1:
        return read(parts[0], link_key)
    scanned = [text for one in parts if b"shc:" in (text := as_utf8(one).strip())[:_PREFIX_BYTES_MAX].lower()]
    others = [one for one in parts if as_utf8(one).strip() not in scanned]
    found = [read(one, link_key) for one in (*others, *filter(None, [b"\n".join(scanned)]))]
    if not all(one.cards for one in found):
        raise BAD_CARD("an input is a link or an unsigned file, so pass it separately")
    return _cards([card for one in found for card in one.cards])


def write_file(cards: Sequence[str]) -> bytes:
    """Return the content of a .smart-health-card file."""
    return json.dumps({"verifiableCredential": list(cards)}).encode()


def _decrypted(text: str, link_key: str | None) -> Presented:
    if link_key is None:
        raise BAD_CARD(
            "it is the encrypted file of a SMART Health Link, so pass the link to "
            "`consilium vaccination verify --link`"
        )
    content = jws.json_object(links.decrypt(text, link_key), "the decrypted file")
    if "verifiableCredential" in content:
        return _cards(_in_json(content))
    if not isinstance(content.get("resourceType"), str):
        raise BAD_CARD("the decrypted file contains neither health cards nor a FHIR resource")
    return Presented(resource=content)


def _in_json(value: dict[str, Any]) -> list[Any]:
    if value.get("resourceType") != "Parameters":
        if not isinstance(cards := value.get("verifiableCredential"), list):
            raise BAD_CARD("verifiableCredential is missing or is not an array")
        return cards
    parameters = value.get("parameter", [])
    if not isinstance(parameters, list) or not all(isinstance(one, dict) for one in parameters):
        raise BAD_CARD("Parameters.parameter is not an array of objects")
    return [one.get("valueString") for one in parameters if one.get("name") == "verifiableCredential"]


def _cards(found: list[Any]) -> Presented:
    if not found:
        raise BAD_CARD("the input contains no card")
    if len(found) > CARDS_MAX:
        raise BAD_CARD(f"the input contains {len(found)} cards, and the limit is {CARDS_MAX}")
    for index, one in enumerate(found):
        if not isinstance(one, str):
            raise BAD_CARD(f"verifiableCredential[{index}] is not a string")
    return Presented(tuple(one.strip() for one in found))
