"""Every error code is well formed, is declared before a module can raise it, and is raised somewhere."""

from __future__ import annotations

import ast
import re
from functools import cache
from types import ModuleType

import pytest

from consilium.appkit import contract_digests, plugins
from consilium.cli.error_catalogue import MODULES, load_all
from consilium.contracts.kernel.operation import Refusal
from scripts.tooling.docs.handlers import outcomes
from tests.architecture.rules import (
    FLOORS,
    PACKAGE,
    PROJECT,
    agreed_files,
    parse,
    product_files,
    source_of,
    walk,
)
from tests.support.tables import for_each

CODE = re.compile(r"[a-z][a-z0-9_]*\.[a-z][a-z0-9_]*")
QUOTED = re.compile(rf"""["']({CODE.pattern})["']""")
RAISED = re.compile(r"""Refused(?<!\wRefused)\(\s*(["'])(?P<code>[^"']+)\1""")

CATALOGUE = load_all()
DECLARATIONS = [
    (code, module.__name__) for module in MODULES for area in module.AREAS.values() for code in area
]
PACKAGE_CODES = {code: module for code, module in DECLARATIONS if module.endswith(".errors")}
"""The module that declares each code which a program does not know from the start."""
SOURCES = {
    path: source_of(path) for path in product_files(*FLOORS, "applications") if "tests" not in path.parts
}


def _module_name(path):
    return ".".join(("consilium", *path.relative_to(PACKAGE).with_suffix("").parts)).removesuffix(".__init__")


PATHS = {_module_name(path): path for path in SOURCES}
for _module in MODULES:
    del SOURCES[PATHS[_module.__name__]]


@cache
def _tree(module):
    return parse(PATHS[module])


@cache
def _direct_imports(module):
    """Return a module's parent package and what it imports unconditionally, outside functions and `if` blocks."""
    names = {module.rpartition(".")[0]}
    for node in _tree(module).body:
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            names.update((node.module, *(f"{node.module}.{alias.name}" for alias in node.names)))
    return names & PATHS.keys()


@cache
def _loads(module, target):
    """Return whether importing `module` is certain to import a top-level package that imports `target`."""
    loaded, found = set(), {module}
    while found and not any(target in _direct_imports(name) for name in _packages_of(found)):
        loaded |= found
        found = {name for one in found for name in _direct_imports(one)} - loaded
    return bool(found)


def _packages_of(modules):
    return {".".join(module.split(".")[:2]) for module in modules}


def _package_codes_in(tree):
    """Return the package codes that a module may raise: all that it names, unless it only compares or looks them up."""
    compared = set()
    for node in walk(tree):
        if isinstance(node, ast.Compare | ast.Set):
            compared.update(ast.walk(node))
        elif isinstance(node, ast.Dict):
            compared.update(node.keys)
    constants = (node for node in walk(tree) if isinstance(node, ast.Constant) and node not in compared)
    return {node.value for node in constants} & PACKAGE_CODES.keys()


@cache
def _package_codes_by_module():
    modules = [
        _module_name(path) for path, text in SOURCES.items() if PACKAGE_CODES.keys() & QUOTED.findall(text)
    ]
    return {module: _package_codes_in(_tree(module)) for module in modules}


def _refusals(contract: ModuleType) -> dict[str, Refusal]:
    """The constants of an application's contract that are refusals, by name."""
    return {name: value for name, value in vars(contract).items() if isinstance(value, Refusal)}


@for_each("code", sorted(CATALOGUE))
def test_codes_and_their_entries_are_well_formed(code: str) -> None:
    assert CODE.fullmatch(code)
    entry = CATALOGUE[code]
    assert entry.cause.endswith((".", ".)"))
    assert entry.remedy.endswith((".", ".)"))


def test_no_code_is_declared_twice() -> None:
    assert len(DECLARATIONS) == len(dict(DECLARATIONS))


def test_every_declared_error_code_is_used() -> None:
    """A code that nothing names is no error of this program: it goes."""
    quoted = {part for text in SOURCES.values() for part in text.split('"')}
    assert sorted(code for code, _ in DECLARATIONS if code not in quoted) == []


