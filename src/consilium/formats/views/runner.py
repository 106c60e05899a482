"""Run a view on FHIR resources."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from consilium.formats.views import fhirpath
from consilium.formats.views.definition import Column, Expression, Select, View
from consilium.formats.views.fhirpath import Scope
from consilium.formats.views.items import Item, item_of
from consilium.formats.views.limits import ROWS_MAX, Budget, EvaluationError
from consilium.ledger.errors import Refused

REPEAT_DEPTH_MAX: Final = 100

Row = tuple[Any, ...]
"""One value per column: None, a boolean, an integer, a Decimal, a string, a complex element, or a list of these."""


def run(view: View, resources: Iterable[Mapping[str, Any]], budget: Budget | None = None) -> Iterator[Row]:
    """Yield the rows of all resources. Without a shared `budget`, each resource has its own. Raises as `rows_of`."""
    for resource in resources:
        yield from rows_of(view, resource, budget)


def rows_of(
    view: View,
    resource: Mapping[str, Any],
    budget: Budget | None = None,
    addresses: Mapping[str, str] | None = None,
    key: str = "",
) -> list[Row]:
    """Return the rows of one resource. `addresses` maps the `fullUrl`s of its bundle to `Type/id`.

    If the resource has no id, `getResourceKey()` returns `key`.

    Raises:
        Refused: `views.failed` with the element that cannot be evaluated, or `views.over_limit`.
    """
    if resource.get("resourceType") != view.resource:
        return []
    root = item_of(dict(resource))
    scope = Scope(root, root, 0, budget or Budget(), addresses or {}, key)
    for condition in view.where:
        values = [item.value for item in _evaluate(condition, scope) if item.value is not None]
        if len(values) > 1 or (values and not isinstance(values[0], bool)):
            raise Refused("views.failed", f"{condition.element}: the result must be one boolean")
        if values != [True]:
            return []
    return _select(view.select, scope)


def _evaluate(expression: Expression, scope: Scope) -> list[Item]:
    try:
        return fhirpath.evaluate(expression.tree, [] if scope.context is None else [scope.context], scope)
    except EvaluationError as error:
        raise Refused("views.failed", f"{expression.element}: {error}") from None


def _select(select: Select, scope: Scope) -> list[Row]:
    if not select.iteration:
        return _product(select, scope)
    if select.iteration == "repeat":
        foci = list(_descendants(select.paths, scope, 1))
    else:
        foci = _evaluate(select.paths[0], scope)
    if not foci and select.iteration == "forEachOrNull":
        return [_null_row(select, scope)]
    rows: list[Row] = []
    for position, focus in enumerate(foci):
        rows += _product(select, scope._replace(context=focus, row_index=position))
        _check_count(len(rows))
    return rows


def _null_row(select: Select, scope: Scope) -> Row:
    """Return the row for an empty `forEachOrNull`, in which only `%rowIndex` has a value."""
    columns = select.output
    scope.budget.spend(1 + len(columns))
    trees = (column.path.tree for column in columns)
    return tuple(0 if (tree.kind, tree.name) == ("variable", "rowIndex") else None for tree in trees)


def _descendants(paths: tuple[Expression, ...], scope: Scope, depth: int) -> Iterator[Item]:
    """Evaluate the paths recursively, as `repeat` requires, and yield the results depth first."""
    if depth > REPEAT_DEPTH_MAX:
        raise Refused(
            "views.over_limit", f"{paths[0].element} repeats more than {REPEAT_DEPTH_MAX} levels deep"
        )
    for path in paths:
        for item in _evaluate(path, scope):
            scope.budget.spend(depth)
            yield item
            yield from _descendants(paths, scope._replace(context=item), depth + 1)


def _product(select: Select, scope: Scope) -> list[Row]:
    """Return the cross product of a selection's columns, nested selections and union for one focus."""
    scope.budget.spend(1)
    rows: list[Row] = [tuple(_cell(column, scope) for column in select.columns)]
    parts = [_select(nested_select, scope) for nested_select in select.selects]
    if select.union:
        parts.append([row for branch in select.union for row in _select(branch, scope)])
    if not all(parts):
        return []
    for part in parts:
        _check_count(len(rows) * len(part))
        scope.budget.spend(len(rows) * len(part) + len(part) * _weight(rows) + len(rows) * _weight(part))
        rows = [left + right for left in rows for right in part]
    return rows


def _weight(value: Any) -> int:
    """Return the cost of outputting a value, in budget steps. This stops a cross product from copying large cells for
    free.
    """
    if isinstance(value, str):
        return 1 + len(value) // 64
    if isinstance(value, dict):
        return 1 + sum(map(_weight, value.values()))
    return 1 + sum(map(_weight, value)) if isinstance(value, list | tuple) else 1


def _cell(column: Column, scope: Scope) -> Any:
    values = [item.value for item in _evaluate(column.path, scope) if item.value is not None]
    for value in values:
        scope.budget.spend(_weight(value))
    if column.is_collection:
        return values
    if len(values) > 1:
        raise Refused(
            "views.failed",
            f'{column.path.element}: the column {column.name} has several values: set "collection": true, or '
            "use first() or forEach",
        )
    return values[0] if values else None


def _check_count(row_count: int) -> None:
    if row_count > ROWS_MAX:
        raise Refused("views.over_limit", f"one resource produces more than {ROWS_MAX:,} rows")
