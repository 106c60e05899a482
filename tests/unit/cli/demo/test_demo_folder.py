"""The folder of the demonstration: only its own is taken away, and by one at a time."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from consilium.cli.demo import demo_folder
from consilium.ledger.errors import Refused
from consilium.testkit.cluster import processes
from consilium.testkit.cluster.folder import create_cluster


def code_of(call: object, *arguments: object) -> str:
    with pytest.raises(Refused) as refused:
        call(*arguments)
    return refused.value.code


@pytest.mark.integration
def test_a_folder_that_is_not_a_demo_is_never_removed(tmp_path: Path) -> None:
    create_cluster(tmp_path / "cluster", 1, network="a real one")
    (tmp_path / "letters").mkdir()
    (tmp_path / "letters" / "a").write_text("mine")
    for folder in (tmp_path / "cluster", tmp_path / "letters"):
        assert not demo_folder.is_demo(folder)
        assert code_of(demo_folder.require_free, folder) == "demo.folder_taken"
        assert code_of(demo_folder.remove_network, folder) == "demo.folder_taken"
        assert any(folder.iterdir())


@pytest.mark.integration
def test_removing_the_demo_network_deletes_its_folder(tmp_path: Path) -> None:
    create_cluster(tmp_path / "demo", 2, network=demo_folder.NETWORK)
    assert demo_folder.is_demo(tmp_path / "demo")
    assert demo_folder.remove_network(tmp_path / "demo") == 0
    assert demo_folder.remove_network(tmp_path / "demo") == 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.integration
def test_removing_the_demo_network_ends_a_gateway_that_has_no_pid_file_yet(tmp_path: Path) -> None:
    create_cluster(folder := tmp_path / "demo", 1, network=demo_folder.NETWORK)
    program = ("sh", "-c", "sleep 60 & wait")
    roles = processes.start_node(folder, owned=True, program=program, pid_file=demo_folder.ROLES_PID_FILE)
    while not (gateways := roles.mark.children()):
        time.sleep(processes.POLL_S)
    demo_folder.remove_network(folder)
    roles.wait(demo_folder.END_TIMEOUT_S)
    assert [gateway.alive for gateway in gateways] == [False]


def test_the_demo_folder_cannot_be_locked_twice(tmp_path: Path) -> None:
    with demo_folder.lock_demo_folder(tmp_path / "demo"):
        assert code_of(demo_folder.lock_demo_folder(tmp_path / "demo").__enter__) == "demo.busy"
    with demo_folder.lock_demo_folder(tmp_path / "demo"):
        pass
    assert list(tmp_path.iterdir()) == []


def test_an_unwritable_demo_folder_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").write_text("")
    for folder in (tmp_path / "file" / "demo", tmp_path / "missing" / "demo"):
        assert code_of(demo_folder.lock_demo_folder(folder).__enter__) == "demo.unwritable"
    monkeypatch.setattr(
        "os.access", lambda path, mode: False
    )  # a test may run as root, who may write everywhere
    assert code_of(demo_folder.require_free, tmp_path / "demo") == "demo.unwritable"


def test_the_home_folder_is_displayed_as_a_tilde(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    assert demo_folder.display_path(demo_folder.default_demo_folder()) == "~/consilium-demo"
    assert demo_folder.display_path(Path("/elsewhere/demo")) == "/elsewhere/demo"
