"""Every test is in exactly one tier, and `scripts/test` and the plugins behind it do what
CONTRIBUTING.md says."""

from __future__ import annotations

import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from scripts.tooling import command_line
from tests.support.running.tiers import ALL_FILES, INTEGRATION_MODULE, PARTS, TIERS
from tests.support.suites import PROJECT

pytestmark = pytest.mark.integration

SETTINGS = f"""
[pytest]
addopts = -q --disable-plugin-autoload --assert=plain -p asyncio -p tests.support.running.tiers
    -p tests.support.running.isolation -p no:cacheprovider
pythonpath = {PROJECT}
asyncio_mode = auto
markers =
    cluster
    extended
    integration
    safety
    smoke
    soak
"""
IMPORTS = "import asyncio, multiprocessing, os, socket, subprocess, sys, time, pytest\n"
LIST_TIERS = """
import sys, pytest

class Lister:
    def pytest_collection_finish(self, session):
        from tests.support.running.tiers import ALL_FILES
        print("", *(f"tier {tier} {name}" for tier, name in session.config.stash[ALL_FILES]), sep="\\n")

sys.exit(pytest.main(["--collect-only", "-qq", "--tier=integration"], plugins=[Lister()]))
"""


def run_pytest(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "pytest", *arguments], cwd=folder, capture_output=True, text=True
    )


