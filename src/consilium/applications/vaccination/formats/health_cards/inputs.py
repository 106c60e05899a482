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
        return _checked_cards(_cards_in_json(jws.json_object(raw, "the file")))
    if "shlink:/" in text:
        return Presented(link=links.read(text))
    if not text.startswith("eyJ"):
        return _checked_cards(qr_codes.read(text))
    if links.ENCRYPTED.fullmatch(compact_text := "".join(text.split())):
        return _read_encrypted(compact_text, link_key)
    # A file can have one JWS on each line, or one JWS that an editor has wrapped.
    return _checked_cards(text.split() if compact_text.count(".") > 2 else [compact_text])


def read_all(raw_inputs: Sequence[bytes], link_key: str | None = None) -> Presented:
    """Read several inputs and combine their cards. The chunks of a QR code can be in different inputs."""
    if len(raw_inputs) == 1:
        return read(raw_inputs[0], link_key)
    qr_texts = [
        text
        for raw_input in raw_inputs
        if b"shc:" in (text := as_utf8(raw_input).strip())[:_PREFIX_BYTES_MAX].lower()
    ]
    other_inputs = [raw_input for raw_input in raw_inputs if as_utf8(raw_input).strip() not in qr_texts]
    parsed_inputs = [
        read(raw_input, link_key) for raw_input in (*other_inputs, *filter(None, [b"\n".join(qr_texts)]))
    ]
    if not all(parsed_input.cards for parsed_input in parsed_inputs):
        raise BAD_CARD("an input is a link or an unsigned file, so pass it separately")
    return _checked_cards([card for parsed_input in parsed_inputs for card in parsed_input.cards])


def write_file(cards: Sequence[str]) -> bytes:
    """Return the content of a .smart-health-card file."""
    return json.dumps({"verifiableCredential": list(cards)}).encode()


def _read_encrypted(text: str, link_key: str | None) -> Presented:
    if link_key is None:
        raise BAD_CARD(
            "it is the encrypted file of a SMART Health Link, so pass the link to "
            "`consilium vaccination verify --link`"
        )
    content = jws.json_object(links.decrypt(text, link_key), "the decrypted file")
    if "verifiableCredential" in content:
        return _checked_cards(_cards_in_json(content))
    if not isinstance(content.get("resourceType"), str):
        raise BAD_CARD("the decrypted file contains neither health cards nor a FHIR resource")
    return Presented(resource=content)


def _cards_in_json(document: dict[str, Any]) -> list[Any]:
    if document.get("resourceType") != "Parameters":
        if not isinstance(cards := document.get("verifiableCredential"), list):
            raise BAD_CARD("verifiableCredential is missing or is not an array")
        return cards
    parameters = document.get("parameter", [])
    if not isinstance(parameters, list) or not all(isinstance(parameter, dict) for parameter in parameters):
        raise BAD_CARD("Parameters.parameter is not an array of objects")
    return [
        parameter.get("valueString")
        for parameter in parameters
        if parameter.get("name") == "verifiableCredential"
    ]


def _checked_cards(cards: list[Any]) -> Presented:
    if not cards:
        raise BAD_CARD("the input contains no card")
    if len(cards) > CARDS_MAX:
        raise BAD_CARD(f"the input contains {len(cards)} cards, and the limit is {CARDS_MAX}")
    for index, card in enumerate(cards):
        if not isinstance(card, str):
            raise BAD_CARD(f"verifiableCredential[{index}] is not a string")
    return Presented(tuple(card.strip() for card in cards))
