"""Only the `formats` package parses CSV files and dates."""

import re

from tests.architecture.rules import PACKAGE, files_matching, source_of

PARSING = re.compile(r"^\s*(?:import|from) csv\b|\.(?:strptime|fromisoformat)\b", re.MULTILINE)
EXCEPTIONS = {
    # The runtime is a lower layer than `formats`, and this module only reads the timestamps of its own log.
    "runtime/logging/console.py",
}


def test_only_the_formats_package_parses_csv_and_dates():
    parsing = {
        path.relative_to(PACKAGE).as_posix()
        for path in files_matching("csv|strptime|fromisoformat")
        if PARSING.search(source_of(path))
    }
    assert {name for name in parsing if not name.startswith("formats/")} == EXCEPTIONS