def collected(folder: Path, *arguments: str) -> list[str]:
    done = run_pytest(folder, "--collect-only", *arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return [line for line in done.stdout.splitlines() if re.match(r"\S+\.py::", line)]


def names(tests: list[str]) -> list[str]:
    return [test.partition("::test_")[2] for test in tests]


@pytest.fixture
def sample(tmp_path: Path):
    """Return a function that writes a test file into a project with our plugins, and returns the project's folder."""
    (tmp_path / "pytest.ini").write_text(SETTINGS)

    def write(source: str, name: str = "test_sample.py") -> Path:
        (tmp_path / name).write_text(IMPORTS + source)
        return tmp_path

    return write


def tiers_and_files(config: pytest.Config) -> set[tuple[str, str]]:
    """Return this run's collection if it is complete, and otherwise collect the project in another process."""
    if ALL_FILES in config.stash:
        return config.stash[ALL_FILES]
    done = subprocess.run([sys.executable, "-c", LIST_TIERS], cwd=PROJECT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return set(re.findall(r"^tier (\w+) (\S+)$", done.stdout, re.MULTILINE))


@pytest.mark.timeout(600)
def test_every_test_file_is_collected_and_the_default_tier_covers_every_package(pytestconfig) -> None:
    """A collection takes long, so one serves both purposes. It fails if a test is in two tiers."""
    found = tiers_and_files(pytestconfig)
    assert {tier for tier, _ in found} == set(TIERS)

    tracked = subprocess.check_output(["git", "ls-files", "*/test_*.py"], cwd=PROJECT, text=True).split()
    files = {name for name in tracked if re.search(r"def test_", (PROJECT / name).read_text("utf-8"))}
    assert files - {name for _, name in found} == set()

    for tier, name in found:
        source = (PROJECT / name).read_text("utf-8")
        if tier in ("extended", "safety", "soak"):
            assert f"mark.{tier}" in source, f"the {tier} tier ignores {name}"
        elif tier == "default" and INTEGRATION_MODULE.search(source):
            assert "mark.smoke" in source, f"the default tier ignores {name}"

    folders = {folder.name for tier, name in found if tier == "default" for folder in Path(name).parents}
    packages = [
        *PROJECT.glob("src/consilium/*/__init__.py"),
        *PROJECT.glob("src/consilium/applications/*/__init__.py"),
    ]
    assert len(packages) > 20
    assert {package.parent.name for package in packages} - folders == set()


@pytest.mark.extended
def test_markers_and_fixtures_decide_the_tier(sample) -> None:
    sample(
        "pytestmark = pytest.mark.integration\ndef test_module(): ...\n@pytest.mark.soak\ndef test_own(): ..."
    )
    folder = sample(
        """
def test_plain(): ...
@pytest.mark.cluster
def test_cluster(): ...
@pytest.mark.cluster
@pytest.mark.smoke
def test_smoke(): ...
def test_fixture(consilium_cluster): ...
@pytest.mark.extended
def test_slow(consilium_cluster): ...
@pytest.mark.safety
def test_safety(): ...
""",
        "test_other.py",
    )
    assert {tier: names(collected(folder, f"--tier={tier}")) for tier in TIERS} == {
        "default": ["plain", "smoke"],
        "integration": ["cluster", "fixture", "module"],
        "extended": ["slow"],
        "safety": ["safety"],
        "soak": ["own"],
    }
    assert names(collected(folder)) == ["plain", "smoke"]
    assert names(collected(folder, "test_sample.py")) == ["module", "own"]


def test_the_extended_marker_of_a_module_moves_only_its_integration_tests(sample) -> None:
    folder = sample(
        "pytestmark = pytest.mark.extended\ndef test_fast(): ...\ndef test_slow(one_node): ...\n"
        "@pytest.mark.soak\ndef test_long(): ..."
    )
    tests_by_tier = {
        tier: names(collected(folder, f"--tier={tier}")) for tier in ("default", "extended", "soak")
    }
    assert tests_by_tier == {"default": ["fast"], "extended": ["slow"], "soak": ["long"]}


@pytest.mark.extended
def test_each_extended_test_is_in_exactly_one_part(sample, tmp_path) -> None:
    paths = [
        "src/consilium/applications/claims/tests/test_a.py",
        "tests/cluster/test_backup.py",
        "tests/cluster/test_demo.py",
        "tests/cluster/test_week.py",
        "tests/new_folder/test_b.py",
        "tests/safety/test_crashes.py",
        "tests/simulation/test_orders.py",
    ]
    for path in paths:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        sample("@pytest.mark.extended\ndef test_slow(one_node): ...", path)
    tests = [test for part in PARTS for test in collected(tmp_path, "--tier=extended", f"--part={part}")]
    assert sorted(tests) == [f"{path}::test_slow" for path in paths]


@pytest.mark.extended
def test_a_repetition_on_postgresql_is_in_its_own_part_unless_it_tests_the_database(sample, tmp_path) -> None:
    source = (
        "pytestmark = pytest.mark.integration\n@pytest.fixture(params=['sqlite', 'postgresql'])\n"
        "def database_url(): ...\ndef test_{}(database_url): ..."
    )
    (tmp_path / "tests/unit/database").mkdir(parents=True)
    sample(source.format("store"), "tests/unit/database/test_store.py")
    sample(source.format("job"))
    gate_tests = ["job[sqlite]", "store[postgresql]", "store[sqlite]"]
    assert sorted(names(collected(tmp_path, "--tier=integration"))) == gate_tests
    for part in ([], ["--part=postgresql"]):
        assert names(collected(tmp_path, "--tier=extended", *part)) == ["job[postgresql]"]


def test_two_tiers_on_one_test_are_an_error(sample) -> None:
    done = run_pytest(sample("@pytest.mark.safety\n@pytest.mark.soak\ndef test_both(): ..."))
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "test_both is marked for several tiers: safety, soak" in done.stderr


def test_the_default_tier_has_no_sockets_subprocesses_or_real_sleeps(sample) -> None:
    sample("with socket.socket() as probe: probe.bind(('127.0.0.1', 0))", "probing_library.py")
    folder = sample(
        """
def listen():
    socket.create_server(("127.0.0.1", 0)).close()
@pytest.fixture(scope="module")
def server(): listen()

def test_bad_socket(): listen()
def test_bad_fixture(server): ...
async def test_bad_asyncio(): await asyncio.create_subprocess_exec(sys.executable, "-V")
def test_bad_subprocess(): subprocess.run([sys.executable, "-V"])
def test_bad_multiprocessing(): multiprocessing.get_context("spawn").Process().start()
def test_bad_system(): os.system("true")
def test_bad_sleep(): time.sleep(0.001)
def test_bad_although_caught():
    try: listen()
    except BaseException: pass

async def test_good_event_loop(): await asyncio.to_thread(print)
def test_good_import(): import probing_library
@pytest.mark.integration
def test_good_integration(): listen(); subprocess.run([sys.executable, "-V"])
@pytest.mark.smoke
def test_good_smoke(): listen()
"""
    )
    output = run_pytest(folder, "-rA", "test_sample.py").stdout
    outcomes = re.findall(r"^(PASSED|FAILED|ERROR) \S+::test_(good|bad)", output, re.MULTILINE)
    assert Counter(outcomes) == {("PASSED", "good"): 4, ("FAILED", "bad"): 7, ("ERROR", "bad"): 1}
    assert (
        "This test opened a network socket (socket.bind). Tests of the default tier must not do that."
        in output
    )
    assert "This test started a subprocess" in output


@pytest.mark.extended
def test_a_random_order_is_replayed_from_its_seed(sample) -> None:
    folder = sample("@pytest.mark.parametrize('n', range(30))\ndef test_number(n): ...")
    done = run_pytest(folder, "--collect-only", "--random-order")
    replay = re.search(r"--random-seed=\d+", done.stdout)[0]
    order = [line for line in done.stdout.splitlines() if "::" in line]
    usual_order = collected(folder)
    assert order != usual_order
    assert sorted(order) == sorted(usual_order)
    assert collected(folder, replay) == order
    assert (
        "30 passed" in run_pytest(folder, "--random-order", "-p", "xdist", "-n", "2").stdout.splitlines()[-1]
    )


@pytest.mark.extended
def test_strict_skips_fail_for_a_missing_tool(sample) -> None:
    folder = sample(
        """
def test_tool(): pytest.skip("helm is not installed")
@pytest.mark.skipif(True, reason="the compiled path is not installed")
def test_marked(): ...
def test_data(): pytest.skip("no test data: set CONSILIUM_TEST_DATA")
def test_capability(): pytest.skip("this machine has no IPv6")
"""
    )
    output = run_pytest(folder).stdout
    assert "4 skipped" in output
    assert "(CONSILIUM_TEST_DATA):\n  test_sample.py: 1\n" in output
    assert "1 failed, 2 skipped, 1 error" in run_pytest(folder, "--strict-skips").stdout
    sample("pytest.importorskip('not_installed_anywhere')", "test_module.py")
    assert run_pytest(folder, "--strict-skips", "test_module.py").returncode == pytest.ExitCode.INTERRUPTED


@pytest.mark.extended
def test_strict_skips_fail_for_an_expected_failure(sample) -> None:
    folder = sample("@pytest.mark.xfail\ndef test_known(): assert False")
    assert run_pytest(folder).returncode == pytest.ExitCode.OK
    assert run_pytest(folder, "--strict-skips").returncode == pytest.ExitCode.TESTS_FAILED


@pytest.mark.extended
def test_running_all_tiers_continues_after_a_failure_and_sums_the_results(sample) -> None:
    folder = sample(
        """
def test_default(): assert False
@pytest.mark.integration
def test_integration(): ...
@pytest.mark.integration
@pytest.mark.extended
def test_extended(): ...
@pytest.mark.safety
def test_safety(): ...
@pytest.mark.soak
def test_soak(): ...
"""
    )
    command = [*command_line("testing.command"), "--all", "-pxdist", "-n0", folder]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 1
    assert re.fullmatch(r"=+ 1 failed, 3 passed in [\d.]+s =+", done.stdout.splitlines()[-1])


def test_pytest_does_not_rewrite_the_product() -> None:
    from consilium.storage import trie

    assert "@pytest_ar" not in vars(trie)
    assert "@pytest_ar" in globals()
