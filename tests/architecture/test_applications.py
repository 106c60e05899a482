"""The bundled applications have one layout, and their manifests list the hooks that they provide and use."""

import ast
import subprocess
import sys

import pytest

from consilium.appkit import hooks, plugins
from tests.architecture.rules import PROJECT, files_matching, parse, statements, walk
from tests.support.tables import for_each

ENTRY_POINTS = {"manifest", "cli", "routes", "demo", "hooks", "privacy"}
LAYERS = {"workflows", "client", "database", "formats", "model", "contract", "errors"}
OTHER_NAMES = {"__init__.py", "__pycache__", "portal", "tests"}
STRING_HOOKS = ("plugins.offered", "plugins.all_offered", "plugins.providers", "hooks.Hook")
HOOKS = {name: value for name, value in vars(hooks).items() if isinstance(value, hooks.Hook)}


def hooks_in(tree):
    """Return the constants of the hooks that a module implements, and of those that it uses in any other way."""
    names = {
        alias.asname or alias.name
        for node in statements(tree)
        if isinstance(node, ast.ImportFrom) and node.module == "consilium.appkit"
        for alias in node.names
        if alias.name == "hooks"
    }
    attributes = [node for node in walk(tree) if isinstance(node, ast.Attribute)]
    decorators = {node.value for node in attributes if node.attr == "implement"}
    provided, used = set(), set()
    for node in attributes:
        if isinstance(node.value, ast.Name) and node.value.id in names and node.attr in HOOKS:
            (provided if node in decorators else used).add(node.attr)
    return provided, used


def names_of(declared):
    return sorted(hook.name.upper() for hook in declared)


@for_each("name", plugins.names())
def test_an_application_has_only_the_standard_top_level_names(name):
    unexpected = [
        path.name
        for path in plugins.installed()[name].folder.iterdir()
        if path.name.removesuffix(".py") not in ENTRY_POINTS | LAYERS
        and path.name not in OTHER_NAMES
        and path.suffix != ".md"
        and not path.name.startswith(".")
        # Git leaves a folder behind if it still contains bytecode.
        and (path.is_file() or any(file.is_file() and file.suffix != ".pyc" for file in path.rglob("*")))
    ]
    assert unexpected == [], "See 'Lay out the package' in docs/reference/contracts.md."


@for_each("name", plugins.names())
def test_a_manifest_lists_exactly_the_hooks_that_the_application_provides_and_uses(name):
    plugin = plugins.installed()[name]
    provided, used = set(), set()
    for path in files_matching("hooks", f"applications/{name}"):
        if path.name != "manifest.py":
            implemented, called = hooks_in(parse(path))
            provided |= implemented
            used |= called
    assert names_of(plugin.manifest.provides) == sorted(provided)
    assert names_of(plugin.manifest.uses) == sorted(used)
    if plugin.manifest.hooks:
        exported = vars(plugin.module(plugin.manifest.hooks))
        assert sorted(constant for constant, hook in HOOKS.items() if hook.name in exported) == sorted(
            provided
        )


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("from consilium.appkit import hooks\nhooks.TAKE.provider()", (set(), {"TAKE"})),
        ("from consilium.appkit import hooks as shared\nhook = shared.TAKE", (set(), {"TAKE"})),
        ("from consilium.appkit import hooks\n@hooks.TAKE.implement\ndef take(): ...", ({"TAKE"}, set())),
        ("from . import hooks\nhooks.TAKE", (set(), set())),
    ],
)
def test_the_hook_scan_distinguishes_providers_from_callers(source, expected):
    assert hooks_in(ast.parse(source)) == expected


def test_every_hook_is_named_after_its_constant_and_has_a_provider():
    assert [hook.name.upper() for hook in HOOKS.values()] == list(HOOKS)
    provided = {hook for plugin in plugins.installed().values() for hook in plugin.manifest.provides}
    assert provided == set(HOOKS.values())


def test_the_product_names_no_hook_by_a_string():
    calls = [
        f"{path.relative_to(PROJECT)}:{node.lineno}"
        for path in files_matching("offered|providers|Hook")
        if path.parent.name != "appkit"
        for node in walk(parse(path))
        if isinstance(node, ast.Attribute)
        and isinstance(node.value, ast.Name)
        and f"{node.value.id}.{node.attr}" in STRING_HOOKS
    ]
    assert calls == [], "Declare the hook in appkit/hooks.py, and call its `provider` or `providers`."


@pytest.mark.integration
def test_loading_the_manifests_imports_no_client_and_no_other_module_of_an_application():
    program = "import sys; from consilium.appkit import plugins; plugins.installed(); print(*sys.modules)"
    result = subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, text=True, check=True)
    modules = set(result.stdout.split())
    assert not modules & {"aiohttp", "consilium.client", "consilium.contracts", "sqlalchemy", "typer"}
    paths = [module.split(".") for module in modules if module.startswith("consilium.applications.")]
    assert {path[3] for path in paths if len(path) > 3} == {"manifest"}
