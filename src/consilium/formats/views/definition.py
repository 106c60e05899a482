"""Validate a ViewDefinition. Each error names the element at fault, such as `select[0].column[1].path`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final

from consilium.formats import text_files
from consilium.formats.fhir import definitions
from consilium.formats.views import fhirpath, items, limits, temporal
from consilium.formats.views.items import Item
from consilium.formats.views.syntax import Node
from consilium.ledger.errors import Refused

_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_]{0,127}")
_TYPE_PREFIX: Final = "http://hl7.org/fhir/StructureDefinition/"
_ANNOTATIONS: Final = ("id", "extension")
_METADATA: Final = frozenset(
    [
        "resourceType",
        "resourceDefinition",
        "meta",
        "language",
        "text",
        "contained",
        "url",
        "identifier",
        "version",
        "versionAlgorithmString",
        "versionAlgorithmCoding",
        "name",
        "title",
        "status",
        "experimental",
        "date",
        "publisher",
        "contact",
        "description",
        "useContext",
        "jurisdiction",
        "purpose",
        "copyright",
        "copyrightLabel",
        "approvalDate",
        "lastReviewDate",
        "effectivePeriod",
        "topic",
        "author",
        "editor",
        "reviewer",
        "endorser",
        "relatedArtifact",
        "profile",
        "fhirVersion",
    ]
)
"""The elements that describe a view and have no effect on its rows."""
_ITERATIONS: Final = ("forEach", "forEachOrNull", "repeat")
_CONSTANT_TYPES: Final = {f"value{name[0].upper()}{name[1:]}": name for name in items.PRIMITIVE_BASES}
_INTEGERS: Final = ("integer", "integer64", "positiveInt", "unsignedInt")


@dataclass(frozen=True, slots=True)
class Expression:
    """A prepared FHIRPath expression and the element that holds it."""

    element: str
    tree: Node


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a view. `type` is the declared FHIR type, or empty."""

    name: str
    path: Expression
    type: str
    is_collection: bool

    @property
    def is_key(self) -> bool:
        """Whether the column is the key of a resource, or of the target of a reference."""
        tree = self.path.tree
        return tree.name in ("getResourceKey", "getReferenceKey", "id", "reference")


@dataclass(frozen=True, slots=True)
class Select:
    """One `select` element of a ViewDefinition. `iteration` is `forEach`, `forEachOrNull`, `repeat` or empty, and
    `paths` are the expressions over which it iterates.
    """

    columns: tuple[Column, ...] = ()
    selects: tuple[Select, ...] = ()
    union: tuple[Select, ...] = ()
    iteration: str = ""
    paths: tuple[Expression, ...] = ()

    @property
    def output(self) -> tuple[Column, ...]:
        """All columns of the selection's rows, in order."""
        nested_columns = (column for select in (*self.selects, *self.union[:1]) for column in select.output)
        return (*self.columns, *nested_columns)


@dataclass(frozen=True, slots=True)
class View:
    """A valid ViewDefinition."""

    name: str
    resource: str
    where: tuple[Expression, ...]
    select: Select
    columns: tuple[Column, ...]

    @property
    def names(self) -> list[str]:
        """The names of the columns, in order."""
        return [column.name for column in self.columns]


def read(raw: bytes) -> View:
    """Parse a JSON file that holds a ViewDefinition. Raises Refused `views.invalid`."""
    if len(raw) > limits.VIEW_BYTES_MAX:
        raise _invalid("ViewDefinition", f"the file has more than {limits.VIEW_BYTES_MAX:,} bytes")
    try:
        return view_of(text_files.read_json(raw, "the file", Decimal))
    except (ValueError, ArithmeticError) as error:
        raise _invalid("ViewDefinition", str(error)) from None


def view_of(value: object) -> View:
    """Validate a parsed ViewDefinition. Raises Refused `views.invalid`."""
    view = _object(value, "ViewDefinition", {"resource", "constant", "select", "where", *_METADATA})
    if not str(view.get("resourceType", "ViewDefinition")).endswith("ViewDefinition"):
        raise _invalid("resourceType", "expected ViewDefinition")
    resource = view.get("resource")
    if not isinstance(resource, str) or resource not in definitions.resource_types():
        raise _invalid("resource", "expected a FHIR R4 resource type, such as Patient")
    reader = _Reader(_constants(view))
    where = tuple(
        reader.expression(_object(condition, element, ("path", "description")).get("path"), f"{element}.path")
        for element, condition in _entries(view, "where", "")
    )
    select = Select(
        selects=tuple(
            reader.select(selection, select_path, 1)
            for select_path, selection in _entries(view, "select", "")
        )
    )
    columns = select.output
    if not 0 < len(columns) <= limits.COLUMNS_MAX:
        raise _invalid("select", f"a view must have 1 to {limits.COLUMNS_MAX} columns")
    for position, column in enumerate(columns):
        if any(earlier_column.name == column.name for earlier_column in columns[:position]):
            element = column.path.element.removesuffix("path") + "name"
            raise _invalid(element, f"the column {column.name} is already defined")
    return View(str(view.get("name", "")), resource, where, select, columns)


