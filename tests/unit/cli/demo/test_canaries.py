"""The search for canaries finds every form that it claims to find."""

from __future__ import annotations

import base64
import hashlib
import json
import os
from pathlib import Path

import pytest

from consilium.cli.demo import canaries
from consilium.cli.demo.canaries import CANARY_PREFIX, CanaryMatch, find, needles_of, plant
from consilium.ingest.payloads import prepare
from consilium.ingest.validation.bundle import parse_bundle
from consilium.testkit.synthetic.patients import generate_bundle

NOISE = b"\x00\xffnoise"


def sightings(tmp_path: Path, content: bytes, texts: tuple[str, ...] = ()) -> list[CanaryMatch]:
    (tmp_path / "deep").mkdir(exist_ok=True)
    (tmp_path / "deep" / "file").write_bytes(content)
    return list(find([tmp_path], needles_of(texts)))


@pytest.mark.parametrize("length", range(4))
@pytest.mark.parametrize(
    "encode",
    [
        bytes,
        bytes.upper,
        lambda raw: raw.decode().encode("utf-16-le"),
        lambda raw: raw.decode().encode("utf-16-be"),
        lambda raw: raw.hex().encode(),
        lambda raw: raw.hex().upper().encode(),
        lambda raw: raw[::-1],
        base64.b64encode,
        base64.urlsafe_b64encode,
        lambda raw: base64.b64encode(raw).rstrip(b"="),
    ],
)
def test_a_canary_is_found_in_every_encoding_and_alignment(tmp_path: Path, encode, length: int) -> None:
    text = "é" * length + "x" * length + CANARY_PREFIX + "0123456789 and more"
    assert sightings(tmp_path, NOISE + encode(text.encode()) + NOISE)


@pytest.mark.parametrize("algorithm", canaries.DIGESTS)
def test_the_leak_search_finds_hashes_of_a_planted_field(tmp_path: Path, algorithm: str) -> None:
    texts = ("Ada " + CANARY_PREFIX + "1", "Bob " + CANARY_PREFIX + "2")
    digest = hashlib.new(algorithm, texts[1].encode()).digest()
    assert sightings(tmp_path, NOISE + digest, texts)
    assert sightings(tmp_path, NOISE + digest.hex().encode(), texts)


def test_a_canary_that_spans_two_chunks_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(canaries, "CHUNK_BYTES", 300)
    for before in range(290, 305):
        (found,) = sightings(tmp_path, os.urandom(1).replace(b"z", b"a") * before + CANARY_PREFIX.encode())
        assert found.offset == before


def test_random_bytes_contain_no_canary(tmp_path: Path) -> None:
    texts = plant(generate_bundle(1), "noise").texts
    assert sightings(tmp_path, os.urandom(1 << 20), texts) == []


def test_a_bundle_with_canaries_is_still_valid() -> None:
    planted = plant(generate_bundle(7), "ada")
    prepared = prepare(parse_bundle(planted.raw))
    assert len(prepared.payloads) == len(parse_bundle(generate_bundle(7)).entries)
    patient = json.loads(planted.raw)["entry"][0]["resource"]
    assert CANARY_PREFIX in patient["name"][0]["family"]
    assert CANARY_PREFIX in patient["identifier"][0]["value"]
    assert len(set(planted.texts)) == len(planted.texts) > 100
    assert set(planted.texts).isdisjoint(plant(generate_bundle(7), "bob").texts)


def test_words_in_returns_only_long_personal_names_addresses_and_identifiers() -> None:
    raw = json.dumps(
        {
            "name": [{"family": "Featherstonehaugh", "given": ["Jo"]}],
            "identifier": [{"value": "999-123-4567"}],
            "valueQuantity": {"value": 7, "unit": "milligrams"},
            "code": {"text": "a long note of somebody"},
            "address": [{"city": "Zürich-Oerlikon", "line": ["12 Long Street"]}],
        }
    ).encode()
    assert canaries.words_in(raw) == ["Featherstonehaugh", "999-123-4567", "12 Long Street"]
