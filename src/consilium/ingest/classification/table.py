"""The classification table, which maps codes and labels to sensitivity categories.

`classification_table.json` defines labels, links and document types, and `classification_codes.json` lists clinical
codes. Systems and codes are compared in normalised form (`code_systems`). An institution's extension has the same
format and can add codes, labels, links and document types reviewed as not sensitive. It cannot remove entries, so
no institution is less strict than the network.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cache, lru_cache
from importlib.resources import files
from typing import Annotated, Any, Final, get_args, get_origin, get_type_hints

import msgspec

from consilium.contracts.kernel.classes import NAMES
from consilium.formats.fhir.code_systems import (
    ICD_10,
    KNOWN,
    STRUCTURED,
    plain_code,
    plain_codes,
    plain_system,
)
from consilium.ledger.errors import Refused

TABLE_VERSION: Final = 1
TABLE_BYTES_MAX: Final = 4 * 1024 * 1024

_DOCUMENTS: Final = ("classification_table.json", "classification_codes.json")
_REMEMBERED_CODES: Final = 65_536
_RANGE: Final = re.compile(r"(?P<same>.*?)(?P<first>\d+)-(?P=same)(?P<last>\d+)(?P<rest>\?.*)?")
_AS_ICD_10: Final = re.compile(r"[A-Z]\d\d\.(?!0\d)[0-9A-Z]{1,4}")
"""Matches ICD-10 codes such as `F32.1` and `F10.20`, but not Dutch ICPC subcodes such as `P76.01`."""

CODE_OF: Final[Mapping[str, int]] = {name: code for code, name in NAMES.items()}

Codes = dict[str, dict[str, list[str]]]
"""Codes by code system and category name."""


class Minor(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The half-open age range, in whole years, in which these categories are also confidential to the adolescent."""

    from_years: Annotated[int, msgspec.Meta(ge=0, le=150)]
    until_years: Annotated[int, msgspec.Meta(ge=0, le=150)]
    classes: list[str]


class TableFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The schema of a table file. `docs/concepts/classification.md` describes its keys."""

    version: int
    confidentiality_system: str = ""
    sensitivity_system: str = ""
    indifferent_systems: list[str] = []
    parents: dict[str, str] = {}
    whole_class: list[str] = []
    sensitivities: dict[str, list[str]] = {}
    codes: Codes = {}
    code_prefixes: Codes = {}
    links: list[str] = []
    visit_links: list[str] = []
    visit_followers: list[str] = []
    no_links_to: list[str] = []
    administrative: list[str] = []
    free_text: list[str] = []
    structured_by: dict[str, list[str]] = {}
    cleared_documents: dict[str, list[str]] = {}
    minor: Minor | None = None


class Table:
    """The merged classification table, indexed for lookup. Categories are numeric codes here, not names."""

    def __init__(self, *parts: TableFile) -> None:
        """Merge the network's table and extensions. Raises Refused `classification.bad_table`."""
        self.confidentiality_system = parts[0].confidentiality_system
        self.sensitivity_system = parts[0].sensitivity_system
        self.minor = parts[0].minor
        self.indifferent: frozenset[str] = frozenset(
            one for part in parts for one in part.indifferent_systems
        )
        self.links = frozenset(one for part in parts for one in part.links)
        self.visit_links = frozenset(one for part in parts for one in part.visit_links)
        """Elements that reference a resource's visit. They pass a category only to `visit_followers`."""
        self.visit_followers = frozenset(one for part in parts for one in part.visit_followers)
        self.no_links_to = frozenset(one for part in parts for one in part.no_links_to)
        self.administrative = frozenset(one for part in parts for one in part.administrative)
        self.free_text = frozenset(one for part in parts for one in part.free_text)
        self.whole_class = frozenset(one for part in parts for one in part.whole_class)
        """Labels that cover their categories completely, so that consent to the label is consent to those
        compartments.
        """
        self.structured_by: dict[str, list[str]] = {}
        self._parents: dict[str, str] = {}
        self._sensitivities: dict[str, frozenset[int]] = {}
        self._codes: dict[tuple[str, str], frozenset[int]] = {}
        self._beginnings: dict[str, dict[int, list[str]]] = {}
        self._cleared: set[tuple[str, str]] = set()
        for part in parts:
            self._add(part)
        self._prefixes = {
            system: [(code, re.compile("|".join(patterns))) for code, patterns in by_class.items()]
            for system, by_class in self._beginnings.items()
        }
        self._listed = {*self._prefixes, *(named for named, _ in (*self._codes, *self._cleared))}
        self.classes_of_code = lru_cache(_REMEMBERED_CODES)(self._classes_of_code)
        """Returns the categories of a system and code, or an empty set if the code is not listed."""

    def label_of(self, class_: int) -> str | None:
        """Return a sensitivity label that means exactly this category, or None for the general category."""
        own = frozenset((class_,))
        return next((one for one, classes in sorted(self._sensitivities.items()) if classes == own), None)

    def classes_of_label(self, label: str) -> frozenset[int]:
        """Return the categories of a label or of its nearest listed ancestor, or an empty set if it is unknown."""
        current: str | None = label
        for _ in range(len(self._parents) + 1):
            if current is None:
                break
            if current in self._sensitivities:
                return self._sensitivities[current]
            current = self._parents.get(current)
        return frozenset()

    def _classes_of_code(self, system: str, code: str) -> frozenset[int]:
        named = plain_system(system)
        classes: frozenset[int] = frozenset()
        for plain in plain_codes(named, code):
            classes |= self._codes.get((named, plain), frozenset())
            bare = plain.replace(".", "")
            classes |= {class_ for class_, begins in self._prefixes.get(named, ()) if begins.match(bare)}
        return classes

    def classes_of_diagnosis(self, system: str, code: str) -> frozenset[int]:
        """Return the categories of a diagnosis code.

        In an unknown system, a code shaped like ICD-10 is read as ICD-10.
        """
        classes = self.classes_of_code(system, code)
        if classes or self.lists(system) or plain_system(system) in KNOWN or not _AS_ICD_10.fullmatch(code):
            return classes
        return self.classes_of_code(ICD_10, code)

    def has_sensitive_codes_under(self, system: str, code: str) -> bool:
        """Return whether a code, or in a hierarchical system one of its descendants, has a category."""
        named = plain_system(system)
        if self.classes_of_code(system, code):
            return True
        if named not in STRUCTURED:
            return False
        plain = plain_code(named, code)
        patterns = (one for listed in self._beginnings.get(named, {}).values() for one in listed)
        return any(
            all(wanted in (".", letter) for wanted, letter in zip(pattern, plain, strict=False))
            for pattern in patterns
        ) or any(of == named and listed.startswith(plain) for of, listed in self._codes)

    def lists(self, system: str) -> bool:
        """Return whether the table lists any code of this system, which shows that the system was reviewed."""
        named = plain_system(system)
        return named in self._listed

    def is_cleared(self, system: str, code: str) -> bool:
        """Return whether this document type was reviewed and is not treated as sensitive merely for being free text."""
        named = plain_system(system)
        return (named, plain_code(named, code)) in self._cleared

    def _add(self, part: TableFile) -> None:
        if part.version != TABLE_VERSION:
            raise Refused("classification.bad_table", f"version {part.version}, not {TABLE_VERSION}")
        self._parents = {**part.parents, **self._parents}
        for label, names in part.sensitivities.items():
            self._sensitivities[label] = self._sensitivities.get(label, frozenset()) | _codes(
                f"sensitivities > {label}", names
            )
        for system, by_class in part.codes.items():
            named = plain_system(system)
            for name, codes in by_class.items():
                classes = _codes(f"codes > {system}", [name])
                for code in codes:
                    key = (named, plain_code(named, code))
                    self._codes[key] = self._codes.get(key, frozenset()) | classes
        for system, by_class in part.code_prefixes.items():
            named = plain_system(system)
            for name, beginnings in by_class.items():
                (class_,) = _codes(f"code_prefixes > {system}", [name])
                patterns = self._beginnings.setdefault(named, {}).setdefault(class_, [])
                patterns += [one for beginning in beginnings for one in _patterns(named, beginning)]
        for kind, elements in part.structured_by.items():
            self.structured_by.setdefault(kind, []).extend(elements)
        for system, cleared in part.cleared_documents.items():
            named = plain_system(system)
            self._cleared |= {(named, plain_code(named, code)) for code in cleared}


