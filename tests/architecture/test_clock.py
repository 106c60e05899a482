"""Only `runtime.clock` reads the machine's clocks."""

from __future__ import annotations

import ast
import re

import pytest

from tests.architecture.rules import PACKAGE, files_matching, source_of, walk

READS_CLOCK = re.compile(
    r"time\.(time|monotonic|perf_counter|process_time|thread_time|clock_gettime)(_ns)?"
    r"|datetime\.(datetime|date)\.(now|utcnow|today)"
)
# `start_time` runs before a command imports anything, and the clock module would load asyncio for every help page.
CLOCK_READERS = (PACKAGE / "runtime" / "clock.py", PACKAGE / "appkit" / "cli" / "start_time.py")
# These functions read the clock if the call has at most this many arguments.
DEFAULTS_TO_NOW = {
    "time.gmtime": 0,
    "time.localtime": 0,
    "time.ctime": 0,
    "time.asctime": 0,
    "time.strftime": 1,
}


def clock_reads(source):
    """Return the numbers of the lines that read a clock directly, whichever way they import it."""
    nodes = walk(ast.parse(source))
    imported = {}
    for node in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            imported |= {alias.asname or alias.name: prefix + alias.name for alias in node.names}

    def name_of(node):
        if isinstance(node, ast.Attribute):
            return f"{name_of(node.value)}.{node.attr}"
        return imported.get(node.id, "") if isinstance(node, ast.Name) else ""

    def reads_clock(node):
        if isinstance(node, ast.Call):
            return len(node.args) <= DEFAULTS_TO_NOW.get(name_of(node.func), -1)
        return isinstance(node, (ast.Attribute, ast.Name)) and READS_CLOCK.fullmatch(name_of(node))

    return sorted({node.lineno for node in nodes if reads_clock(node)})


def test_the_product_reads_the_time_only_through_the_clock_module():
    found = [
        f"{path.relative_to(PACKAGE)}:{line}"
        for path in files_matching(r"(import|from) (date)?time\b")
        if path not in CLOCK_READERS
        for line in clock_reads(source_of(path))
    ]
    assert not found, f"Use consilium.runtime.clock in: {', '.join(found)}"


@pytest.mark.parametrize(
    ("source", "lines"),
    [
        ("import time\nclock = time.monotonic", [2]),
        ("import time as t\nt.time_ns()", [2]),
        ("from time import perf_counter as now\nnow()", [2]),
        ("import datetime\ndatetime.date.today()", [2]),
        ("from datetime import datetime\ndatetime.now()", [2]),
        ("import time\ntime.gmtime()\ntime.gmtime(0)\ntime.sleep(1)\nloop.time()", [2]),
    ],
)
def test_the_clock_check_detects_each_way_of_reading_the_time(source, lines):
    assert clock_reads(source) == lines
