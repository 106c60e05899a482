"""One event has one hash, however it is written; another event has another."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.supply.formats.documents import read
from consilium.applications.supply.tests.papers import PACKS, document, event, shipping
from tests.conftest import test_data as test_data

WEB = "https://ref.gs1.org/cbv/"


def hash_of(value: dict[str, Any]) -> str:
    (found,) = read(document(value))
    return str(getattr(found, "event", found).hash)


EVENT = shipping(
    epcList=PACKS, quantityList=[{"epcClass": "urn:epc:idpat:sgtin:9521001.012345.*", "quantity": 2}]
)


@pytest.mark.parametrize(
    "other",
    [
        dict(reversed(EVENT.items())),
        EVENT | {"epcList": PACKS[::-1]},
        EVENT
        | {"epcList": [f"https://example.com/01/9521001123457/21/{serial}" for serial in (1001, 1002, 1003)]},
        EVENT | {"eventTime": "2026-03-02T15:00:00+01:00"},
        EVENT | {"eventTime": "2026-03-02T14:00:00.0004Z"},
        EVENT | {"bizStep": "urn:epcglobal:cbv:bizstep:shipping", "disposition": f"{WEB}Disp-in_transit"},
        EVENT | {"destinationList": EVENT["destinationList"][::-1]},
        EVENT | {"quantityList": [{"quantity": 2.0, "epcClass": "https://id.gs1.org/01/09521001123457"}]},
        EVENT
        | {"eventID": "urn:uuid:6f64c6a5-37b0-5c2e-abd1-cfc7554d1f39", "recordTime": "2026-03-03T14:00:00Z"},
        EVENT | {"errorDeclaration": {"declarationTime": "2026-03-03T14:00:00Z", "reason": "did_not_occur"}},
        EVENT | {"bizTransactionList": []},
    ],
)
def test_equivalent_notations_of_an_event_have_the_same_hash(other: dict[str, Any]) -> None:
    assert hash_of(other) == hash_of(EVENT)


@pytest.mark.parametrize(
    "other",
    [
        EVENT | {"epcList": PACKS[:2]},
        EVENT | {"eventTime": "2026-03-02T14:00:00.001Z"},
        EVENT | {"eventTimeZoneOffset": "+01:00"},
        EVENT | {"disposition": "returned"},
        EVENT | {"example:lorry": "red"},
    ],
)
def test_a_different_event_has_a_different_hash(other: dict[str, Any]) -> None:
    assert hash_of(other) != hash_of(EVENT)


def test_an_event_without_an_id_uses_its_hash_as_the_id() -> None:
    (found,) = read(document(event(epcList=PACKS)))
    assert found.id == found.hash
    assert found.hash.startswith("ni:///sha-256;")
    assert found.hash.endswith("?ver=CBV2.0")


def test_hashes_match_the_reference_implementations_values(test_data: Path) -> None:
    """Those that the standard's reference implementation gives."""
    folder = test_data / "supply"
    cases = [one for one in json.loads((folder / "cases.json").read_bytes())["cases"] if "event_hash" in one]
    assert len(cases) == 7
    for case in cases:
        found = read((folder / case["files"][0]).read_bytes())
        assert [one.hash for one in found] == [case["event_hash"]] * case["events"]
