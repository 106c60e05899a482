"""Codes of packs, cases and places: one form for all writings, and a name for what cannot be read."""

from __future__ import annotations

import json
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.applications.supply.formats.codes import identified, read, scanned
from consilium.applications.supply.formats.scans import GS, day_of
from consilium.applications.supply.model.gs1_keys import (
    Case,
    Lot,
    Other,
    Pack,
    Party,
    Place,
    Product,
    check_digit,
    in_capitals,
)
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data


def issued_under(gtin: str, prefix: str) -> bool:
    """Return whether a GTIN belongs to a company prefix."""
    return gtin[1:].startswith(prefix)


TODAY = date(2026, 3, 1)
GTIN = "09521001123457"
PACK = Pack(GTIN, "1001")
SCAN = f"01{GTIN}211001"


@pytest.mark.parametrize(
    "text",
    [
        "urn:epc:id:sgtin:9521001.012345.1001",
        "URN:EPC:ID:SGTIN:9521001.012345.1001",
        "urn:epc:id:sgtin:952100112.0345.1001",
        "https://id.gs1.org/01/09521001123457/21/1001",
        "HTTPS://Packs.Example.com:8443/de/01/9521001123457/10/LA26/21/1001?17=280229#top",
        "http://example.com/gtin/9521001123457/ser/1001?linkType=all",
        "id.gs1.org/01/09521001123457/21/1001",
        SCAN,
        "]d2" + SCAN,
        "]C1" + SCAN + GS,
        "(01)09521001123457(21)1001",
        "(01) 0952 1001 1234 57 (21) 1001",
        "(01)9521001123457(21)1001",
        f'="{SCAN}"',
        f"'{SCAN}",
        f"\ufeff{SCAN}\r\n",
    ],
)
def test_every_notation_of_a_pack_gives_the_same_key(text: str) -> None:
    assert read(text) == PACK
    assert str(read(text)) == "01/09521001123457/21/1001"
    assert read(PACK.link) == PACK


@pytest.mark.parametrize(
    "separator",
    [
        GS,
        "<GS>",
        "[GS]",
        "{GS}",
        "<FNC1>",
        "\\x1d",
        "\\u001d",
        "_x001D_",
        "%1D",
        "&#29;",
        "^]",
        "␝",
        "|",
        "~",
        "#",
        " ",
        "\t",
    ],
)
def test_every_spelling_of_the_field_separator_is_recognised(separator: str) -> None:
    scan = scanned(f"{SCAN}{separator}1728022910LA26", TODAY)
    assert (scan.key, scan.lot, scan.expiry) == (PACK, "LA26", date(2028, 2, 29))


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("9521001123457", Product(GTIN)),
        ("9 521001 123457", Product(GTIN)),
        ("9521001123457.0", Product(GTIN)),
        ("109521001123457", Product(GTIN)),
        ("96385074", Product("00000096385074")),
        ("614141000036", Product("00614141000036")),
        ("95210010000000017", Case("095210010000000017")),
        ("095210010000000017", Case("095210010000000017")),
        ("00095210010000000017", Case("095210010000000017")),
        ("urn:epc:id:sscc:9521001.0000000001", Case("095210010000000017")),
        ("urn:epc:class:lgtin:9521001.012345.LA26", Lot(GTIN, "LA26")),
        ("urn:epc:idpat:sgtin:9521001.012345.*", Product(GTIN)),
        ("urn:epc:id:sgtin:9521001.012345.A%2F7", Pack(GTIN, "A/7")),
        ("https://id.gs1.org/01/09521001123457/21/A%2F7", Pack(GTIN, "A/7")),
        ("urn:epc:id:sgln:9521001.00001.0", Place("9521001000017")),
        ("https://id.gs1.org/414/9521001000017/254/shelf", Place("9521001000017", "shelf")),
        ("urn:epc:id:pgln:9521001.00000", Party("9521001000000")),
        ("urn:epc:id:sgln:952100100001..0", Place("9521001000017")),
        ("urn:epc:id:grai:9521001.66666.87", Other("8003/0952100166666487")),
        ("urn:epc:id:itip:9521001.012345.01.02.999", Other("8006/095210011234570102/21/999")),
        ("urn:epc:idpat:itip:9521001.012345.01.02.*", Other("8006/095210011234570102")),
    ],
)
def test_codes_other_than_packs_give_their_own_key_types(text: str, key: Any) -> None:
    assert read(text) == key


