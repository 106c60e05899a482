"""Detect plaintext leaks by planting canary words in input documents and searching the nodes' files for them.

`plant` adds a unique word to each free-text field of a FHIR document: names, addresses, identifiers and notes.
`find` searches files for the words in UTF-8, UTF-16, base64 at every alignment, hexadecimal and reversed, and for
common digests of the whole field. It cannot see into compressed or encrypted data. The stores are not compressed,
and a test plants each form to check that it is detected.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from consilium.runtime.files import is_file

CANARY_PREFIX: Final = "zqkanari"
"""The prefix of every canary, so that one search finds them all. It occurs in no language and not in FHIR."""
NAMES: Final = frozenset({"family", "given", "prefix", "suffix", "name", "line", "city", "district"})
NOTE_FIELDS: Final = frozenset({"text", "display", "title", "description", "comment", "valueString"})
IDENTIFYING_ELEMENTS: Final = frozenset({"identifier", "telecom"})
"""Elements whose `value` is a person's identifier or contact address."""
DIGESTS: Final = ("sha256", "sha1", "md5", "blake2b")
DIGESTED_FIELDS_MAX: Final = 64
"""The number of fields whose digests are searched for. The first fields are the patient's."""
WORD_CHARS_MIN: Final = 8
"""The shortest word that is searched for. An encoding of a shorter word could occur in ciphertext by chance."""
OVERLAP_BYTES: Final = 256
CHUNK_BYTES: Final = 32 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class CanaryDocument:
    """A document with canaries, and the text of each field that contains one."""

    raw: bytes
    texts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CanaryMatch:
    """A match: the file, the offset and the encoding in which a word was found."""

    file: Path
    offset: int
    form: str


def plant(raw: bytes, label: str) -> CanaryDocument:
    """Add a unique marker word (a canary) to each free-text field of a FHIR document, so that leaks can be found.

    `label` makes the words differ from those of other documents.
    """
    texts: list[str] = []

    def add_canary(text: str) -> str:
        suffix = hashlib.sha256(f"{label}/{len(texts)}".encode()).hexdigest()[:10]
        texts.append(f"{text} {CANARY_PREFIX}{suffix}")
        return texts[-1]

    def walk(value: Any, key: str, parent_key: str) -> Any:
        if isinstance(value, dict):
            return {name: walk(child, name, key) for name, child in value.items()}
        if isinstance(value, list):
            return [walk(child, key, parent_key) for child in value]
        if isinstance(value, str) and (
            key in NAMES | NOTE_FIELDS or (key == "value" and parent_key in IDENTIFYING_ELEMENTS)
        ):
            return add_canary(value)
        return value

    marked_document = walk(json.loads(raw), "", "")
    return CanaryDocument(json.dumps(marked_document, ensure_ascii=False, indent=1).encode(), tuple(texts))


def words_in(raw: bytes) -> list[str]:
    """Return the personal names, addresses and identifiers in a JSON document that are long enough to be distinctive.

    URLs are excluded because they identify institutions.
    """
    words: dict[str, None] = {}

    def is_distinctive(value: Any) -> bool:
        if not isinstance(value, str) or len(value) < WORD_CHARS_MIN or not value.isascii():
            return False
        return not value.startswith(("http://", "https://"))

    def walk(value: Any, key: str, parent_key: str) -> None:
        if isinstance(value, dict):
            for name, child in value.items():
                walk(child, name, key)
        elif isinstance(value, list):
            for child in value:
                walk(child, key, parent_key)
        elif is_distinctive(value) and (
            key in NAMES or (key == "value" and parent_key in IDENTIFYING_ELEMENTS)
        ):
            words[value] = None

    walk(json.loads(raw), "", "")
    return list(words)


def forms_of(word: str) -> dict[str, bytes]:
    """Return each encoding in which a word could leak, keyed by the encoding's name."""
    utf8 = word.encode()
    forms = {
        "utf-8": utf8,
        "upper case": word.upper().encode(),
        "utf-16-le": word.encode("utf-16-le"),
        "utf-16-be": word.encode("utf-16-be"),
        "hex": utf8.hex().encode(),
        "HEX": utf8.hex().upper().encode(),
        "reversed": utf8[::-1],
    }
    for shift in range(3):
        # The first and last base64 groups depend on the neighbouring bytes, so omit them.
        base64_text = base64.b64encode(bytes(shift) + utf8)
        stable_part = base64_text[-(-shift * 4 // 3) : len(base64_text) - 4]
        forms[f"base64 at {shift}"] = stable_part
        forms[f"base64url at {shift}"] = stable_part.translate(bytes.maketrans(b"+/", b"-_"))
    return forms


def needles_of(texts: Iterable[str], words: Iterable[str] = (CANARY_PREFIX,)) -> dict[str, bytes]:
    """Return the named byte patterns to search for: all encodings of the words, and digests of the texts."""
    needles = {f"{word} as {name}": form for word in words for name, form in forms_of(word).items()}
    for number, text in enumerate(texts):
        if number >= DIGESTED_FIELDS_MAX:
            break
        for algorithm in DIGESTS:
            digest = hashlib.new(algorithm, text.encode()).digest()
            needles[f"{algorithm} of field {number}"] = digest
            needles[f"{algorithm} of field {number}, hex"] = digest.hex().encode()
    return needles


def find(folders: Iterable[Path], needles: Mapping[str, bytes]) -> Iterator[CanaryMatch]:
    """Yield the first occurrence of each pattern in each file below the folders."""
    for path in files_below(folders):
        matched_forms: set[str] = set()
        for offset, chunk in _chunks(path):
            for form, needle in needles.items():
                position = -1 if form in matched_forms else chunk.find(needle)
                if position >= 0:
                    matched_forms.add(form)
                    yield CanaryMatch(path, offset + position, form)


def files_below(folders: Iterable[Path]) -> list[Path]:
    """Return every regular file below the folders, sorted."""
    return sorted(path for folder in folders for path in folder.rglob("*") if is_file(path))


def _chunks(path: Path) -> Iterator[tuple[int, bytes]]:
    """Yield a file in overlapping chunks with their offsets. Yields nothing if a running node has deleted the file."""
    offset, overlap = 0, b""
    try:
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                yield offset - len(overlap), overlap + chunk
                offset += len(chunk)
                overlap = (overlap + chunk)[-OVERLAP_BYTES:]
    except FileNotFoundError:
        return
