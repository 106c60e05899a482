"""Files that people edit: every encoding that editors save, and the line of what is wrong."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
from hypothesis import given, strategies as st

from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import json_fault, read_toml
from consilium.runtime.encodings import as_utf8
from consilium.runtime.files import read_secret

TEXT = '[node]\nname = "Universitätsklinik"\n'
SAVED = {
    "UTF-8": TEXT.encode(),
    "UTF-8 with a mark, as Notepad saves it": TEXT.encode("utf-8-sig"),
    "UTF-16, as PowerShell writes it": TEXT.encode("utf-16"),
    "UTF-16, big first": b"\xfe\xff" + TEXT.encode("utf-16-be"),
    "UTF-16 without a mark": TEXT.encode("utf-16-le"),
    "UTF-32": TEXT.encode("utf-32"),
    "lines as Windows ends them": TEXT.replace("\n", "\r\n").encode("utf-8-sig"),
}


@pytest.mark.parametrize("raw", SAVED.values(), ids=SAVED)
def test_a_toml_file_parses_the_same_in_every_supported_encoding(tmp_path: Path, raw: bytes) -> None:
    path = tmp_path / "consilium.toml"
    path.write_bytes(raw)
    file = read_toml(path, 1_000)
    assert file.document == {"node": {"name": "Universitätsklinik"}}
    assert file.place("node.name") == f"{path}: line 2"


@given(st.text(min_size=2))
def test_text_in_any_unicode_encoding_is_converted_to_utf8_unchanged(text: str) -> None:
    if "\0" not in text and not text.startswith("\ufeff"):
        for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-32"):
            assert as_utf8(text.encode(encoding)).decode() == text


@given(st.binary())
def test_converting_arbitrary_bytes_to_utf8_does_not_raise(raw: bytes) -> None:
    as_utf8(raw)


def test_a_legacy_encoding_is_reported_with_its_line_number(tmp_path: Path) -> None:
    path = tmp_path / "consilium.toml"
    path.write_bytes(TEXT.encode("cp1252"))
    with pytest.raises(Refused, match=r"line 2: the byte at offset 24 is not UTF-8\. Save the file as UTF-8"):
        read_toml(path, 1_000)


def test_a_toml_key_is_located_by_its_line_number(tmp_path: Path) -> None:
    path = tmp_path / "x.toml"
    path.write_text('a = 1\n[b]\na = 2\n"c" = 3\n[[d.e]]\na = 1\n[[d.e]]\nb = 2\n# a = 5\n')
    file = read_toml(path, 1_000)
    lines = {
        key: file.place(key).rpartition(" ")[2]
        for key in ("a", "b.a", "b.c", "b.missing", "d.e[0].a", "d.e[1].b")
    }
    assert lines == {"a": "1", "b.a": "3", "b.c": "4", "b.missing": "2", "d.e[0].a": "6", "d.e[1].b": "8"}
    assert file.place("nowhere") == str(path)


def test_comments_change_neither_strings_nor_the_lines_of_errors(tmp_path: Path) -> None:
    path = tmp_path / "x.toml"
    path.write_text('# A comment\ntext = """\n# Not a comment\n"""\n')
    assert read_toml(path, 1_000).document == {"text": "# Not a comment\n"}
    for third_line in ("a = ", "# \x07"):
        path.write_text(f"# A comment\n#\n{third_line}\n")
        with pytest.raises(Refused, match="at line 3"):
            read_toml(path, 1_000)


def test_a_passphrase_file_saved_by_notepad_gives_the_same_passphrase(tmp_path: Path) -> None:
    path = tmp_path / "passphrase"
    for encoding in ("utf-8-sig", "utf-16"):
        path.write_bytes("a sentence of several words\r\n".encode(encoding))
        path.chmod(0o600)
        assert read_secret(path) == "a sentence of several words"


def test_a_json_error_names_its_line_and_field() -> None:
    class Card(msgspec.Struct):
        name: str

    for raw, told in (
        (b'{\n  "name": 1\n}', "line 2: name: Expected `str`, got `int`"),
        (b'{\n  "name" 1\n}', "line 2: "),
    ):
        with pytest.raises(msgspec.DecodeError) as caught:
            msgspec.json.decode(raw, type=Card)
        assert json_fault(raw, caught.value).startswith(told)