def test_every_code_that_is_raised_is_in_the_catalogue() -> None:
    raised = {
        (str(path.relative_to(PACKAGE)), match["code"])
        for path, text in SOURCES.items()
        for match in RAISED.finditer(text)
    }
    assert len(raised) > 300
    assert sorted((path, code) for path, code in raised if code not in CATALOGUE) == []


def test_a_module_only_raises_codes_that_are_declared_when_it_is_imported() -> None:
    """`Refused` raises KeyError for an undeclared code, but other tests miss that because they import everything."""
    used = _package_codes_by_module()
    assert set().union(*used.values()) == PACKAGE_CODES.keys()
    missing = [
        f"{module} raises {code} without importing {PACKAGE_CODES[code]}"
        for module, codes in used.items()
        for code in sorted(codes)
        if not _loads(module, PACKAGE_CODES[code])
    ]
    assert missing == []


def test_the_error_code_scan_counts_raised_codes_and_ignores_compared_ones() -> None:
    source = 'code = "mllp.too_large" if error.code == "gateway.denied" else "rpc.busy"'
    assert _package_codes_in(ast.parse(source)) == {"mllp.too_large"}
    assert _loads("consilium.gateway.protocols.mllp", "consilium.gateway.errors")
    assert not _loads("consilium.cli.start", "consilium.gateway.errors")


def test_nodes_clients_and_contracts_raise_only_codes_from_the_core_catalogue() -> None:
    contracts = {_module_name(path) for path in agreed_files()}
    assert {
        module: codes
        for module, codes in _package_codes_by_module().items()
        if codes and (module in contracts or module.split(".")[1] in ("node", "client"))
    } == {}


@pytest.mark.parametrize("module", sorted(set(PACKAGE_CODES.values())))
def test_importing_a_package_declares_its_codes(module: str) -> None:
    assert module in _direct_imports(module.removesuffix(".errors"))
    assert {code for code, owner in PACKAGE_CODES.items() if owner == module} <= CATALOGUE.keys()


def test_the_complete_catalogue_includes_every_package() -> None:
    found = {_module_name(path) for path in PACKAGE.glob("*/errors.py")} - {"consilium.ledger.errors"}
    assert found == set(PACKAGE_CODES.values())


def _part_of(name, path):
    parts = path.relative_to(plugins.installed()[name].folder).with_suffix("").parts
    return ".".join(parts).removesuffix(".__init__")


@pytest.mark.parametrize("name", plugins.names())
def test_an_applications_contract_errors_are_all_declared_and_raised(name: str) -> None:
    versions = plugins.versions(name)
    found: dict[str, Refusal] = {}
    for path in contract_digests.agreed_files(name):
        found |= _refusals(plugins.installed()[name].module(_part_of(name, path)))
    assert sorted(found.values()) == sorted(versions[0].refusals)
    handlers = [one.handler for version in versions for one in version.operations]
    reached = {code for handler in handlers for code in outcomes(handler).refusals}
    assert [constant for constant, refusal in found.items() if refusal.code not in reached] == []


@pytest.mark.parametrize("name", plugins.names())
def test_an_applications_client_errors_are_all_declared_and_raised(name: str) -> None:
    if not (plugins.installed()[name].folder / "errors.py").is_file():
        return
    module = plugins.installed()[name].module("errors")
    found = _refusals(module)
    assert sorted(found.values()) == sorted(module.REFUSALS)
    own = "\n".join(
        source_of(path) for path in product_files(f"applications/{name}") if path.name != "errors.py"
    )
    # Or it is handed to a shared reader, which raises it: `Document(raw, BAD_DOCUMENT)`.
    raised = r"raise (?:RouteError\(\s*)?{0}\(|\([^()]*, {0}\)"
    assert [constant for constant in found if not re.search(raised.format(constant), own)] == []


def test_no_message_advises_installing_an_extra_from_a_package_index() -> None:
    """Consilium is not on PyPI, so its name would install somebody else's package."""
    scripts = [*(PROJECT / "web/portal").rglob("*.ts"), *(PACKAGE / "applications").rglob("*.[jt]s")]
    paths = [*PATHS.values(), *scripts]
    assert [path for path in paths if "consilium[" in path.read_text(encoding="utf-8")] == []