def test_non_gs1_identifiers_are_kept_unchanged() -> None:
    assert identified("urn:uuid:6f64c6a5-37b0-5c2e-abd1-cfc7554d1f39").path.startswith("urn:uuid:")
    assert identified("https://example.com/crates/7") == Other("https://example.com/crates/7")


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("9.52E+12", "rounded_number"),
        ("9,52100112346E+12", "rounded_number"),
        ("9521001123458", "bad_check_digit"),
        ("https://id.gs1.org/01/09521001123458/21/1001", "bad_check_digit"),
        ("https://id.gs1.org/AQnYUc1gmiERBhQ0ytiyZuAkIFhnIJ", "compressed_link"),
        ("https://packs.example.com/info?id=1001", "no_key"),
        (f"211001{GS}10LA26", "no_key"),
        (f"{SCAN}1728022910LA26", "lost_separator"),
        (f"{SCAN};1728022910LA26", "lost_separator"),
        (f"{SCAN}{GS}1728133110LA26", "bad_date"),
        (f"01{GTIN}21{'9' * 21}", "too_long"),
        ("010952100112345", "too_short"),
        (f"01{GTIN}21", "too_short"),
        ("urn:epc:id:sgtin:9521001.12345.1001", "too_short"),
        ("urn:epc:id:sgtin:95210.01012345.1001", "bad_code"),
        (f"01{GTIN}21ä", "bad_code"),
        (f"01{GTIN}211001{GS}211002", "bad_code"),
        ("[)>\x1e06\x1d9N111234567843\x1dS1001\x1e\x04", "bad_check_digit"),
        ("hello", "bad_code"),
        ("", "bad_code"),
        ("1" * 3_000, "too_long"),
    ],
)
def test_an_unreadable_code_raises_a_specific_error(text: str, code: str) -> None:
    with pytest.raises(Refused) as refusal:
        scanned(text, TODAY)
    assert refusal.value.code == f"supply.{code}"


def test_a_german_ppn_gives_the_same_key_as_its_gtin() -> None:
    """The product number of IFA, or the GTIN that follows from it."""
    scan = scanned("[)>\x1e06\x1d9N111234567842\x1d1TLA26\x1dD280229\x1dS1001\x1e\x04", TODAY)
    assert (scan.ppn, scan.pzn, scan.lot, scan.gtin) == ("111234567842", "12345678", "LA26", "")
    assert scan.key == read("(01)04150123456782(21)1001")


def test_two_digit_years_resolve_to_within_fifty_years_of_today() -> None:
    assert day_of("280200", TODAY) == date(2028, 2, 29)
    assert day_of("760101", TODAY) == date(2076, 1, 1)
    assert day_of("770101", TODAY) == date(1977, 1, 1)
    assert day_of("000101", date(2099, 1, 1)) == date(2100, 1, 1)


def test_a_lower_case_serial_is_a_different_key_with_an_upper_case_variant() -> None:
    typed, printed = read(f"(01){GTIN}(21)hv-2201"), read(f"(01){GTIN}(21)HV-2201")
    assert typed != printed
    assert in_capitals(typed) == printed
    assert in_capitals(printed) is None
    assert in_capitals(read(f"(01){GTIN}(10)la26")) == Lot(GTIN, "LA26")


def test_a_gtin_matches_only_its_own_company_prefix() -> None:
    assert issued_under(GTIN, "9521001")
    assert not issued_under(GTIN, "9521002")


@given(
    st.integers(6, 12).flatmap(
        lambda n: st.tuples(st.just(n), st.text("0123456789", min_size=13, max_size=13))
    ),
    st.text("ABCxyz0189!%&'()*+,-./:;<=>?_\"", min_size=1, max_size=20),
)
def test_urn_link_and_scan_agree(number: tuple[int, str], serial: str) -> None:
    """Wherever the company prefix ends, and whatever the serial number consists of."""
    length, digits = number
    plain = digits[0] + digits[1:]
    gtin = plain + check_digit(plain)
    if not int(gtin):
        return
    escaped = "".join(f"%{ord(one):02X}" if one in '"%&/<>?' else one for one in serial)
    urn = f"urn:epc:id:sgtin:{digits[1 : length + 1]}.{digits[0]}{digits[length + 1 :]}.{escaped}"
    pack = Pack(gtin, serial)
    assert read(urn) == pack
    assert read(pack.link) == pack


def test_the_shared_scan_cases_give_their_expected_results(test_data: Path) -> None:
    """`too-short` is here `supply.too_short`, and so on."""
    codes = {"check-digit": "bad_check_digit", "date": "bad_date", "no-gtin": "no_key"}
    cases = json.loads((test_data / "supply/own/scans.json").read_bytes())["scans"]
    assert len(cases) == 17
    for case in cases:
        if case["expect"] == "refuse":
            with pytest.raises(Refused) as refusal:
                scanned(case["scan"], TODAY)
            assert refusal.value.code == f"supply.{codes.get(case['why'], case['why'].replace('-', '_'))}"
            continue
        scan = scanned(case["scan"], TODAY)
        names = ("gtin", "serial", "lot", "expiry", "made", "sscc", "ppn", "pzn")
        assert {name: str(getattr(scan, name) or "") for name in names} == {
            name: case.get(name, "") for name in names
        }
