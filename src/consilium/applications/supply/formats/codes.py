"""Parse any notation of a pack, case or location code into one canonical key.

    read("urn:epc:id:sgtin:9521001.012345.1001")                    Pack("09521001123457", "1001")
    read("HTTPS://Packs.example.com/de/01/9521001123457/21/1001")   the same
    scanned("0109521001123457211001<GS>1728022910LA26")             the same, with its lot and expiry

Ambiguous input is rejected with a specific error. `gs1_keys.py` defines the keys.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import date
from functools import lru_cache
from typing import Final

import msgspec

from consilium.appkit import utc_now
from consilium.applications.supply.errors import (
    BAD_CODE,
    CAPS_LOCK,
    COMPRESSED_LINK,
    KEYBOARD_LAYOUT,
    LOST_SEPARATOR,
    NO_KEY,
    ROUNDED_NUMBER,
    TOO_LONG,
    TOO_SHORT,
)
from consilium.applications.supply.formats.digital_links import link_fields
from consilium.applications.supply.formats.gs1_fields import key_of
from consilium.applications.supply.formats.scanner_faults import in_other_layouts
from consilium.applications.supply.formats.scans import SYMBOLOGY, day_of, fields_of, gtin_of, pzn_of
from consilium.applications.supply.formats.urns import of_urn
from consilium.applications.supply.model.gs1_keys import GTIN_DIGITS, SSCC_DIGITS, Key, Other, gtin, number
from consilium.applications.supply.model.vocabulary import is_uri
from consilium.ledger.api import Refused

GTIN_DIGITS_MIN: Final = 7
"""The length of a GTIN-8 whose leading zero was dropped."""
CODE_CHARS_MAX: Final = 2_048
"""The maximum length of a code. Only web links come close to it."""

_WEB: Final = ("http://", "https://")
_WITHOUT_SCHEME: Final = re.compile(r"[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)*\.[A-Za-z]{2,}(?::[0-9]+)?/")
"""Matches a URL without its scheme, as browsers display it."""
_ROUNDED: Final = re.compile(r"[0-9][.,][0-9]+[eE]\+?[0-9]{1,2}")
_IN_CELL: Final = re.compile(r"""=?"(.*)"|'(.*)""", re.DOTALL)
"""Matches the quotes and equals sign that stop a spreadsheet from reading a code as a number."""
_NUMBER: Final = re.compile(r"[0-9](?:[0-9 \u00a0-]*[0-9])?(?:\.0)?")
_INVERTED_SYMBOLOGY: Final = ("]D1", "]D2", "]q1", "]q3", "]c1")
"""The symbology identifiers that a scanner sends before a DataMatrix, QR Code or GS1-128 code, with their case inverted
by Caps Lock.
"""
_USUAL: Final = re.compile(r"[A-Za-z0-9./-]*")
"""Matches the characters that manufacturers use in serial and lot numbers."""

KEY_CACHE_SIZE: Final = 32_768
"""The size of the parse cache. Events repeat the same packs at each step from manufacturer to patient."""


class Scan(msgspec.Struct, frozen=True, kw_only=True):
    """The parsed fields of a code. Missing fields are empty."""

    key: Key
    gtin: str = ""
    serial: str = ""
    lot: str = ""
    expiry: date | None = None
    """The last day on which the product may be used."""
    made: date | None = None
    sscc: str = ""
    ppn: str = ""
    pzn: str = ""


def read(code_text: str) -> Key:
    """Parse any pack, case or location code into its GS1 key. Raises the same errors as `scanned`."""
    beginning = code_text[:8].lower()
    if len(code_text) <= CODE_CHARS_MAX and beginning == "urn:epc:":
        return of_urn(code_text)
    return scanned(code_text).key


@lru_cache(maxsize=KEY_CACHE_SIZE)
def identified(uri: str) -> Key:
    """Parse an identifier in an EPCIS event: a GS1 key or any other URI.

    Raises Refused `supply.bad_code`, `supply.bad_check_digit`, `supply.too_long` or `supply.too_short` for an
    invalid GS1 key.
    """
    uri = uri.strip()
    beginning = uri[:8].lower()
    if len(uri) > CODE_CHARS_MAX:
        raise TOO_LONG(f"{len(uri)} characters; the limit is {CODE_CHARS_MAX}")
    if beginning == "urn:epc:":
        return of_urn(uri)
    if beginning.startswith(_WEB):
        try:
            return key_of(link_fields(uri))
        except Refused as refusal:
            if refusal.code not in (NO_KEY.code, COMPRESSED_LINK.code):
                raise
            return Other(uri)
    if is_uri(uri):
        return Other(uri)
    raise BAD_CODE(f"{uri[:80]!r} is not a URI")


