"""Members that come twice in what people sign or rely on."""

from __future__ import annotations

import pytest

from consilium.client.linking.document import read_link
from consilium.client.operations.identity.attestation import draft_from_json
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger.errors import Refused


@pytest.mark.parametrize("raw", [b'{"a": 1, "a": 1}', b'[{"b": {"a": 1, "b": 2, "\\u0061": 3}}]'])
def test_the_error_names_the_duplicate_key(raw: bytes) -> None:
    with pytest.raises(Refused, match="the paper has the duplicate key 'a'"):
        refuse_repeated(raw, "the paper")


@pytest.mark.parametrize("raw", [b"", b"{", b"\xff", b"[" * 100_000, b'{"a": {"a": [{"a": 1}]}}'])
def test_other_json_errors_are_left_to_the_callers_parser(raw: bytes) -> None:
    refuse_repeated(raw, "the paper")


@pytest.mark.parametrize("read", [draft_from_json, read_link])
def test_signed_documents_with_a_duplicate_key_are_rejected(read) -> None:
    with pytest.raises(Refused, match="duplicate key 'reason'"):
        read(b'{"format": "x", "reason": "a", "reason": "b"}')
