"""Every error code is well formed, is in the catalogue, and is raised somewhere. `scripts/docs` writes their page."""

from __future__ import annotations

import re
from types import ModuleType

import pytest

from consilium.appkit import contract_digests, plugins
from consilium.contracts.kernel.operation import Refusal
from consilium.ledger.catalogue import AREAS, CATALOGUE
from scripts.tables.handlers import outcomes
from tests.architecture.rules import FLOORS, PROJECT, product_files
from tests.tables import for_each

CODE = re.compile(r"[a-z][a-z0-9_]*\.[a-z][a-z0-9_]*")
RAISED = re.compile(r"""\bRefused\(\s*(["'])(?P<code>[^"']+)\1""")

for _name in plugins.names():
    plugins.refusals(_name)  # adds the codes of applications
SOURCES = {
    path: path.read_text(encoding="utf-8")
    for path in product_files(*FLOORS, "applications")
    if path.name != "catalogue.py" and "tests" not in path.parts
}


def _refusals(contract: ModuleType) -> dict[str, Refusal]:
    """The constants of an application's contract that are refusals, by name."""
    return {name: value for name, value in vars(contract).items() if isinstance(value, Refusal)}


@for_each("code", sorted(CATALOGUE))
def test_codes_and_their_entries_are_well_formed(code: str) -> None:
    assert CODE.fullmatch(code)
    entry = CATALOGUE[code]
    assert entry.cause.endswith((".", ".)"))
    assert entry.remedy.endswith((".", ".)"))


def test_no_code_stands_in_two_areas() -> None:
    assert sum(map(len, AREAS.values())) == len({code for area in AREAS.values() for code in area})


def test_every_code_has_its_use() -> None:
    """A code that nothing names is no error of this program: it goes."""
    text = "\n".join(SOURCES.values())
    assert sorted(code for area in AREAS.values() for code in area if f'"{code}"' not in text) == []


def test_every_code_that_is_raised_is_in_the_catalogue() -> None:
    raised = {
        (str(path.relative_to(PROJECT)), match["code"])
        for path, text in SOURCES.items()
        for match in RAISED.finditer(text)
    }
    assert len(raised) > 300
    assert sorted((path, code) for path, code in raised if code not in CATALOGUE) == []


def _part_of(name, path):
    parts = path.relative_to(plugins.installed()[name].folder).with_suffix("").parts
    return ".".join(parts).removesuffix(".__init__")


@pytest.mark.parametrize("name", plugins.names())
def test_an_application_declares_every_refusal_and_raises_it(name: str) -> None:
    contract = plugins.installed()[name].module("contract")
    found: dict[str, Refusal] = {}
    for path in contract_digests.agreed_files(name):
        found |= _refusals(plugins.installed()[name].module(_part_of(name, path)))
    assert sorted(found.values()) == sorted(contract.CONTRACT.refusals)
    reached = {code for one in contract.CONTRACT.operations for code in outcomes(one.handler).refusals}
    assert [constant for constant, refusal in found.items() if refusal.code not in reached] == []


@pytest.mark.parametrize("name", plugins.names())
def test_what_an_application_s_clients_refuse_is_declared_and_raised(name: str) -> None:
    if not (plugins.installed()[name].folder / "errors.py").is_file():
        return
    module = plugins.installed()[name].module("errors")
    found = _refusals(module)
    assert sorted(found.values()) == sorted(module.REFUSALS)
    own = "\n".join(
        text
        for path, text in SOURCES.items()
        if ("applications", name) == path.relative_to(PROJECT).parts[:2] and path.name != "errors.py"
    )
    # Or it is handed to a shared reader, which raises it: `Document(raw, BAD_DOCUMENT)`.
    raised = r"raise {0}\(|\([^()]*, {0}\)"
    assert [constant for constant in found if not re.search(raised.format(constant), own)] == []
