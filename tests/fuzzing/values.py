"""Generate values with Hypothesis, and damage valid requests with them.

No generated text contains `://`, so that no request can make a server connect to another host.
"""

from __future__ import annotations

import base64
import binascii
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final

from hypothesis import HealthCheck, Phase, given, seed, settings, strategies as st


class Raw(str):
    """JSON text that `encode` inserts unchanged, such as a number that Python cannot represent."""


def nested_extensions(depth: int) -> Raw:
    return Raw('[{"url":"urn:x","extension":' * depth + '[{"url":"urn:x","valueCode":"x"}]' + "}]" * depth)


INTEGERS: Final = (
    *(0, -1, 1, 2**15, 2**31 - 1, 2**31, -(2**31) - 1, 2**32, 2**53, 2**63 - 1, 2**63, -(2**63), 2**64 - 1),
    *(2**64, 10**30, 10**390, 253_402_300_799_999, 253_402_300_800_000, -62_135_596_800_001),
)
NUMBERS: Final = (
    *INTEGERS,
    *map(Raw, ("0.5", "-0.0", "1e308", "1e999", "-1e999", "1e-999", "1e999999999999999999999", "9" * 5_000)),
    *map(Raw, ("0e999999999", "1e9999999", "1e30", "NaN", "Infinity")),
)
DATES: Final = (
    *(
        "0000",
        "0001",
        "9999",
        "0001-01-01",
        "9999-12-31",
        "9999-12",
        "0000-00-00",
        "2023-02-29",
        "1969-12-31",
    ),
    *(
        "0001-01-01T00:00:00+14:00",
        "9999-12-31T23:59:59-14:00",
        "9999-12-31T23:59:60Z",
        "0001-01-01T00:00:00Z",
    ),
    *("9999-12-31T23:59:59.999999999Z", "0001-01-01T00:00", "9999-12-31T23:59", "2026-01-01T24:00:00Z"),
    *("2026-01-01T00:00:00+99:99", "00010101", "99991231235959-1400", "00010101000000+1400", "٢٠٢٦-٠١-٠١"),
)
TEXTS: Final = (
    *(
        "",
        " ",
        "\0",
        "a\0b",
        "\ud800",
        "\udcff",
        "\r\nX: y",
        "a\n",
        "\x1b",
        "\uffff",
        "é",
        "İß",
        "😀",
        "²",
        "٣",
    ),
    *(
        "%",
        "%00",
        "'",
        '"',
        "\\",
        "|",
        "||",
        ",",
        "$",
        "*",
        "/",
        "..",
        "#",
        "<",
        "{0}",
        "[",
        "//[",
        "a:b",
        "?a=b",
    ),
    *(
        "x" * 65,
        "x" * 300,
        "é" * 700,
        "0" * 31,
        "0" * 32,
        "f" * 32,
        "0" * 64,
        "0" * 32 + "\n",
        "g" * 32,
        "AAAA",
    ),
    *("Patient/", "Patient/x/_history/²", "urn:uuid:x", "true", "null", "nan", "inf", "sNaN", "1_0", "+1"),
)
STRUCTURES: Final = (
    *(
        None,
        True,
        [],
        {},
        [None],
        [[]],
        [{}],
        [1],
        ["x"],
        {"a": None},
        {"reference": 1},
        {"resourceType": []},
    ),
    *(Raw("[" * depth + "]" * depth) for depth in (50, 900, 5_000)),
    *(nested_extensions(depth) for depth in (25, 400)),
)
HEX: Final = re.compile(r"(?:[0-9a-f]{2})+")
_DATE: Final = re.compile(r"(?:ge|le|gt|lt)?[12][0-9]{3}(?:-[0-9]{2}|[01][0-9]{3})")
_RAW: Final = re.compile(r'"@raw([0-9]+)@"')

texts: Final = st.text(st.characters(exclude_characters=":"), max_size=20)
json_values: Final = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | texts | st.datetimes().map(str),
    lambda children: st.lists(children, max_size=3) | st.dictionaries(texts, children, max_size=3),
    max_leaves=4,
)


