"""Applications use Consilium only through the names that docs/reference/application-api.md lists."""

import ast
from importlib import import_module
from importlib.util import resolve_name
from string import Template

import pytest

from consilium.appkit import plugins
from consilium.cli.application.scaffold import TEMPLATES
from scripts.tooling.docs.application_api import API_MODULES, members
from tests.architecture.rules import walk


def violations(source, package, application):
    """Yield the line and name of each use outside the API. `application` is the application's own package."""
    nodes = walk(ast.parse(source))
    modules = {}

    def is_foreign(name):
        return name.partition(".")[0] == "consilium" and not f"{name}.".startswith(f"{application}.")

    for node in nodes:
        if isinstance(node, ast.Import):
            yield from ((node.lineno, one.name) for one in node.names if is_foreign(one.name))
        elif isinstance(node, ast.ImportFrom):
            module = resolve_name("." * node.level + (node.module or ""), package)
            for one in node.names:
                if module in API_MODULES and one.name in import_module(module).__all__:
                    allowed = members(import_module(module), one.name)
                    if allowed is not None:
                        modules[one.asname or one.name] = (module, one.name, allowed)
                elif is_foreign(f"{module}.{one.name}"):
                    yield node.lineno, f"{module}.{one.name}"
    for node in nodes:
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in modules:
            module, name, allowed = modules[node.value.id]
            # A local variable may hide the module, so only attributes that the module has count.
            if node.attr not in allowed and hasattr(getattr(import_module(module), name), node.attr):
                yield node.lineno, f"{module}.{name}.{node.attr}"


def test_applications_use_only_the_api():
    found = []
    for plugin in plugins.installed().values():
        for path in sorted(plugin.folder.rglob("*.py")):
            folders = path.relative_to(plugin.folder).parts[:-1]
            if "tests" not in folders:
                uses = violations(path.read_bytes(), ".".join((plugin.package, *folders)), plugin.package)
                found += [f"{path.resolve()}:{line}: {name}" for line, name in uses]
    for path in sorted(TEMPLATES.glob("*.py.tmpl")):
        if not path.name.startswith("test_"):
            source = Template(path.read_text("utf-8")).substitute(name="notary", package="notary")
            found += [f"{path}:{line}: {name}" for line, name in violations(source, "notary", "notary")]
    assert not found, "These names are not in docs/reference/application-api.md:\n" + "\n".join(found)


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("from consilium.client.session import Session", "consilium.client.session.Session"),
        ("from consilium.client import session", "consilium.client.session"),
        ("def f():\n    import consilium.runtime.files", "consilium.runtime.files"),
        ("from consilium import sdk", "consilium.sdk"),
        ("from ..alphabet import contract", "consilium.applications.alphabet.contract"),
        ("from consilium.appkit import plugins as p\np.rulebook()", "consilium.appkit.plugins.rulebook"),
    ],
)
def test_the_application_api_check_reports_a_forbidden_import(source, name):
    own = "consilium.applications.alpha"
    assert [found for _, found in violations(source, own, own)] == [name]


def test_every_exported_name_exists():
    missing = []
    for api in map(import_module, API_MODULES):
        missing += [f"{api.__name__}.{name}" for name in api.__all__ if not hasattr(api, name)]
        for name, allowed in api.MODULE_MEMBERS.items():
            module = getattr(api, name)
            missing += [f"{api.__name__}.{name}.{one}" for one in allowed if not hasattr(module, one)]
    assert missing == []