def _patterns(system: str, beginning: str) -> list[str]:
    """Expand a prefix entry to regular expressions. `F20-F99` is a range, and `?` matches any one character."""
    ranged = _RANGE.fullmatch(beginning)
    if ranged is None or len(ranged["first"]) != len(ranged["last"]):
        return [_pattern(system, beginning)]
    digits, rest = len(ranged["first"]), ranged["rest"] or ""
    return [
        _pattern(system, f"{ranged['same']}{number:0{digits}}{rest}")
        for number in range(int(ranged["first"]), int(ranged["last"]) + 1)
    ]


def _pattern(system: str, beginning: str) -> str:
    known, any_one, rest = beginning.partition("?")
    plain = plain_code(system, known).replace(".", "")
    return re.escape(plain) + "".join("." if one == "?" else re.escape(one) for one in any_one + rest)


def _codes(where: str, names: list[str]) -> frozenset[int]:
    unknown = [name for name in names if name not in CODE_OF]
    if unknown:
        told = f"{where}: unknown sensitivity category {unknown[0]!r}; use one of: {', '.join(CODE_OF)}"
        raise Refused("classification.bad_table", told)
    return frozenset(CODE_OF[name] for name in names)


def read_table(raw: bytes) -> TableFile:
    """Parse a table file. Raises Refused `classification.bad_table`, naming the invalid line or key."""
    if len(raw) > TABLE_BYTES_MAX:
        raise Refused("classification.bad_table", f"{len(raw)} bytes; the limit is {TABLE_BYTES_MAX}")
    try:
        document = json.loads(raw.decode("utf-8-sig"), object_pairs_hook=_unique_keys)
    except json.JSONDecodeError as error:
        where = f"line {error.lineno}, column {error.colno}"
        raise Refused("classification.bad_table", f"{where}: {error.msg}") from None
    except (UnicodeDecodeError, RecursionError) as error:
        raise Refused("classification.bad_table", str(error)) from None
    if not isinstance(document, dict):
        raise Refused("classification.bad_table", "expected a JSON object")
    try:
        return msgspec.convert(document, type=TableFile)
    except msgspec.ValidationError as error:
        where = _wrong_member(document)
        raise Refused("classification.bad_table", f"{where}: {error}" if where else str(error)) from None


def _unique_keys(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build an object and reject duplicate keys, of which a decoder would silently keep the last."""
    found = dict(members)
    if len(found) < len(members):
        twice = next(name for name, count in Counter(name for name, _ in members).items() if count > 1)
        raise Refused("classification.bad_table", f"duplicate key {twice!r}: merge the two entries")
    return found


def _wrong_member(document: Mapping[str, Any]) -> str:
    """Return the path of the invalid value, including the nested keys that msgspec reports only as `[...]`."""
    types = get_type_hints(TableFile, include_extras=True)
    for name, value in document.items():
        if name in types and not _fits(value, types[name]):
            return " > ".join((name, *_below(value, types[name])))
    return ""


def _below(value: Any, kind: Any) -> Iterator[str]:
    """Yield the keys that lead to the invalid value in nested objects."""
    if get_origin(kind) is dict and isinstance(value, dict):
        inner = get_args(kind)[1]
        for name, item in value.items():
            if not _fits(item, inner):
                yield str(name)
                yield from _below(item, inner)
                return


def _fits(value: Any, kind: Any) -> bool:
    try:
        msgspec.convert(value, type=kind)
    except msgspec.ValidationError:
        return False
    return True


@cache
def network_table() -> Table:
    """Return the network's default table."""
    return Table(*_network_files())


def extended_table(*extensions: bytes) -> Table:
    """Return the network's table merged with extensions. Raises Refused `classification.bad_table`."""
    return Table(*_network_files(), *(read_table(raw) for raw in extensions))


@cache
def _network_files() -> tuple[TableFile, ...]:
    folder = files("consilium.ingest.classification")
    return tuple(read_table(folder.joinpath(name).read_bytes()) for name in _DOCUMENTS)