def examples(strategy: st.SearchStrategy, count: int, rng: Random) -> list[Any]:
    """Return up to `count` values. They depend only on `rng`, and not on the machine's speed or earlier runs."""
    values = []

    @seed(rng.getrandbits(64))
    @settings(
        max_examples=count,
        phases=[Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(strategy)
    def collect(value):
        values.append(value)

    collect()
    return values


def from_schema(schema: Mapping[str, Any], definitions: Mapping[str, Any]) -> st.SearchStrategy:
    """Return a strategy for a JSON Schema of the kind that msgspec writes."""
    if "$ref" in schema:
        return st.deferred(lambda: from_schema(definitions[schema["$ref"].rpartition("/")[2]], definitions))
    if "anyOf" in schema:
        return st.one_of([from_schema(option, definitions) for option in schema["anyOf"]])
    if "enum" in schema:
        return st.sampled_from(schema["enum"])
    match schema.get("type"):
        case "object" if "properties" in schema:
            members = {
                name: from_schema(member, definitions) for name, member in schema["properties"].items()
            }
            required = {name: members.pop(name) for name in schema.get("required", ())}
            return st.fixed_dictionaries(required, optional=members)
        case "array" if "prefixItems" in schema:
            return st.tuples(*(from_schema(item, definitions) for item in schema["prefixItems"])).map(list)
        case "array":
            size = schema.get("minItems", 0)
            return st.lists(
                from_schema(schema.get("items", {}), definitions), min_size=size, max_size=size + 2
            )
        case "integer":
            low, high = schema.get("minimum"), schema.get("maximum")
            return st.integers(low, high) | st.just(2**63 - 1 if high is None else high)
        case "string":
            return _strings(schema)
        case "boolean":
            return st.booleans()
        case "null":
            return st.none()
    return json_values


def _strings(schema: Mapping[str, Any]) -> st.SearchStrategy:
    size = schema.get("minLength", 0)
    if "pattern" in schema:
        alphabet = st.characters(codec="utf-8")
        return st.from_regex(schema["pattern"], alphabet=alphabet).map(lambda text: text.replace("://", ":"))
    if schema.get("contentEncoding") == "base64":
        content = st.binary(
            min_size=max(0, size * 3 // 4 - 2), max_size=min(schema.get("maxLength", 96), 96 + size)
        )
        return content.map(lambda raw: base64.b64encode(raw).decode())
    return st.text(st.characters(codec="utf-8", exclude_characters=":"), min_size=size, max_size=size + 20)


def encode(value: Any) -> bytes:
    """Encode a value as JSON, including what JSON forbids."""
    raw_texts: list[str] = []

    def marked(node: Any) -> Any:
        if isinstance(node, Raw):
            raw_texts.append(node)
            return f"@raw{len(raw_texts) - 1}@"
        if isinstance(node, dict):
            return {name: marked(child) for name, child in node.items()}
        return [marked(child) for child in node] if isinstance(node, list | tuple) else node

    text = json.dumps(marked(value), default=str)
    return _RAW.sub(lambda marker: raw_texts[int(marker[1])], text).encode()


def places(value: Any) -> Iterator[tuple[Any, Any]]:
    """Yield the container and the key of every value below `value`."""
    keys = value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    for key in keys:
        yield value, key
        yield from places(value[key])


def copied(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: copied(child) for name, child in value.items()}
    return [copied(child) for child in value] if isinstance(value, list | tuple) else value


class Mutator:
    """Replaces parts of requests with extreme values, and with values that Hypothesis has generated."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._generated = examples(json_values, 100, rng)

    def text(self, original: str = "") -> str:
        """Return a text to send instead of `original`, often of the same kind."""
        rng, chance = self._rng, self._rng.random()
        if chance < 0.7 and _DATE.match(original):
            return (original[:2] if original[0].isalpha() else "") + rng.choice(DATES)
        if chance < 0.7 and original.isdigit():
            return str(rng.choice(NUMBERS))
        if chance < 0.5 and len(original) > 40 and "://" not in original:
            with suppress(binascii.Error, ValueError):
                if HEX.fullmatch(original):
                    return self.content(bytes.fromhex(original)).hex()
                return base64.b64encode(self.content(base64.b64decode(original, validate=True))).decode()
        text = str(rng.choice(rng.choice((TEXTS, TEXTS, TEXTS, DATES, NUMBERS, self._generated))))
        return original + text if rng.random() < 0.2 and "://" not in original else text

    def value(self, original: Any = None) -> Any:
        """Return a JSON value to send instead of `original`, often of the same type."""
        rng = self._rng
        if rng.random() < 0.8:
            if isinstance(original, str):
                return self.text(original)
            if type(original) in (int, float):
                return rng.choice(NUMBERS)
        return copied(rng.choice(rng.choice((STRUCTURES, STRUCTURES, TEXTS, NUMBERS, self._generated))))

    def document(self, original: Any) -> Any:
        """Return a copy in which one or two values are replaced, removed, repeated or added."""
        rng, root = self._rng, [copied(original)]
        for _ in range(rng.choice((1, 1, 1, 2))):
            container, key = rng.choice(self._favoured(list(places(root))))
            chance = rng.random()
            if chance < 0.12 and container is not root:
                del container[key]
            elif chance < 0.17 and isinstance(container[key], list):
                container[key] = container[key] * 2
            elif chance < 0.22 and isinstance(container[key], dict):
                container[key][rng.choice(("extension", "contained", "meta", self.text()))] = self.value()
            else:
                container[key] = self.value(container[key])
        return root[0]

    def content(self, original: bytes) -> bytes:
        """Return bytes in which a field of a delimited text, or any short range, is replaced."""
        rng = self._rng
        fields = list(re.finditer(rb'[^|^~*&<>="\s]+', original))
        if fields and original.isascii() and rng.random() < 0.9:
            field = rng.choice(fields)
            text = self.text(field[0].decode()).encode("utf-8", "surrogatepass")
            return original[: field.start()] + text + original[field.end() :]
        start = rng.randint(0, len(original))
        insertion = rng.choice(
            (b"", b"\0", b"\xff", b"\xcf" + b"\xff" * 8, b"\x91" * 2_000, rng.randbytes(1))
        )
        return original[:start] + insertion + original[start + rng.choice((0, 1, 1, 9, len(original))) :]

    def _favoured(self, candidates: Sequence[tuple[Any, Any]]) -> Sequence[tuple[Any, Any]]:
        """Sometimes keep only the numbers and dates, which are few but cause most errors."""
        quantities = [
            (container, key)
            for container, key in candidates
            if type(value := container[key]) in (int, float)
            or (isinstance(value, str) and _DATE.match(value))
        ]
        return quantities if quantities and self._rng.random() < 0.35 else candidates
