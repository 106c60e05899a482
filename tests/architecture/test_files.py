"""What holds for every file of the project: no path of somebody's machine, names that say something."""

from __future__ import annotations

import re

import pytest

from tests.architecture.docs_fixtures import project_files
from tests.architecture.rules import PROJECT

MACHINE_PATH = re.compile(
    r"/(?<![\w.~$}-]/)(?:" + "|".join(("work", "root", "home", "Users", "mnt")) + r")/\w"
)
EMPTY_NAMES = {"utils", "helpers", "manager", "common", "misc"}
BINARY = {".bin", ".png", ".ico", ".woff2", ".zip", ".pdf", ".pyc"}


@pytest.mark.integration
def test_no_file_contains_a_machine_specific_path() -> None:
    found = [
        f"{path.relative_to(PROJECT)}:{number}: {line.strip()[:120]}"
        for path in project_files()
        if path.suffix not in BINARY
        and MACHINE_PATH.search(text := path.read_text(encoding="utf-8", errors="replace"))
        for number, line in enumerate(text.splitlines(), start=1)
        if MACHINE_PATH.search(line)
    ]
    assert found == []


@pytest.mark.parametrize("text", ["see /" + "work/main", "'/" + "home/ann/x'", "open('/" + "Users/ann')"])
def test_machine_specific_paths_are_detected(text: str) -> None:
    assert MACHINE_PATH.search(text)


@pytest.mark.parametrize("text", ["https://example.org/home/page", "a/work/b", "~/work/x", "${DIR}/root/x"])
def test_portable_paths_are_not_flagged(text: str) -> None:
    assert MACHINE_PATH.search(text) is None


@pytest.mark.integration
def test_no_module_has_a_generic_name() -> None:
    names = [
        path for path in project_files() if path.suffix == ".py" and set(path.stem.split("_")) & EMPTY_NAMES
    ]
    assert [str(path.relative_to(PROJECT)) for path in names] == []
