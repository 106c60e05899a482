"""Consents as they are saved: what says the same is read, what may limit a rule is never guessed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from consilium.gateway.protocols.consent.intake import original_payload, read_original
from consilium.ingest.consent.fhir_import import ConsentRefused
from consilium.ingest.consent.normalisation import consent_from_json
from tests.unit.gateway.protocols.consent.fhir_import_fixtures import coding, consent, recipient
from tests.unit.gateway.protocols.consent.ihe_pcf import KNOWN, NOW_MS

ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_consent_parses_identically_in_every_encoding(encoding: str) -> None:
    made = {
        **consent(),
        "id": "c1",
        "language": "de",
        "text": {"status": "generated", "div": "<div>Käthe</div>"},
    }
    del made["text"]
    raw = json.dumps(made, ensure_ascii=False, indent=2).encode(encoding)
    assert read_original(raw, KNOWN, NOW_MS) == read_original(json.dumps(made).encode(), KNOWN, NOW_MS)
    payload = original_payload(raw)
    assert (payload.raw, payload.header.resource_id) == (raw, "c1")


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_the_examples_parse_identically_in_every_encoding(test_data: Path, encoding: str) -> None:
    raw = (test_data / "consent-ihe-pcf" / "Consent-ex-consent-basic-treat.json").read_bytes()
    again = raw.decode().replace("\n", "\r\n").encode(encoding)
    assert read_original(again, KNOWN, NOW_MS) == read_original(raw, KNOWN, NOW_MS)


@pytest.mark.parametrize(
    ("before", "after", "told"),
    [
        ('"type": "permit"', '"type": "deny", "type": "permit"', "duplicate key 'type'"),
        ('"status": "active"', '"status": "inactive", "status": "active"', "duplicate key 'status'"),
        ('"provision": {', '"provision": {"type": "deny"}, "provision": {', "duplicate key 'provision'"),
        ('"code": "TREAT"', '"code": "HRESCH", "c\\u006fde": "TREAT"', "duplicate key 'code'"),
    ],
)
def test_duplicate_json_keys_are_rejected(before: str, after: str, told: str) -> None:
    text = json.dumps(consent())
    assert before in text
    with pytest.raises(ConsentRefused, match=told):
        read_original(text.replace(before, after, 1).encode(), KNOWN, NOW_MS)


def test_codes_in_the_wrong_case_are_accepted_with_a_note() -> None:
    made = consent(actor=[recipient("Practitioner/ex-practitioner")])
    plain = read_original(json.dumps(made).encode(), KNOWN, NOW_MS)
    text = json.dumps(made)
    for code in ("active", "permit", "TREAT", "IRCP", "patient-privacy"):
        text = text.replace(f'"{code}"', f'"{code.swapcase()}"')
    text = text.replace(
        "http://terminology.hl7.org/CodeSystem/v3-ActReason",
        "https://Terminology.HL7.org/CodeSystem/v3-ActReason/",
    )
    draft = read_original(text.encode(), KNOWN, NOW_MS)
    assert (draft.provisions, draft.conditions) == (plain.provisions, plain.conditions)
    assert len(draft.notes) == 5
    assert any("'treat' was read as TREAT" in note for note in draft.notes)


def test_a_harmless_empty_element_is_dropped_with_a_note() -> None:
    made = {
        **consent(provision=[], extension=None),
        "text": None,
        "identifier": [{}],
        "performer": [],
        "language": " ",
    }
    draft = read_original(json.dumps(made).encode(), KNOWN, NOW_MS)
    assert draft.provisions == read_original(json.dumps(consent()).encode(), KNOWN, NOW_MS).provisions
    assert {note.partition(" ")[0] for note in draft.notes} >= {
        "Consent.performer",
        "Consent.provision.provision",
    }
    made = consent(purpose=[])
    draft = read_original(json.dumps(made).encode(), KNOWN, NOW_MS)
    assert draft.provisions[0].purposes == ["TREAT"]


LIMITS = ("actor", "class", "code", "data", "dataPeriod", "period", "securityLabel", "type", "action")


@given(
    st.sampled_from(LIMITS),
    st.sampled_from([None, "", " ", [], {}, [{}], [None], {"x": None}]),
    st.booleans(),
)
def test_an_empty_element_that_could_restrict_a_rule_is_rejected(
    name: str, empty: object, is_below: bool
) -> None:
    made = consent(provision=[{"type": "permit", name: empty}]) if is_below else consent(**{name: empty})
    with pytest.raises(ConsentRefused) as refused:
        read_original(json.dumps(made).encode(), KNOWN, NOW_MS)
    assert name in refused.value.path


@given(
    st.binary(max_size=200) | st.text(max_size=60).map(lambda text: json.dumps({"provision": text}).encode())
)
def test_arbitrary_bytes_raise_consent_refused(raw: bytes) -> None:
    with pytest.raises(ConsentRefused):
        read_original(raw, KNOWN, NOW_MS)


def test_json_that_is_not_an_object_is_rejected() -> None:
    for raw in (b"[]", b"1", b"", b"[" * 100_000, json.dumps(coding("a", "b")).encode()):
        with pytest.raises(ConsentRefused):
            read_original(raw, KNOWN, NOW_MS)
    assert consent_from_json(b'{"resourceType": "Consent"}') == {"resourceType": "Consent"}


def test_an_unknown_meta_element_is_accepted_with_a_note() -> None:
    made = {**consent(), "meta": {"versionId": "1", "source_system": "x"}}
    (note,) = read_original(json.dumps(made).encode(), KNOWN, NOW_MS).notes
    assert "source_system" in note
