"""Select the tests that a change can affect, for `scripts/test --changed`.

`RULES` is the only table of paths. The first rule that matches a changed path applies, and a path without a rule
selects everything. `.ci/run` never selects.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from consilium.appkit import plugins

PROJECT = Path(__file__).resolve().parents[3]
DEFAULT, INTEGRATION, EXTENDED, SAFETY = TIERS = ("default", "integration", "extended", "safety")
WHOLE_TIER = "."
APPLICATIONS = "src/consilium/applications"
PAGE_CHECKS = (
    "tests/architecture/test_decision_records.py",
    "tests/architecture/test_docs.py",
    "tests/architecture/test_files.py",
    "tests/architecture/test_manual.py",
)
KERNEL_PAGES = ("consensus/README.md", "node/README.md", "p2p/README.md", "storage/README.md")
KERNEL_CHECKS = "tests/architecture/test_kernel.py"
APPLICATION_CHECKS = "tests/architecture/test_applications.py"
CLUSTER_TESTS = {
    "node/backup/": ("test_backup.py",),
    "node/custody/": ("test_erasure.py", "test_resharing.py"),
    "src/consilium/database/": ("test_database_faults.py",),
    "src/consilium/gateway/": ("test_authorization_gate.py", "test_fhir_endpoint.py", "test_fhir_writing.py"),
    "src/consilium/ingest/": ("test_bulk_import.py", "test_messages.py"),
}
"""The main tests in tests/cluster for a folder. All cluster tests together would exceed the budget of ten minutes."""
GIT_TIMEOUT_S = 60


class UnknownChanges(Exception):
    """git cannot list the changes. The message says why."""


@dataclass(frozen=True)
class Selection:
    """The tests that one rule selects, as pairs of a tier and a path, and the reason."""

    reason: str
    targets: tuple[tuple[str, str], ...]


def _in_all_tiers(*paths: str) -> tuple[tuple[str, str], ...]:
    return tuple((tier, path) for path in paths for tier in TIERS)


def _in_integration_tiers(*paths: str) -> tuple[tuple[str, str], ...]:
    return tuple((tier, path) for path in paths for tier in (INTEGRATION, EXTENDED))


def _page(path: str) -> Selection:
    """Select the checks of links and examples, and every test that reads this page."""
    name = Path(path).name
    if application := re.match(rf"{APPLICATIONS}/\w+/", path):
        readers = _test_files_that_contain(name, f"{application[0]}tests")
    elif path in KERNEL_PAGES:
        readers = [KERNEL_CHECKS]
    elif name == "README.md":
        readers = _test_files_that_contain(f'PROJECT / "{path}"', "tests")
    else:
        readers = _test_files_that_contain(f'{name}"', "tests", "scripts")  # The quote skips mere mentions.
    return Selection(
        "documentation: its links and examples, and the tests that name the page",
        _in_all_tiers(*PAGE_CHECKS, *readers),
    )


def _test_file(path: str) -> Selection:
    return Selection("a test file: its own tests", _in_all_tiers(path))


def _application(path: str, name: str) -> Selection:
    users = hook_users(name)
    reason = f"the application {name}: its tests"
    if users:
        reason += f", and those of the applications that use its hooks ({', '.join(users)})"
    importers = _application_tests_that_contain(f"consilium.applications.{name}")
    return Selection(
        f"{reason}; also the fast tests of the layout, and of applications that import it",
        (
            *_in_all_tiers(*(f"{APPLICATIONS}/{owner}/tests" for owner in (name, *users))),
            *((DEFAULT, test_file) for test_file in (APPLICATION_CHECKS, *importers)),
        ),
    )


def _kernel(path: str, package: str) -> Selection:
    return Selection(
        "the kernel: the default and safety tiers, and the integration tests of the changed package",
        ((DEFAULT, WHOLE_TIER), (SAFETY, WHOLE_TIER), *_in_integration_tiers(f"tests/unit/{package}")),
    )


def _package(path: str, package: str) -> Selection:
    cluster_tests = [
        f"tests/cluster/{name}"
        for folder, names in CLUSTER_TESTS.items()
        if path.startswith(folder)
        for name in names
    ]
    return Selection(
        f"the package {package}: the default tier, the package's integration tests, and at most its main cluster tests",
        (
            (DEFAULT, WHOLE_TIER),
            *_in_integration_tiers(f"tests/unit/{package}", *cluster_tests),
        ),
    )


def _browser_code(path: str) -> Selection:
    application_tests = _application_tests_that_contain("tests.web", "tests.portal")
    return Selection(
        "browser code: its tests in Node.js and in the browser, and those of the applications",
        _in_all_tiers("tests/web", "tests/portal", *application_tests),
    )


def _everything(path: str) -> Selection:
    return Selection("no rule covers this path: everything", _in_all_tiers(WHOLE_TIER))


RULES = (
    (r"(?!tests/).*\.md|docs/.*|mkdocs\.yml", _page),
    (r"(?:tests|src/consilium/applications/\w+/tests)/(?:.*/)?test_\w+\.py", _test_file),
    (r"src/consilium/applications/(\w+)/.*", _application),
    (r"(consensus|p2p|storage)/.*", _kernel),
    (r"src/consilium/(ledger)/.*", _kernel),
    (r"(node/(?:consensus|mempool|peers|recovery|sync))/.*", _kernel),
    (r"(node)/.*", _package),
    (r"src/consilium/(?!applications/)(\w+)/.*", _package),
    (r"web/.*", _browser_code),
)


def selection_for(path: str) -> Selection:
    """Return the tests for one changed path, which is relative to the project."""
    for pattern, select in RULES:
        if match := re.fullmatch(pattern, path):
            return select(path, *match.groups())
    return _everything(path)


def hook_users(name: str) -> list[str]:
    """Return the other applications whose manifests use a hook that this application provides."""
    manifests = {owner: plugin.manifest for owner, plugin in plugins.installed().items()}
    provided = {hook.name for hook in manifests[name].provides} if name in manifests else set()
    return sorted(
        owner
        for owner, manifest in manifests.items()
        if owner != name and any(hook.name in provided for hook in manifest.uses)
    )


def paths_by_tier(selections: Iterable[Selection]) -> dict[str, list[str]]:
    """Return the paths to run in each tier that has any. An empty list stands for the whole tier."""
    targets = {target for selection in selections for target in selection.targets}
    plan = {}
    for tier in TIERS:
        paths = {path for owner, path in targets if owner == tier and (PROJECT / path).exists()}
        if WHOLE_TIER in paths:
            plan[tier] = []
        elif paths:
            plan[tier] = sorted(path for path in paths if not paths & {*map(str, Path(path).parents)})
    return plan


def changed_paths(revision: str, root: Path = PROJECT) -> list[str]:
    """Return the paths that changed since this branch left a revision, including uncommitted and new files.

    A renamed file counts under both of its names.
    """
    base = _git(root, "merge-base", revision, "HEAD").strip()
    tracked = _git(root, "diff", "--name-only", "--no-renames", "-z", base, "--")
    untracked = _git(root, "ls-files", "--others", "--exclude-standard", "-z")
    return sorted({*tracked.split("\0"), *untracked.split("\0")} - {""})


def _git(root: Path, *arguments: str) -> str:
    try:
        process = subprocess.run(
            ["git", *arguments], cwd=root, capture_output=True, text=True, timeout=GIT_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise UnknownChanges(f"git did not run: {error}") from error
    if process.returncode != 0:
        raise UnknownChanges(process.stderr.strip() or "the revision shares no history with this branch")
    return process.stdout


def _application_tests_that_contain(*texts: str) -> list[str]:
    folders = [str(folder.relative_to(PROJECT)) for folder in (PROJECT / APPLICATIONS).glob("*/tests")]
    return sorted({file for text in texts for file in _test_files_that_contain(text, *folders)})


def _test_files_that_contain(text: str, *folders: str) -> list[str]:
    """Return the test files in some folders that contain a text, or that import a helper module that does."""
    sources = {file: source for folder in folders for file, source in _sources(folder).items()}
    pending = [file for file, source in sources.items() if text in source]
    readers = set(pending)
    while pending:
        if (helper := pending.pop()).name.startswith("test_"):
            continue
        package = re.escape(".".join(helper.parent.relative_to(PROJECT).parts).removeprefix("src."))
        imports_helper = re.compile(rf"from {package}(\.| import (\([^)]*|.*)\b){helper.stem}\b").search
        importers = {
            file for file, source in sources.items() if helper.stem in source and imports_helper(source)
        }
        pending += importers - readers
        readers |= importers
    return sorted(str(file.relative_to(PROJECT)) for file in readers if file.name.startswith("test_"))


@cache
def _sources(folder: str) -> dict[Path, str]:
    return {file: file.read_text("utf-8") for file in (PROJECT / folder).rglob("*.py")}
