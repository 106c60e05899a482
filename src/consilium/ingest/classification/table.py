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
    code_ranges,
    is_in_range,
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
    """The schema of a table file. An institution's file adds entries to the built-in tables, and removes none.

    Entries in `structured_by`, `cleared_documents`, `administrative` and `indifferent_systems` reduce protection.

    Attributes:
        version: Always 1.
        indifferent_systems: Label systems that are unrelated to sensitivity.
        parents: The parent of each sensitivity label.
        whole_class: The labels that cover a whole category. A FHIR Consent can name only these.
        sensitivities: The categories of each label.
        codes: Exact codes, by code system and category.
        code_prefixes: Prefixes, by code system and category. Dots are ignored, `F20-F99` is a range, and `?` matches
            one character.
        links: The elements whose references pass a category on.
        visit_links: The elements that refer to an encounter.
        visit_followers: The resource types that inherit an encounter's category.
        no_links_to: The resource types that never pass a category on.
        administrative: The resource types without health information.
        free_text: The resource types that are documents.
        structured_by: The elements that make a document structured, by resource type.
        cleared_documents: The document types that are known not to be sensitive, by code system.
        approved_images: The SHA-256 hashes of logos and signatures, which do not keep a screened letter restricted.
    """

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
    approved_images: list[Annotated[str, msgspec.Meta(pattern="^[0-9a-fA-F]{64}$")]] = []
    minor: Minor | None = None


