"""Two readers of the same bytes: the program's own types, and `msgpack` with a table of names."""

from __future__ import annotations

import ast
import json
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
import pytest

from consilium.appkit import plugins
from consilium.cli.inspect import decoder
from consilium.cli.inspect.decoder import ShapeMismatch
from consilium.cli.inspect.shape_builder import ShapeBuilder
from consilium.cli.inspect.shapes import shapes
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from scripts.tooling.docs import formats
from tests.support.tables import for_each

PROJECT = Path(__file__).resolve().parents[4]
APPLICATIONS_GOLDEN = list(PROJECT.glob("src/consilium/applications/*/tests/golden/*.json"))
GOLDEN = sorted([*PROJECT.glob("tests/golden/**/*.json"), *APPLICATIONS_GOLDEN])
BYTES_MAX = 64 * 1024 * 1024


@cache
def product_types() -> dict[str, type[msgspec.Struct]]:
    found = ShapeBuilder()
    formats.page(found)
    return found.kinds


def recorded(value: Any) -> Iterator[bytes]:
    """All bytes of a golden file that may be MessagePack."""
    if isinstance(value, dict):
        for one in value.values():
            yield from recorded(one)
    elif isinstance(value, list):
        for one in value:
            yield from recorded(one)
    elif isinstance(value, str) and len(value) > 1 and value[0] in "9d" and len(value) % 2 == 0:
        try:
            yield bytes.fromhex(value)
        except ValueError:
            return


def by_the_product(kind: type[msgspec.Struct], raw: bytes) -> Any:
    try:
        return as_json(codec.decode(raw, kind, BYTES_MAX))
    except Refused:
        return None


def by_msgpack(name: str, value: Any) -> Any:
    try:
        return without_dates(decoder.decode_fields(name, value))
    except ShapeMismatch:
        return None


def as_json(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        fields = {name: as_json(getattr(value, name)) for name in value.__struct_fields__}
        tag = value.__struct_config__.tag
        return fields if tag is None else {"is": type(value).__name__, **fields}
    if isinstance(value, bytes):
        return decoder.format_bytes(value)
    return [as_json(one) for one in value] if isinstance(value, list | tuple) else value


def without_dates(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: without_dates(one) for name, one in value.items() if not name.endswith("_utc")}
    return [without_dates(one) for one in value] if isinstance(value, list) else value


def test_the_golden_files_of_the_applications_are_found() -> None:
    assert "accounts.bind" in {path.stem for path in APPLICATIONS_GOLDEN}


def test_the_shape_table_matches_the_fields_of_the_wire_types() -> None:
    assert product_types().keys() == shapes().types.keys()
    for name, kind in product_types().items():
        assert [*shapes().types[name]] == [*kind.__struct_fields__], name
        assert shapes().tags.get(name) == kind.__struct_config__.tag


@cache
def check_readers_agree(raw: bytes) -> None:
    """Check some bytes only once, although many golden files repeat them."""
    try:
        value = decoder.unpack(raw)
    except ShapeMismatch:
        value = None
    if value is None or not decoder.is_canonical(raw):
        assert not any(by_the_product(kind, raw) for kind in product_types().values())
        return
    for name, kind in product_types().items():
        assert by_msgpack(name, value) == by_the_product(kind, raw), name


@pytest.mark.extended
@pytest.mark.integration
@for_each("path", GOLDEN, ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_the_inspect_decoder_agrees_with_the_product_codec(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Over all recorded bytes, held against every type: either both refuse them, or both read the same values."""
    for name in ("EMBEDDED_TYPES", "DEPENDENT_DECODERS", "SECRET_FIELDS", "IDENTIFIERS"):  # tested separately
        monkeypatch.setattr(decoder, name, {})
    for raw in {*recorded(json.loads(path.read_bytes()))}:
        check_readers_agree(raw)


@for_each(
    "path", [one for one in GOLDEN if "." in one.stem], ids=lambda path: f"{path.parent.name}/{path.stem}"
)
def test_embedded_operation_bodies_and_state_values_are_decoded(path: Path) -> None:
    registry = plugins.registry()
    for case in json.loads(path.read_bytes()):
        body = bytes.fromhex(case["body"])
        kind = registry.operations[case["operation"]].body
        operation = without_dates(decoder.decode_fields("Operation", (case["operation"], body)))
        decoded = by_the_product(kind, body)
        assert operation["body"] == (decoder.format_bytes(body) if decoded is None else decoded)
        for key, raw in {**case["pre"], **case.get("post", {})}.items():
            slot = registry.slot_of(bytes.fromhex(key))
            if slot is not None and raw is not None:
                value = decoder.state_value(bytes.fromhex(key), bytes.fromhex(raw))
                assert without_dates(value) == as_json(slot.decode(bytes.fromhex(raw)))


@pytest.mark.parametrize("module", ["decoder", "files", "shapes", "identifiers", "documents"])
def test_the_inspect_decoder_does_not_import_the_product_codec(module: str) -> None:
    tree = ast.parse((PROJECT / "src" / "consilium" / "cli" / "inspect" / f"{module}.py").read_bytes())
    imported = {one.module or "" for one in ast.walk(tree) if isinstance(one, ast.ImportFrom)}
    imported |= {name.name for one in ast.walk(tree) if isinstance(one, ast.Import) for name in one.names}
    known = {"consilium.ledger.errors", "consilium.runtime.encodings"}
    if module == "shapes":  # It derives the field names of plugins from their types, and decodes nothing.
        known |= {"consilium.appkit", "consilium.cli.inspect.shape_builder"}
    assert {one for one in imported if one.startswith(("consilium", "msgspec"))} <= known | {
        "consilium.cli.inspect",
        "consilium.cli.inspect.documents",
        "consilium.cli.inspect.identifiers",
        "consilium.cli.inspect.decoder",
        "consilium.cli.inspect.shapes",
    }


@pytest.mark.parametrize(
    ("name", "called"),
    [("Transaction", "id"), ("Batch", "digest"), ("Header", "hash"), ("Genesis", "chain_id")],
)
def test_computed_ids_match_the_golden_files(name: str, called: str) -> None:
    cases = [
        one
        for one in json.loads((PROJECT / f"tests/golden/ledger/{name}.json").read_bytes())
        if called in one
    ]
    assert cases
    for case in cases:
        assert decoder.decode_as(name, bytes.fromhex(case["raw"]))[called] == case[called]


def test_a_secret_share_is_not_shown() -> None:
    assert decoder.decode_fields("Share", (1, bytes(32))) == {"index": 1, "scalar": "a secret, not shown"}


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"\x91",
        b"\x90\x90",
        b"\xdd\xff\xff\xff\xff",
        b"\x91" * 2_000 + b"\xc0",
        b"\xdd\x00\x01\x86\x9f" * 500,
        b"\xa1\xff",
        b"\xc1",
        b"\x81\x81\x01\x01\x01",
    ],
    ids=lambda raw: raw[:8].hex() or "nothing",
)
def test_incomplete_or_oversized_messagepack_is_rejected(raw: bytes) -> None:
    with pytest.raises(ShapeMismatch):
        decoder.unpack(raw)
