"""Generate the documentation's tables from the code. `scripts/docs --check` only reports what is out of date.

A text that both the program and a page show is defined once, in the code. This script replaces whatever is between
two marker comments in the page:

    <!-- written by scripts/docs: errors -->
    <!-- end -->

In a Python file, the markers begin with `#`. `TABLES` maps each marker name to its generator, including one for
each installed application.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from consilium.appkit import plugins
from scripts.tooling import ROOT
from scripts.tooling.docs import (
    application_api,
    browser,
    commands,
    configuration,
    contracts,
    doctor,
    errors,
    formats,
    metrics,
    numbers,
    operation_types,
    sdk,
    searches,
    state,
    stores,
)

TABLES: Final[dict[str, Callable[[], str]]] = {
    "applications": contracts.application_names,
    "application API": application_api.page,
    "application modules": sdk.imports,
    "changes by vote": contracts.changes,
    "classes": contracts.class_names,
    "command groups": commands.groups,
    "commands": commands.every,
    "checks of the doctor": doctor.checks,
    "configuration": configuration.page,
    "decision table": contracts.decisions,
    "errors": errors.page,
    "functions": sdk.operations,
    "metrics": metrics.page,
    "nodes and founders": sdk.others,
    "official numbers": numbers.kinds,
    "operation types": operation_types.page,
    "operations": contracts.operations,
    "reasons": contracts.reasons,
    "search limits": searches.limits,
    "search parameters": searches.names,
    "settings": contracts.terms,
    "state keys": state.page,
    "stores": stores.page,
    "subjects": sdk.subjects,
    **{f"application {name}": partial(contracts.application, name) for name in plugins.names()},
}
FILES: Final[dict[str, Callable[[], str]]] = {
    "src/consilium/cli/help_index.json": commands.described,
    "src/consilium/cli/inspect/shapes.json": formats.page,
    "web/client/refusals.js": browser.refusals,
    "web/client/shapes.js": browser.shapes,
    "web/clinical/substance-tables.ts": browser.substance_tables,
}
"""Files that are generated in full."""
BEGIN: Final = re.compile(r"(?:<!--|#) written by scripts/docs: (?P<name>.+?)(?: -->)?")
END: Final = ("<!-- end -->", "# end")
LINK: Final = re.compile(r"\]\(/([^)]+)\)")


class InvalidMarker(Exception):
    """A marker is unknown, unclosed or missing. The message gives its location."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Regenerate the documentation. Return 1 if a marker is invalid, or if `--check` finds an outdated file."""
    parser = argparse.ArgumentParser(prog="scripts/docs", description=__doc__.splitlines()[0])
    parser.add_argument("--check", action="store_true", help="report outdated files without changing them")
    options = parser.parse_args(arguments)
    seen_tables: set[str] = set()
    stale_paths: list[str] = []
    try:
        for path in pages():
            text = path.read_text(encoding="utf-8")
            new_text, table_names = regenerate_tables(text, path)
            seen_tables |= table_names
            if new_text != text:
                stale_paths.append(str(path.relative_to(ROOT)))
                if not options.check:
                    path.write_text(new_text, encoding="utf-8")
        for name, generate in FILES.items():
            path = ROOT / name
            new_text = generate()
            if not path.exists() or path.read_text(encoding="utf-8") != new_text:
                stale_paths.append(name)
                if not options.check:
                    path.write_text(new_text, encoding="utf-8")
        for name in sorted(TABLES.keys() - seen_tables):
            raise InvalidMarker(
                f"no page shows the table {name!r}: add `<!-- written by scripts/docs: {name} -->`"
            )
    except InvalidMarker as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    for name in stale_paths:
        print(f"{name}: out of date" if options.check else f"{name}: written")
    if stale_paths and options.check:
        print("what to do: run scripts/docs, and commit what it writes", file=sys.stderr)
    return int(bool(stale_paths and options.check))


def pages() -> Iterator[Path]:
    """Yield the files that may contain generated tables."""
    yield from sorted(ROOT.glob("*.md"))
    yield from sorted((ROOT / "docs").rglob("*.md"))
    yield from sorted((ROOT / "src/consilium/applications").glob("*/README.md"))
    yield from sorted((ROOT / "src/consilium/sdk").glob("*.py"))


def regenerate_tables(text: str, path: Path) -> tuple[str, set[str]]:
    """Return a file's text with regenerated tables, and the names of those tables. Raises InvalidMarker."""
    relative_path = path.relative_to(ROOT)
    lines: list[str] = []
    table_names: set[str] = set()
    open_table = ""
    for line_number, line in enumerate(text.removesuffix("\n").split("\n"), 1):
        begin_marker = BEGIN.fullmatch(line)
        if begin_marker is not None:
            if open_table:
                raise InvalidMarker(
                    f"{relative_path}:{line_number}: {open_table!r} has no end before this line"
                )
            open_table = begin_marker["name"]
            if open_table not in TABLES:
                raise InvalidMarker(
                    f"{relative_path}:{line_number}: no table {open_table!r}; there are {', '.join(TABLES)}"
                )
            table_names.add(open_table)
            padding = "\n" if line.startswith("<!--") else ""
            lines += [line, f"{padding}{_relativise_links(TABLES[open_table](), path)}{padding}"]
        elif line in END and open_table:
            open_table = ""
        if not open_table:
            lines.append(line)
    if open_table:
        raise InvalidMarker(f"{relative_path}: {open_table!r} has no end")
    return "\n".join(lines) + "\n", table_names


def _relativise_links(table: str, path: Path) -> str:
    """Rewrite links that start at the project root so that they are relative to the page."""
    return LINK.sub(lambda link: f"]({os.path.relpath(ROOT / link[1], path.parent)})", table)


if __name__ == "__main__":
    sys.exit(main())