class Table:
    """The merged classification table, indexed for lookup. Categories are numeric codes here, not names."""

    def __init__(self, *table_files: TableFile, screens_letters: bool = False) -> None:
        """Merge the network's table and extensions. Raises Refused `classification.bad_table`."""
        self._table_files = table_files
        self._counterpart: Table | None = None
        self.screens_letters = screens_letters
        """Whether a letter's text decides its categories (`[intake] screen_letters`)."""
        self.confidentiality_system = table_files[0].confidentiality_system
        self.sensitivity_system = table_files[0].sensitivity_system
        self.minor = table_files[0].minor
        self.indifferent: frozenset[str] = frozenset(
            system for table_file in table_files for system in table_file.indifferent_systems
        )
        self.approved_images = frozenset(
            image.lower() for table_file in table_files for image in table_file.approved_images
        )
        self.links = frozenset(element for table_file in table_files for element in table_file.links)
        self.visit_links = frozenset(
            element for table_file in table_files for element in table_file.visit_links
        )
        """Elements that reference a resource's visit. They pass a category only to `visit_followers`."""
        self.visit_followers = frozenset(
            resource_type for table_file in table_files for resource_type in table_file.visit_followers
        )
        self.no_links_to = frozenset(
            resource_type for table_file in table_files for resource_type in table_file.no_links_to
        )
        self.administrative = frozenset(
            resource_type for table_file in table_files for resource_type in table_file.administrative
        )
        self.free_text = frozenset(
            resource_type for table_file in table_files for resource_type in table_file.free_text
        )
        self.whole_class = frozenset(label for table_file in table_files for label in table_file.whole_class)
        """Labels that cover their categories completely, so that consent to the label is consent to those
        compartments.
        """
        self.structured_by: dict[str, list[str]] = {}
        self._parents: dict[str, str] = {}
        self._sensitivities: dict[str, frozenset[int]] = {}
        self._codes: dict[tuple[str, str], frozenset[int]] = {}
        self._ranges: dict[str, list[tuple[str, str, frozenset[int]]]] = {}
        self._prefix_patterns: dict[str, dict[int, list[str]]] = {}
        self._cleared: set[tuple[str, str]] = set()
        for table_file in table_files:
            self._add(table_file)
        self._prefixes = {
            system: [(code, re.compile("|".join(patterns))) for code, patterns in patterns_by_class.items()]
            for system, patterns_by_class in self._prefix_patterns.items()
        }
        self._listed_systems = {*self._prefixes, *(system for system, _ in (*self._codes, *self._cleared))}
        self.classes_of_code = lru_cache(_REMEMBERED_CODES)(self._classes_of_code)
        """Returns the categories of a system and code, or an empty set if the code is not listed."""

    def with_screening(self, screens_letters: bool) -> Table:
        """Return this table with the screening of letters turned on or off."""
        if screens_letters == self.screens_letters:
            return self
        self._counterpart = self._counterpart or Table(*self._table_files, screens_letters=screens_letters)
        return self._counterpart

    def label_of(self, class_: int) -> str | None:
        """Return a sensitivity label that means exactly this category, or None for the general category."""
        exact_classes = frozenset((class_,))
        return next(
            (label for label, classes in sorted(self._sensitivities.items()) if classes == exact_classes),
            None,
        )

    def classes_of_label(self, label: str) -> frozenset[int]:
        """Return the categories of a label or of its nearest listed ancestor, or an empty set if it is unknown."""
        ancestor: str | None = label
        for _ in range(len(self._parents) + 1):
            if ancestor is None:
                break
            if ancestor in self._sensitivities:
                return self._sensitivities[ancestor]
            ancestor = self._parents.get(ancestor)
        return frozenset()

    def _classes_of_code(self, system: str, code: str) -> frozenset[int]:
        system_name = plain_system(system)
        classes: frozenset[int] = frozenset()
        for normalised_code in plain_codes(system_name, code):
            classes |= self._codes.get((system_name, normalised_code), frozenset())
            undotted_code = normalised_code.replace(".", "")
            classes |= {
                class_
                for class_, prefix_pattern in self._prefixes.get(system_name, ())
                if prefix_pattern.match(undotted_code)
            }
            for first, last, range_classes in self._ranges.get(system_name, ()):
                if is_in_range(system_name, normalised_code, first, last):
                    classes |= range_classes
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
        system_name = plain_system(system)
        if self.classes_of_code(system, code):
            return True
        if system_name not in STRUCTURED:
            return False
        normalised_code = plain_code(system_name, code)
        if any(first.startswith(normalised_code) for first, _, _ in self._ranges.get(system_name, ())):
            return True
        patterns = (
            pattern
            for class_patterns in self._prefix_patterns.get(system_name, {}).values()
            for pattern in class_patterns
        )
        return any(
            all(
                pattern_letter in (".", letter)
                for pattern_letter, letter in zip(pattern, normalised_code, strict=False)
            )
            for pattern in patterns
        ) or any(
            listed_system == system_name and listed_code.startswith(normalised_code)
            for listed_system, listed_code in self._codes
        )

    def lists(self, system: str) -> bool:
        """Return whether the table lists any code of this system, which shows that the system was reviewed."""
        system_name = plain_system(system)
        return system_name in self._listed_systems

    def is_cleared(self, system: str, code: str) -> bool:
        """Return whether this document type was reviewed and is not treated as sensitive merely for being free text."""
        system_name = plain_system(system)
        return (system_name, plain_code(system_name, code)) in self._cleared

    def _add(self, table_file: TableFile) -> None:
        if table_file.version != TABLE_VERSION:
            raise Refused("classification.bad_table", f"version {table_file.version}, not {TABLE_VERSION}")
        self._parents = {**table_file.parents, **self._parents}
        for label, names in table_file.sensitivities.items():
            self._sensitivities[label] = self._sensitivities.get(label, frozenset()) | _codes(
                f"sensitivities > {label}", names
            )
        for system, codes_by_class in table_file.codes.items():
            system_name = plain_system(system)
            for name, codes in codes_by_class.items():
                classes = _codes(f"codes > {system}", [name])
                for code in codes:
                    self._add_ranges(system_name, code, classes)
                    key = (system_name, plain_code(system_name, code))
                    self._codes[key] = self._codes.get(key, frozenset()) | classes
        for system, prefixes_by_class in table_file.code_prefixes.items():
            system_name = plain_system(system)
            for name, prefixes in prefixes_by_class.items():
                (class_,) = _codes(f"code_prefixes > {system}", [name])
                patterns = self._prefix_patterns.setdefault(system_name, {}).setdefault(class_, [])
                patterns += [pattern for prefix in prefixes for pattern in _patterns(system_name, prefix)]
                for prefix in prefixes:
                    if not _RANGE.fullmatch(prefix):
                        self._add_ranges(system_name, prefix, frozenset({class_}))
        for resource_type, elements in table_file.structured_by.items():
            self.structured_by.setdefault(resource_type, []).extend(elements)
        for system, cleared_codes in table_file.cleared_documents.items():
            system_name = plain_system(system)
            self._cleared |= {(system_name, plain_code(system_name, code)) for code in cleared_codes}

    def _add_ranges(self, system: str, entry: str, classes: frozenset[int]) -> None:
        """Add each item of an entry that is a list or a range of codes."""
        for first, last in code_ranges(system, entry):
            self._ranges.setdefault(system, []).append((first, last, classes))


