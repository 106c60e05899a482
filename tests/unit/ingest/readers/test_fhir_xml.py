"""FHIR as XML says the same as the JSON that is made of it; a small writer of the other direction is the judge."""

from __future__ import annotations

import base64
import json
from contextlib import suppress
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.formats.fhir.xml import NAMESPACE, xml_of
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.fhir_xml import FhirXml
from consilium.ingest.readers.reader import Resource
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.patients import generate_bundle


def read(raw: bytes) -> list[Resource]:
    (document,) = FhirXml().read(in_memory(raw))
    return [one for one in document.items if isinstance(one, Resource)]


def value_of(resource: Resource) -> Any:
    return json.loads(resource.raw, parse_float=Decimal)


@pytest.mark.parametrize("seed", range(4))
def test_an_xml_bundle_gives_the_same_resources_as_its_json_form(seed: int) -> None:
    bundle = json.loads(generate_bundle(seed, 40), parse_float=Decimal)
    raw = xml_of(bundle).encode()
    *made, original = read(raw)
    assert [value_of(one) for one in made] == [entry["resource"] for entry in bundle["entry"]]
    assert [one.full_url for one in made] == [entry["fullUrl"] for entry in bundle["entry"]]
    kept = value_of(original)
    assert base64.b64decode(kept["content"][0]["attachment"]["data"]) == raw
    assert kept["subject"]["reference"] == bundle["entry"][0]["fullUrl"]


def test_decimals_narrative_and_primitive_extensions_are_preserved() -> None:
    raw = f"""<?xml version="1.0" encoding="ISO-8859-1"?>
    <Observation xmlns="{NAMESPACE}"><!-- by hand -->
      <text><status value="generated"/><div xmlns="http://www.w3.org/1999/xhtml">caf\u00e9 <b>x &lt; 1</b></div></text>
      <status value="final"><extension url="urn:x"><valueString value="why"/></extension></status>
      <code><text value="a&#10;b"/></code>
      <valueQuantity><value value="1.10"/></valueQuantity>
    </Observation>""".encode("latin-1")
    made = read(raw)[0]
    assert b'"value":1.10' in made.raw
    value = value_of(made)
    assert value["text"]["div"] == '<div xmlns="http://www.w3.org/1999/xhtml">caf\u00e9 <b>x &lt; 1</b></div>'
    assert value["_status"] == {"extension": [{"url": "urn:x", "valueString": "why"}]}
    assert value["code"] == {"text": "a\nb"}


BOMB = '<!DOCTYPE x [<!ENTITY a "aaaaaaaaaa"><!ENTITY b "&a;&a;&a;&a;&a;&a;&a;&a;">]>'
REACHING = '<!DOCTYPE x [<!ENTITY a SYSTEM "file:///etc/hostname">]>'


@pytest.mark.parametrize(
    ("text", "code", "words"),
    [
        (
            BOMB + f'<Patient xmlns="{NAMESPACE}"><id value="&b;"/></Patient>',
            "bundle.not_xml",
            "DOCTYPE",
        ),
        (
            REACHING + f'<Patient xmlns="{NAMESPACE}"><id value="&a;"/></Patient>',
            "bundle.not_xml",
            "DOCTYPE",
        ),
        (f'<Patient xmlns="{NAMESPACE}">\n<id value="1">', "bundle.not_xml", "line 2"),
        (f'<Patient xmlns="{NAMESPACE}"><x xmlns="urn:x"/></Patient>', "bundle.not_xml", "line 1"),
        (f'<Patient xmlns="{NAMESPACE}">' + "<contact>" * 200, "bundle.too_deep", "levels"),
    ],
)
def test_unsafe_or_non_fhir_xml_is_rejected(text: str, code: str, words: str) -> None:
    with pytest.raises(Refused) as refused:
        read(text.encode())
    assert refused.value.code == code
    assert words in refused.value.detail


SMALL = xml_of(json.loads(generate_bundle(1, 5))).encode()


@given(st.data())
def test_damaged_documents_are_refused_or_read(data: st.DataObject) -> None:
    raw = bytearray(SMALL)
    for _ in range(data.draw(st.integers(1, 4))):
        raw[data.draw(st.integers(0, len(raw) - 1))] = data.draw(st.sampled_from(b'<>&"=/ a\xff\0'))
    with suppress(Refused):
        assert read(bytes(raw))
