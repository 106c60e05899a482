"""Make an application from the templates of `consilium application new` visible to this process for one test."""

import sys
from string import Template

import pytest
import typer.main
from typer import testing

from consilium.appkit import contract_digests, plugins
from consilium.cli.application.scaffold import TEMPLATES
from consilium.ledger.catalogue import CATALOGUE

CACHED = (plugins.installed, plugins.versions, plugins.registry, plugins.rulebook, contract_digests.about)


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A folder on the import path. The process forgets the applications in it after the test."""
    folder = tmp_path / "site"
    folder.mkdir()
    monkeypatch.syspath_prepend(folder)
    # Other tests share one cached command tree, which must neither hide this test's plugins nor keep them.
    monkeypatch.setattr(testing, "_get_command", typer.main.get_command)
    for function in CACHED:
        function.cache_clear()
    yield folder
    for function in CACHED:
        function.cache_clear()
    for package in folder.glob("*/manifest.py"):
        for module in [name for name in sys.modules if name.partition(".")[0] == package.parent.name]:
            del sys.modules[module]
        CATALOGUE.pop(f"{package.parent.name.removeprefix('consilium_')}.already_registered", None)


def install_scaffold(folder, name):
    """Write the files that installing the wheel of a new application would write."""
    package = f"consilium_{name}"
    (folder / package).mkdir(parents=True)
    for module in ("__init__", "cli", "client", "contract", "database", "manifest"):
        template = Template((TEMPLATES / f"{module}.py.tmpl").read_text("utf-8"))
        (folder / package / f"{module}.py").write_text(template.substitute(name=name, package=package))
    metadata = folder / f"{package}-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text(f"Name: {package}\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text(
        f"[consilium.applications]\n{name} = {package}.manifest:APPLICATION\n"
    )


def edit(path, old, new):
    """Replace text that a file must contain."""
    text = path.read_text("utf-8")
    assert old in text
    path.write_text(text.replace(old, new), "utf-8")
