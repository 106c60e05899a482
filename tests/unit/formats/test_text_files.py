"""JSON files are read in any encoding, and each key occurs once."""

import pytest

from consilium.formats import text_files
from consilium.ledger.errors import Refused


def test_read_json_decodes_text_and_rejects_invalid_json_and_duplicate_keys():
    assert text_files.read_json('{"a": "Größe"}'.encode("cp1252"), "it") == {"a": "Größe"}
    for wrong in (b"{", b"[" * 100_000, rb'"\ud800"'):
        with pytest.raises(ValueError, match="invalid JSON"):
            text_files.read_json(wrong, "it")
    with pytest.raises(Refused, match="duplicate key"):
        text_files.read_json(b'{"a": 1, "a": 2}', "it")
