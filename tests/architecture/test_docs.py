"""What the pages name exists: files of the project, and the targets of links, with their headings."""

from __future__ import annotations

import re
from pathlib import Path

from tests.architecture.docs_fixtures import CODE, _anchors
from tests.architecture.rules import FLOORS, PACKAGE, PROJECT
from tests.support.tables import for_each

PAGES = sorted(
    page
    for page in (*PROJECT.glob("*.md"), *(PROJECT / "docs").rglob("*.md"), *(PROJECT / "tests").rglob("*.md"))
    if "node_modules" not in page.parts
)
CODE_PAGES = sorted({page.resolve() for folder in FLOORS for page in (PACKAGE / folder).rglob("*.md")})
"""The pages beside the code. They may name files relative to their own folder, so only their links are checked."""
FOLDERS = (*FLOORS, "deploy", "docs", "scripts", "src/consilium", "src/native", "tests", "web")
PATH = re.compile(rf"`((?:{'|'.join(FOLDERS)})/[A-Za-z0-9_./-]*)(?![<A-Za-z0-9_./-])")
LINK = re.compile(r"\[[^\]]+\]\(([^)\s#]*)(?:#([^)\s]+))?\)")
TEST = re.compile(r"`([\w/]+\.py)::(test_\w+)`")


def _names(page: Path) -> list[str]:
    """Not those that end in a placeholder, as `tests/unit/contracts/test_<module>.py`."""
    return [name.rstrip("./") for name in PATH.findall(page.read_text(encoding="utf-8"))]


def _exists(name: str) -> bool:
    """Return whether the repository or the package has this file. A module's name may omit `.py`."""
    return any((root / f"{name}{suffix}").exists() for root in (PROJECT, PACKAGE) for suffix in ("", ".py"))


@for_each("page", PAGES, ids=lambda page: str(page.relative_to(PROJECT)))
def test_files_mentioned_in_the_documentation_exist(page: Path) -> None:
    assert sorted({name for name in _names(page) if not _exists(name)}) == []


@for_each("page", [*PAGES, *CODE_PAGES], ids=lambda page: str(page.relative_to(PROJECT)))
def test_documentation_links_and_anchors_resolve(page: Path) -> None:
    broken = []
    for target, anchor in LINK.findall(CODE.sub("", page.read_text(encoding="utf-8"))):
        if "://" in target or target.startswith("mailto:"):
            continue
        file = (page.parent / target).resolve() if target else page
        if not file.exists() or (anchor and anchor not in _anchors(file)):
            broken.append(f"{target}#{anchor}")
    assert broken == []


@for_each("page", ["docs/concepts/compliance.md", "docs/guides/integrators/conformance.md"], ids=str)
def test_tests_cited_in_the_auditor_guides_exist(page):
    named = TEST.findall((PROJECT / page).read_text("utf-8"))
    assert named
    assert [name for file, name in named if f"def {name}(" not in (PROJECT / file).read_text("utf-8")] == []
