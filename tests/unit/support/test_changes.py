"""`scripts/test --changed` selects the tests that a change can affect, and prints its reasons."""

import subprocess

import pytest

from scripts.tooling.testing import command as runner
from tests.support.running import changes

CLAIMS = "src/consilium/applications/claims"


def plan(*paths):
    return changes.paths_by_tier(map(changes.selection_for, paths))


def test_a_change_to_an_application_selects_its_own_tests_in_every_tier():
    own_tests = "src/consilium/applications/timestamps/tests"
    assert plan("src/consilium/applications/timestamps/manifest.py") == {
        "default": [own_tests, changes.APPLICATION_CHECKS],
        "integration": [own_tests],
        "extended": [own_tests],
        "safety": [own_tests],
    }


def test_a_change_to_an_application_selects_the_fast_tests_of_applications_that_import_it():
    selected = plan(f"{changes.APPLICATIONS}/visit/tests/cases.py")
    importer = f"{changes.APPLICATIONS}/agreements/tests/test_contract.py"
    assert importer in selected["default"]
    assert importer not in selected["integration"]


def test_a_change_to_browser_code_selects_the_applications_browser_tests():
    assert {"tests/web", "tests/portal", f"{CLAIMS}/tests/test_portal.py"} <= {
        *plan("web/portal/new.ts")["integration"]
    }


def test_a_change_to_a_package_selects_its_main_cluster_tests():
    for tier in ("integration", "extended"):
        assert "tests/cluster/test_resharing.py" in plan("node/custody/new.py")[tier]
    for folder, names in changes.CLUSTER_TESTS.items():
        assert (changes.PROJECT / folder).is_dir()
        assert {f"tests/cluster/{name}" for name in names} <= {*plan(f"{folder}new.py")["integration"]}


def test_a_change_to_an_application_also_selects_the_tests_of_its_hook_users():
    selection = changes.selection_for("src/consilium/applications/accounts/contract/__init__.py")
    assert ("integration", f"{CLAIMS}/tests") in selection.targets
    assert "claims" in selection.reason
    assert "accounts" not in changes.hook_users("claims")


@pytest.mark.parametrize(
    ("path", "package"),
    [
        ("consensus/replica.py", "consensus"),
        ("storage/trie.py", "storage"),
        ("src/consilium/ledger/codec.py", "ledger"),
        ("node/sync/snapshots.py", "node/sync"),
    ],
)
def test_a_change_to_the_kernel_selects_all_default_and_safety_tests(path, package):
    own_tests = [f"tests/unit/{package}"]
    assert plan(path) == {"default": [], "integration": own_tests, "extended": own_tests, "safety": []}


@pytest.mark.parametrize(
    ("path", "package"), [("src/consilium/formats/fhir/new.py", "formats"), ("node/rpc/new.py", "node")]
)
def test_a_change_outside_the_kernel_selects_default_tests_and_its_own_integration_tests(path, package):
    own_tests = [f"tests/unit/{package}"]
    assert plan(path) == {"default": [], "integration": own_tests, "extended": own_tests}


def test_a_documentation_change_selects_the_link_checks_and_the_tests_of_its_examples():
    assert plan("src/native/README.md")["default"] == sorted(changes.PAGE_CHECKS)
    assert "tests/cluster/test_pages.py" in plan("docs/guides/integrators/sdk.md")["integration"]
    assert f"{CLAIMS}/tests/test_cluster.py" in plan(f"{CLAIMS}/README.md")["integration"]


@pytest.mark.parametrize(
    ("page", "reader"),
    [
        ("consensus/README.md", "tests/architecture/test_kernel.py"),
        ("docs/guides/operators/runbook.md", "tests/cluster/test_quorum_recovery.py"),
        ("docs/reference/access-table.md", "tests/cluster/access_table/test_access_table.py"),
        ("docs/guides/operators/backup.md", "tests/unit/scripts/test_deployment_guide.py"),
        (f"{CLAIMS}/model/plans/README.md", f"{CLAIMS}/tests/test_terms.py"),
    ],
)
def test_a_documentation_change_selects_a_test_that_reads_the_page_indirectly(page, reader):
    assert reader in plan(page)["integration"]


@pytest.mark.parametrize("path", ["pyproject.toml", "tests/cluster/desk.py", "src/native/src/lib.rs", "new"])
def test_a_changed_path_without_a_selection_rule_selects_all_tests(path):
    assert plan(path, "README.md") == {"default": [], "integration": [], "extended": [], "safety": []}


def test_a_test_file_is_selected_once_and_not_after_its_deletion():
    assert plan(f"{CLAIMS}/tests/test_cluster.py")["default"] == [f"{CLAIMS}/tests/test_cluster.py"]
    assert plan(f"{CLAIMS}/tests/test_cluster.py", f"{CLAIMS}/errors.py") == plan(f"{CLAIMS}/errors.py")
    assert plan("tests/unit/test_deleted.py") == {}


@pytest.mark.integration
def test_changes_include_commits_edits_new_files_and_both_names_of_a_moved_file(tmp_path):
    def git(*arguments):
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *arguments], cwd=tmp_path, check=True, capture_output=True)

    for name in ("edited", "moved", "unchanged", ".gitignore"):
        (tmp_path / name).write_text(f"{name}\nignored\n" if name != ".gitignore" else "ignored\n")
    git("init")
    git("add", ".")
    git("commit", "-m", "First")
    git("mv", "moved", "renamed")
    git("commit", "-m", "Second")
    for name in ("edited", "new pagé", "ignored"):
        (tmp_path / name).write_text("changed")
    assert changes.changed_paths("HEAD", tmp_path) == ["edited", "new pagé"]
    assert changes.changed_paths("HEAD~1", tmp_path) == ["edited", "moved", "new pagé", "renamed"]
    with pytest.raises(changes.UnknownChanges, match="no-such-branch"):
        changes.changed_paths("no-such-branch", tmp_path)


@pytest.mark.parametrize(
    ("arguments", "revision", "options"),
    [
        (["--changed"], "HEAD", []),
        (["--changed", "-x"], "HEAD", ["-x"]),
        (["-x", "--changed", "main", "-v"], "main", ["-x", "-v"]),
        (["--changed=HEAD~2"], "HEAD~2", []),
    ],
)
def test_the_runner_prints_its_reasons_and_passes_other_options_on(
    monkeypatch, capsys, arguments, revision, options
):
    runs = []
    monkeypatch.setattr(changes, "changed_paths", {revision: ["tests/unit/support/test_changes.py"]}.get)
    monkeypatch.setattr(runner, "_run_tiers", lambda *run: runs.append(run) or 1)
    assert runner.main(arguments) == 1
    assert runs == [(plan("tests/unit/support/test_changes.py"), options)]
    assert (
        "Changed: tests/unit/support/test_changes.py\n  a test file: its own tests\n"
        in capsys.readouterr().out
    )


def test_the_changed_option_fails_for_an_unknown_revision_but_not_if_nothing_changed(monkeypatch, capsys):
    def fail(revision):
        raise changes.UnknownChanges("no such revision")

    monkeypatch.setattr(changes, "changed_paths", fail)
    assert runner.main(["--changed", "typo"]) == runner.USAGE_ERROR
    monkeypatch.setattr(changes, "changed_paths", lambda revision: [])
    assert runner.main(["--changed"]) == runner.PASSED
    assert "Nothing has changed since HEAD" in capsys.readouterr().out