class _Reader:
    """Reads the selections of one view, and counts its expressions."""

    def __init__(self, constants: Mapping[str, Item]) -> None:
        self._constants, self._part_count = constants, 0

    def expression(self, text: object, element_path: str) -> Expression:
        self._count_part(element_path)
        if not isinstance(text, str):
            raise _invalid(element_path, "expected a FHIRPath expression as a string")
        try:
            return Expression(element_path, fhirpath.prepare(text, self._constants))
        except ValueError as error:
            raise _invalid(element_path, str(error)) from None

    def select(self, raw_select: object, element_path: str, depth: int) -> Select:
        self._count_part(element_path)
        if depth > limits.SELECT_DEPTH_MAX:
            raise _invalid(
                element_path, f"selections are nested more than {limits.SELECT_DEPTH_MAX} levels deep"
            )
        select, prefix = (
            _object(raw_select, element_path, ("column", "select", "unionAll", *_ITERATIONS)),
            f"{element_path}.",
        )
        iteration, *other_iterations = [name for name in _ITERATIONS if name in select] or [""]
        if other_iterations:
            raise _invalid(element_path, "use only one of forEach, forEachOrNull and repeat")
        if iteration == "repeat":
            paths = tuple(
                self.expression(expression_text, entry_path)
                for entry_path, expression_text in _entries(select, iteration, prefix)
            )
        else:
            paths = (self.expression(select[iteration], prefix + iteration),) if iteration else ()
        columns = tuple(
            self._column(column, entry_path) for entry_path, column in _entries(select, "column", prefix)
        )
        selects, union = (
            tuple(
                self.select(selection, entry_path, depth + 1)
                for entry_path, selection in _entries(select, key, prefix)
            )
            for key in ("select", "unionAll")
        )
        shapes = [[(column.name, column.is_collection) for column in branch.output] for branch in union]
        for position, shape in enumerate(shapes):
            if shape != shapes[0]:
                raise _invalid(
                    f"{prefix}unionAll[{position}]",
                    "each branch must have the same columns in the same order",
                )
        return Select(columns, selects, union, iteration, paths)

    def _column(self, raw_column: object, element_path: str) -> Column:
        column = _object(
            raw_column, element_path, ("name", "path", "description", "collection", "type", "tag", "tags")
        )
        is_collection, type_name = column.get("collection", False), column.get("type", "")
        if not isinstance(is_collection, bool):
            raise _invalid(f"{element_path}.collection", "expected true or false")
        if not isinstance(type_name, str):
            raise _invalid(f"{element_path}.type", "expected a FHIR type, such as string")
        path = self.expression(column.get("path"), f"{element_path}.path")
        return Column(_name(column, element_path), path, type_name.removeprefix(_TYPE_PREFIX), is_collection)

    def _count_part(self, element_path: str) -> None:
        self._part_count += 1
        if self._part_count > limits.EXPRESSIONS_MAX:
            raise _invalid(
                element_path, f"the view has more than {limits.EXPRESSIONS_MAX:,} expressions and selections"
            )


def _constants(view: Mapping[str, Any]) -> dict[str, Item]:
    constants: dict[str, Item] = {}
    for element_path, value in _entries(view, "constant", ""):
        constant = _object(value, element_path, {"name", *_CONSTANT_TYPES})
        name, keys = _name(constant, element_path), [key for key in constant if key in _CONSTANT_TYPES]
        if name in constants or name == "rowIndex":
            raise _invalid(f"{element_path}.name", f"%{name} is already defined")
        if len(keys) != 1:
            raise _invalid(element_path, "a constant needs exactly one value, such as valueString")
        constants[name] = _constant(constant[keys[0]], _CONSTANT_TYPES[keys[0]], f"{element_path}.{keys[0]}")
    return constants


def _constant(value: Any, type_name: str, element_path: str) -> Item:
    if type_name == "integer64" and isinstance(value, str) and re.fullmatch(r"[+-]?[0-9]{1,19}", value):
        value = int(value)
    item = items.item_of(value, type_name)
    if type_name in temporal.TYPES:
        is_valid = temporal.parse(value, type_name) is not None
    elif type_name == "decimal" or type_name in _INTEGERS:
        is_valid = items.is_number(item.value) and (type_name == "decimal" or isinstance(value, int))
        is_valid = is_valid and Decimal(item.value).is_finite() and abs(Decimal(item.value).adjusted()) < 28
    else:
        is_valid = isinstance(value, bool if type_name == "boolean" else str)
    if not is_valid:
        raise _invalid(element_path, f"the value is not a valid {type_name}")
    return item


def _name(parent: Mapping[str, Any], element_path: str) -> str:
    name = parent.get("name")
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise _invalid(f"{element_path}.name", "expected a letter followed by letters, digits or underscores")
    return name


def _object(value: object, element_path: str, allowed_keys: Collection[str]) -> Mapping[str, Any]:
    """Return the value as an object, and reject unknown keys, because a misspelt `where` would silently change the
    table.
    """
    if not isinstance(value, Mapping):
        raise _invalid(element_path, "expected an object")
    for key in value:
        if key.removeprefix("_") not in allowed_keys and key not in _ANNOTATIONS:
            raise _invalid(f"{element_path}.{key[:64]}", "the element is unknown or not supported")
    return value


def _entries(parent: Mapping[str, Any], key: str, prefix: str) -> Iterator[tuple[str, Any]]:
    entries = parent.get(key, [])
    if not isinstance(entries, list):
        raise _invalid(prefix + key, "expected a list")
    return ((f"{prefix}{key}[{position}]", entry) for position, entry in enumerate(entries))


def _invalid(element_path: str, problem: str) -> Refused:
    return Refused("views.invalid", f"{element_path}: {problem}")
