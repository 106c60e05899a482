"""The browser reads a pack's code as the command line does."""

from __future__ import annotations

import json
from collections.abc import Callable

from consilium.applications.supply.formats.codes import scanned

GOOD = (
    "(01)09521001123457(21)7RKX2M",
    "(01) 09521001123457 (21) 7RKX2M (17) 280229",
    "0109521001123457217RKX2M\x1d1728022910LA26",
    "]d201095210011234571728022910LA26\x1d217RKX2M",
    "https://id.gs1.org/01/09521001123457/21/7RKX2M",
    "https://packs.example.com/de/01/09521001123457/10/LA26/21/7RKX2M?17=280229",
    "https://id.gs1.org/01/09521001123457/21/A%2FB",
)
BAD = {
    "(01)09521001123457": "supply.no_serial",
    "09521001123457": "supply.no_serial",
    "(01)09521001123458(21)1": "supply.bad_check_digit",
    "hello": "supply.bad_code",
    "": "supply.bad_code",
}


def test_javascript_and_python_parse_pack_codes_alike(run_node: Callable[..., str]) -> None:
    found = json.loads(run_node("packs.mjs", given=json.dumps([*GOOD, *BAD])))
    assert found == [*([one.gtin, one.serial] for one in map(scanned, GOOD)), *BAD.values()]


def test_a_pack_receipt_is_parsed_as_a_pack_code(run_node: Callable[..., str]) -> None:
    note = f"consilium:pack/2026-12-24/{'5b' * 16}/01/09521001123457/21/7RKX2M"
    assert json.loads(run_node("packs.mjs", given=json.dumps([note]))) == [["09521001123457", "7RKX2M"]]
