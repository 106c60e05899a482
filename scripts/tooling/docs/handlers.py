"""Find the errors and events that an operation can produce, by static analysis of its handler and everything it calls.

An error code counts if it appears in a `Refused`, is a `Refusal`, or is returned by a function whose caller raises
it. The result is an over-approximation, because it includes branches that only other callers take.
"""

from __future__ import annotations

import ast
import inspect
import sys
import textwrap
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from consilium.contracts.kernel.expiring import ExpiringList
from consilium.contracts.kernel.operation import EventKind, Refusal
from consilium.contracts.kernel.workflow import Workflow
from consilium.ledger.catalogue import CATALOGUE

PACKAGE: Final = "consilium."
HARMLESS: Final = frozenset({"current", "remove", "standing"})
"""The methods of `ExpiringList` that never raise an error."""


class Outcomes(NamedTuple):
    """The sorted error codes and event names that a handler can produce."""

    refusals: tuple[str, ...]
    events: tuple[str, ...]


def outcomes(handler: Callable[..., Any]) -> Outcomes:
    """Return the errors and events of a handler and everything that it calls."""
    bodies = [_body(function) for function in _reachable_functions(handler, lambda _: True)]
    refusals = frozenset[str]().union(*(body.raised for body in bodies))
    for body in bodies:
        if body.raises_problems:
            refusals = refusals.union(*map(_problems, body.calls))
    events = frozenset[str]().union(*(body.events for body in bodies))
    return Outcomes(tuple(sorted(refusals)), tuple(sorted(events)))


def _reachable_functions(function: Any, should_follow: Callable[[Any], bool]) -> list[Any]:
    """Return a function and its transitive callees, limited to those that `should_follow` accepts."""
    functions = [function] if should_follow(function) else []
    for caller in functions:
        functions += [
            callee for callee in _body(caller).calls if should_follow(callee) and callee not in functions
        ]
    return functions


class _Body(NamedTuple):
    """The calls and error codes in one function's source."""

    calls: tuple[Any, ...]
    raised: frozenset[str]
    returned: frozenset[str]
    events: frozenset[str]
    raises_problems: bool
    """Whether the function raises a code that another function returned."""


def _problems(function: Any) -> frozenset[str]:
    """Return the error codes that a function can return, directly or from its callees."""
    code_functions = _reachable_functions(
        function, lambda callee: callee.__annotations__.get("return") == "str | None"
    )
    return frozenset[str]().union(*(_body(callee).returned for callee in code_functions))


@cache
def _body(function: Any) -> _Body:
    (tree,) = ast.parse(textwrap.dedent(inspect.getsource(function))).body
    nodes = [node for statement in getattr(tree, "body", ()) for node in ast.walk(statement)]
    global_names = {
        name: value
        for name, value in function.__globals__.items()
        if name not in function.__code__.co_varnames
    }
    harmless_nodes = [
        node.value
        for node in nodes
        if isinstance(node, ast.Attribute)
        and node.attr in HARMLESS
        and isinstance(_value(node.value, global_names), ExpiringList)
    ]
    referenced_objects = [
        referenced
        for node in nodes
        if isinstance(node, ast.Name | ast.Attribute) and node not in harmless_nodes
        for referenced in _followed(_value(node, global_names))
    ]
    code_arguments = [
        node.args[0]
        for node in nodes
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "Refused"
    ]
    return _Body(
        calls=tuple(
            dict.fromkeys(
                referenced for referenced in referenced_objects if isinstance(referenced, FunctionType)
            )
        ),
        raised=_codes(code_arguments)
        | {referenced.code for referenced in referenced_objects if isinstance(referenced, Refusal)},
        returned=_codes(node.value for node in nodes if isinstance(node, ast.Return) and node.value),
        events=frozenset(
            referenced.name for referenced in referenced_objects if isinstance(referenced, EventKind)
        ),
        raises_problems=not all(isinstance(code, ast.Constant) for code in code_arguments),
    )


def _codes(expressions: Iterable[ast.expr]) -> frozenset[str]:
    """Return the error codes that appear in the expressions."""
    return frozenset(
        node.value
        for expression in expressions
        for node in ast.walk(expression)
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node.value in CATALOGUE
    )


def _value(node: ast.expr, names: dict[str, Any]) -> Any:
    """Resolve a name or dotted name in a module. Return None for a value that exists only at run time."""
    if isinstance(node, ast.Name):
        return names.get(node.id)
    if isinstance(node, ast.Attribute):
        parent = _value(node.value, names)
        return getattr(parent, node.attr, None) if isinstance(parent, ModuleType | type) else None
    return None


def _followed(value: Any) -> Iterator[Any]:
    """Yield what the analysis follows from a value: errors, events, the project's functions, and a class's methods."""
    if isinstance(value, EventKind | Refusal):
        yield value
    elif isinstance(value, ExpiringList | Workflow):
        yield value.refusal
    elif isinstance(value, type) and value.__module__.startswith(PACKAGE):
        yield from filter(_has_project_source, vars(value).values())
    elif callable(value):
        function = inspect.unwrap(value)
        if _has_project_source(function):
            yield function


def _has_project_source(value: Any) -> bool:
    """Return whether a value is a project function with source code, unlike a generated dataclass method."""
    return (
        isinstance(value, FunctionType)
        and value.__module__.startswith(PACKAGE)
        and value.__code__.co_filename == sys.modules[value.__module__].__file__
    )
