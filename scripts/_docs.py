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

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from consilium.appkit import plugins  # noqa: E402
from scripts.tables import (  # noqa: E402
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
    sdk,
    searches,
    state,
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
    "operations": contracts.operations,
    "reasons": contracts.reasons,
    "search limits": searches.limits,
    "search parameters": searches.names,
    "settings": contracts.terms,
    "state keys": state.page,
    "subjects": sdk.subjects,
    **{f"application {name}": partial(contracts.application, name) for name in plugins.names()},
}
FILES: Final[dict[str, Callable[[], str]]] = {
    "src/consilium/cli/help_index.json": commands.described,
    "src/consilium/cli/inspect/shapes.json": formats.page,
    "web/client/refusals.js": browser.refusals,
    "web/client/shapes.js": browser.shapes,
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
    shown: set[str] = set()
    stale: list[str] = []
    try:
        for path in pages():
            text = path.read_text(encoding="utf-8")
            new, names = rewritten(text, path)
            shown |= names
            if new != text:
                stale.append(str(path.relative_to(ROOT)))
                if not options.check:
                    path.write_text(new, encoding="utf-8")
        for name, write in FILES.items():
            path = ROOT / name
            new = write()
            if not path.exists() or path.read_text(encoding="utf-8") != new:
                stale.append(name)
                if not options.check:
                    path.write_text(new, encoding="utf-8")
        for name in sorted(TABLES.keys() - shown):
            raise InvalidMarker(
                f"no page shows the table {name!r}: add `<!-- written by scripts/docs: {name} -->`"
            )
    except InvalidMarker as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    for name in stale:
        print(f"{name}: out of date" if options.check else f"{name}: written")
    if stale and options.check:
        print("what to do: run scripts/docs, and commit what it writes", file=sys.stderr)
    return int(bool(stale and options.check))


def pages() -> Iterator[Path]:
    """Yield the files that may contain generated tables."""
    yield from sorted(ROOT.glob("*.md"))
    yield from sorted((ROOT / "docs").rglob("*.md"))
    yield from sorted((ROOT / "src/consilium/applications").glob("*/README.md"))
    yield from sorted((ROOT / "src/consilium/sdk").glob("*.py"))


def rewritten(text: str, path: Path) -> tuple[str, set[str]]:
    """Return a file's text with regenerated tables, and the names of those tables. Raises InvalidMarker."""
    name = path.relative_to(ROOT)
    lines: list[str] = []
    shown: set[str] = set()
    open_mark = ""
    for number, line in enumerate(text.removesuffix("\n").split("\n"), 1):
        mark = BEGIN.fullmatch(line)
        if mark is not None:
            if open_mark:
                raise InvalidMarker(f"{name}:{number}: {open_mark!r} has no end before this line")
            open_mark = mark["name"]
            if open_mark not in TABLES:
                raise InvalidMarker(f"{name}:{number}: no table {open_mark!r}; there are {', '.join(TABLES)}")
            shown.add(open_mark)
            between = "\n" if line.startswith("<!--") else ""
            lines += [line, f"{between}{_linked(TABLES[open_mark](), path)}{between}"]
        elif line in END and open_mark:
            open_mark = ""
        if not open_mark:
            lines.append(line)
    if open_mark:
        raise InvalidMarker(f"{name}: {open_mark!r} has no end")
    return "\n".join(lines) + "\n", shown


def _linked(table: str, path: Path) -> str:
    """Make links that start at the project's root relative to the page."""
    return LINK.sub(lambda link: f"]({os.path.relpath(ROOT / link[1], path.parent)})", table)


if __name__ == "__main__":
    sys.exit(main())
