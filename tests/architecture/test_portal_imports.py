"""The portal's modules import each other in one direction. Imports of types and dynamic imports count too."""

import re
from graphlib import CycleError, TopologicalSorter

import pytest

from tests.architecture.rules import PROJECT

RELATIVE_IMPORT = re.compile(r"""(?:from |import[ (])["'](\.[^"']+)["']""")


def import_order(folder):
    """Return a folder's modules, each after those that it imports. A CycleError names the modules of a cycle."""
    sorter = TopologicalSorter()
    for path in folder.resolve().rglob("*.[jt]s"):
        source = re.sub(r"(?m)^//.*", "", path.read_text("utf-8"))
        sorter.add(path, *((path.parent / name).resolve() for name in RELATIVE_IMPORT.findall(source)))
    return [path.name for path in sorter.static_order()]


def test_the_portal_has_no_import_cycle():
    order = import_order(PROJECT / "web" / "portal")
    assert order.index("areas.js") < order.index("area-pages.ts")


@pytest.mark.parametrize(
    "line",
    [
        'import "./menu.ts";',
        'import type { Menu } from "./menu.ts";',
        '/** @type {import("./menu.ts").Menu} */',
    ],
)
def test_each_kind_of_import_can_close_a_cycle(tmp_path, line):
    (tmp_path / "menu.ts").write_text('const load = () => import("./page.ts");')
    (tmp_path / "page.ts").write_text(line)
    with pytest.raises(CycleError):
        import_order(tmp_path)