@lru_cache(maxsize=KEY_CACHE_SIZE)
def link_of(uri: str) -> str | None:
    """Return the canonical GS1 Digital Link for any notation of a GS1 key, or None for anything else."""
    if not uri[:8].lower().startswith(("urn:epc:", *_WEB)):
        return None
    try:
        key = identified(uri)
    except Refused:
        return None
    return uri if isinstance(key, Other) and is_uri(key.path) else key.link


def scanned(code_text: str, today: date | None = None) -> Scan:
    """Parse all fields of a scan, a GS1 Digital Link, an EPC URN or a typed number.

    Raises Refused `supply.bad_code`, `supply.bad_check_digit`, `supply.bad_date`, `supply.no_key`,
    `supply.too_long`, `supply.too_short`, `supply.compressed_link`, `supply.lost_separator`,
    `supply.rounded_number`, `supply.caps_lock`, `supply.keyboard_layout`.
    """
    if len(code_text) > CODE_CHARS_MAX:
        raise TOO_LONG(f"{len(code_text)} characters; the limit is {CODE_CHARS_MAX}")
    code_text = code_text.strip("\ufeff \t\r\n\x02\x03")
    if code_text.startswith(_INVERTED_SYMBOLOGY):
        raise CAPS_LOCK(f"the scanner's prefix {code_text[:3].swapcase()} was read as {code_text[:3]}")
    try:
        return _scanned(code_text, today)
    except Refused as refusal:
        if refusal.code != LOST_SEPARATOR.code:
            _require_same_layout(code_text, today)
        raise


def _require_same_layout(code_text: str, today: date | None) -> None:
    """Raise KEYBOARD_LAYOUT if an unreadable scan would be a valid code under another keyboard layout."""
    for intended_text, mismatch in in_other_layouts(code_text):
        try:
            scan = _scanned(intended_text, today)
        except Refused:
            continue
        if not isinstance(scan.key, Other) and _USUAL.fullmatch(scan.serial + scan.lot):
            raise KEYBOARD_LAYOUT(f"the code reads as if {mismatch}")


def _scanned(code_text: str, today: date | None) -> Scan:
    cell_match = _IN_CELL.fullmatch(code_text)
    code_text = SYMBOLOGY.sub("", (cell_match[1] or cell_match[2] or "") if cell_match else code_text)
    if not code_text.strip():
        raise BAD_CODE("the code is empty")
    if _WITHOUT_SCHEME.match(code_text):
        code_text = "https://" + code_text
    beginning = code_text[:8].lower()
    if beginning == "urn:epc:":
        return _scan(of_urn(code_text), {}, today)
    if beginning.startswith(_WEB):
        fields = link_fields(code_text)
    elif _ROUNDED.fullmatch(code_text):
        raise ROUNDED_NUMBER(code_text)
    elif _NUMBER.fullmatch(code_text):
        fields = _of_number(re.sub("[^0-9]", "", code_text.removesuffix(".0")))
    else:
        fields = fields_of(code_text)
    if "PPN" in fields:
        fields = {"01": gtin_of(pzn_of(fields["PPN"])), **fields}
    return _scan(key_of(fields), fields, today)


def _scan(key: Key, fields: dict[str, str], today: date | None) -> Scan:
    current_day = today or utc_now().date()
    ppn = fields.get("PPN", "")
    return Scan(
        key=key,
        gtin="" if ppn else getattr(key, "gtin", ""),
        serial=getattr(key, "serial", ""),
        lot=fields.get("10", getattr(key, "lot", "")),
        expiry=day_of(fields["17"], current_day) if "17" in fields else None,
        made=day_of(fields["11"], current_day) if "11" in fields else None,
        sscc=getattr(key, "sscc", ""),
        ppn=ppn,
        pzn=pzn_of(ppn) if ppn else "",
    )


def _of_number(digits: str) -> dict[str, str]:
    """Parse bare digits as a GTIN, an SSCC or a scan, restoring leading zeros that a spreadsheet dropped."""
    if len(digits) <= GTIN_DIGITS:
        if len(digits) < GTIN_DIGITS_MIN:
            raise TOO_SHORT(f"{digits} has {len(digits)} digits; the shortest product number has 8")
        return {"01": gtin(digits)}
    first_refusal: Refused | None = None
    attempts: list[tuple[Callable[[str], dict[str, str]], str]] = [
        (fields_of, digits),
        (fields_of, "0" + digits),
    ]
    if len(digits) in (SSCC_DIGITS - 1, SSCC_DIGITS):
        attempts.insert(1 if digits.startswith("01") else 0, (_sscc, digits))
    for parse, candidate_digits in attempts:
        try:
            fields = parse(candidate_digits)
            key_of(fields)
        except Refused as refusal:
            first_refusal = first_refusal or refusal
        else:
            return fields
    raise first_refusal or BAD_CODE(digits)


def _sscc(digits: str) -> dict[str, str]:
    return {"00": number(digits, SSCC_DIGITS, "SSCC")}