def _patterns(system: str, prefix: str) -> list[str]:
    """Expand a prefix entry to regular expressions. `F20-F99` is a range, and `?` matches any one character."""
    range_match = _RANGE.fullmatch(prefix)
    if range_match is None or len(range_match["first"]) != len(range_match["last"]):
        return [_pattern(system, prefix)]
    digits, suffix = len(range_match["first"]), range_match["rest"] or ""
    return [
        _pattern(system, f"{range_match['same']}{number:0{digits}}{suffix}")
        for number in range(int(range_match["first"]), int(range_match["last"]) + 1)
    ]


def _pattern(system: str, prefix: str) -> str:
    literal_start, wildcard, suffix = prefix.partition("?")
    normalised_start = plain_code(system, literal_start).replace(".", "")
    return re.escape(normalised_start) + "".join(
        "." if character == "?" else re.escape(character) for character in wildcard + suffix
    )


def _codes(table_path: str, names: list[str]) -> frozenset[int]:
    unknown_names = [name for name in names if name not in CODE_OF]
    if unknown_names:
        detail = f"{table_path}: unknown sensitivity category {unknown_names[0]!r}; use one of: {', '.join(CODE_OF)}"
        raise Refused("classification.bad_table", detail)
    return frozenset(CODE_OF[name] for name in names)


def read_table(raw: bytes) -> TableFile:
    """Parse a table file. Raises Refused `classification.bad_table`, naming the invalid line or key."""
    if len(raw) > TABLE_BYTES_MAX:
        raise Refused(
            "classification.bad_table", f"the table has {len(raw)} bytes; the limit is {TABLE_BYTES_MAX}"
        )
    try:
        document = json.loads(raw.decode("utf-8-sig"), object_pairs_hook=_unique_keys)
    except json.JSONDecodeError as error:
        location = f"line {error.lineno}, column {error.colno}"
        raise Refused("classification.bad_table", f"{location}: {error.msg}") from None
    except (UnicodeDecodeError, RecursionError) as error:
        raise Refused("classification.bad_table", str(error)) from None
    if not isinstance(document, dict):
        raise Refused("classification.bad_table", "expected a JSON object")
    try:
        return msgspec.convert(document, type=TableFile)
    except msgspec.ValidationError as error:
        location = _wrong_member(document)
        raise Refused(
            "classification.bad_table", f"{location}: {error}" if location else str(error)
        ) from None


def _unique_keys(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build an object and reject duplicate keys, of which a decoder would silently keep the last."""
    json_object = dict(members)
    if len(json_object) < len(members):
        duplicate_key = next(
            name for name, count in Counter(name for name, _ in members).items() if count > 1
        )
        raise Refused("classification.bad_table", f"duplicate key {duplicate_key!r}: merge the two entries")
    return json_object


def _wrong_member(document: Mapping[str, Any]) -> str:
    """Return the path of the invalid value, including the nested keys that msgspec reports only as `[...]`."""
    types = get_type_hints(TableFile, include_extras=True)
    for name, value in document.items():
        if name in types and not _fits(value, types[name]):
            return " > ".join((name, *_invalid_keys(value, types[name])))
    return ""


def _invalid_keys(value: Any, expected_type: Any) -> Iterator[str]:
    """Yield the keys that lead to the invalid value in nested objects."""
    if get_origin(expected_type) is dict and isinstance(value, dict):
        value_type = get_args(expected_type)[1]
        for name, child in value.items():
            if not _fits(child, value_type):
                yield str(name)
                yield from _invalid_keys(child, value_type)
                return


def _fits(value: Any, expected_type: Any) -> bool:
    try:
        msgspec.convert(value, type=expected_type)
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
