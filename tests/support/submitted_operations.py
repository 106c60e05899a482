"""Find the ledger operations that background work can submit, by following names through the source code."""

from __future__ import annotations

import ast
from collections import defaultdict
from functools import cache

from consilium.appkit import plugins
from tests.architecture.rules import PACKAGE, files_matching, parse

SKIPPED_PACKAGES = tuple(
    f"consilium.{name}" for name in ("formats", "ledger", "runtime", "database", "storage")
)
"""These packages are below the client, so they cannot submit anything."""


@cache
def _names_in(module):
    """Return a module's top-level definitions, and the origin of each name that it imports."""
    base = PACKAGE.joinpath(*module.split(".")[1:])
    paths = [path for path in (base.with_suffix(".py"), base / "__init__.py") if path.is_file()]
    if not paths or not module.startswith("consilium.") or module.startswith(SKIPPED_PACKAGES):
        return None
    definitions, imports = {}, {}
    for statement in parse(paths[0]).body:
        for node in statement.body if isinstance(statement, ast.If) else [statement]:
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
                definitions[node.name] = node
            elif isinstance(node, ast.AnnAssign):
                definitions[ast.unparse(node.target)] = node
            elif isinstance(node, ast.ImportFrom):
                imports |= {
                    alias.asname or alias.name: (node.module or "", alias.name) for alias in node.names
                }
    return definitions, imports


@cache
def _resolve(module, name):
    """Return the module and name of a definition. For a module, the name is None."""
    definitions, imports = _names_in(module) or ({}, {})
    if name in definitions:
        return module, name
    if name in imports and imports[name] != (module, name):
        return _resolve(*imports[name])
    return (f"{module}.{name}", None) if _names_in(f"{module}.{name}") else None


def _definition_of(module, node):
    if isinstance(node, ast.Name):
        return _resolve(module, node.id)
    parent = _definition_of(module, node.value) if isinstance(node, ast.Attribute) else None
    return _resolve(parent[0], node.attr) if parent and parent[1] is None else None


def _nodes_outside_annotations(tree):
    pending = [tree]
    while pending:
        yield (node := pending.pop())
        annotations = (getattr(node, "annotation", None), getattr(node, "returns", None))
        pending += [child for child in ast.iter_child_nodes(node) if child not in annotations]


def _module_of(path):
    return ".".join(("consilium", *path.relative_to(PACKAGE).with_suffix("").parts)).removesuffix(".__init__")


def _roots():
    """Yield the code of the ingestion queue, of the node's services and of the applications' jobs."""
    paths = files_matching("", "ingest/queue") + files_matching(r"submitter\.submit\(", "node")
    for plugin in plugins.installed().values():
        if plugin.manifest.node_job:
            paths.append(plugin.folder / f"{plugin.manifest.node_job.replace('.', '/')}.py")
    yield from ((_module_of(path), parse(path)) for path in paths)
    for path in files_matching(r"\bJob\(", "applications"):
        for node in ast.walk(parse(path)):
            if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "Job":
                yield _module_of(path), node


def submitted_operations():
    """Return the operations whose body background work can construct.

    Naming a class reaches all of its methods, so the result includes some operations that only requests submit.
    """
    operations_by_body = defaultdict(set)
    for contract in (*plugins.registry().contracts, *plugins.in_every_version()):
        for spec in contract.operations:
            operations_by_body[spec.body.__module__, spec.body.__name__].add(spec.name)
    pending, seen, operations = list(_roots()), set(), set()
    while pending:
        module, tree = pending.pop()
        for node in _nodes_outside_annotations(tree):
            if isinstance(node, ast.Call):
                operations |= operations_by_body.get(_definition_of(module, node.func), set())
                if getattr(node.func, "id", "") == "operation" and isinstance(node.args[0], ast.Constant):
                    operations.add(node.args[0].value)
            elif (target := _definition_of(module, node)) and target[1] and target not in seen:
                seen.add(target)
                if ".contract" not in target[0]:
                    pending.append((target[0], _names_in(target[0])[0][target[1]]))
    return operations
