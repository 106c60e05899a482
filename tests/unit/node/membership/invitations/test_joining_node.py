"""Killed after any step, and typed again: the newcomer's folder comes out whole, with one set of keys."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from consilium.config.layout import CARD_FILE, CONFIG_FILE
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.node.membership.invitations import joining_node
from consilium.node.membership.invitations.invitation import Invitation, read_invitation, to_json
from consilium.node.stores.disk import open_stores
from consilium.node.stores.promises import promise_owner
from consilium.runtime.files import load_node_key

PLACE = NodeEndpoints("st-anna.example:7100", ("127.0.0.1", 7100))
KILLED = 9


def steps(folder: Path, invitation: Invitation, last: int | None = None) -> list[str]:
    """Prepare the folder, and end this process after step `last`, as SIGKILL would. Returns the steps."""
    done: list[str] = []

    def after(step: str) -> None:
        done.append(step)
        if len(done) == last:
            os._exit(KILLED)

    joining_node.prepare(folder, invitation, PLACE, on_step=after, environment={})
    return done


@pytest.mark.integration
@pytest.mark.extended
def test_joining_resumes_after_being_killed_at_any_step(tmp_path: Path, invitation: Invitation) -> None:
    file = tmp_path / "an.invite"
    file.write_bytes(to_json(invitation))
    count = len(steps(tmp_path / "whole", invitation))
    assert count > 10
    subprocess.run([sys.executable, __file__, str(tmp_path), str(file), str(count)], check=True)
    for last in range(1, count + 1):
        folder = tmp_path / f"killed-{last}"
        keys = [
            path.read_bytes()
            for path in (folder / "node.key", folder / joining_node.STAGED_FOLDER / "node.key")
            if path.exists()
        ]
        steps(folder, invitation)
        card = ceremony.read_card(folder / CARD_FILE)
        assert keys in ([], [(folder / "node.key").read_bytes()])
        assert sorted(os.listdir(folder)) == sorted(os.listdir(tmp_path / "whole"))
        assert sorted(os.listdir(folder / "data")) == sorted(os.listdir(tmp_path / "whole" / "data"))
        config = ceremony.load_config(folder / CONFIG_FILE, {})
        with ExitStack() as stack:
            owner = promise_owner(invitation.document().chain_id, load_node_key(config.key_path).public)
            open_stores(config, owner, stack)
        assert steps(folder, invitation) == ["joined"]
        assert ceremony.read_card(folder / CARD_FILE) == card


def test_an_unrelated_folder_is_not_modified(tmp_path: Path, invitation: Invitation) -> None:
    folder = tmp_path / "taken"
    folder.mkdir()
    (folder / "thesis.txt").write_text("mine")
    with pytest.raises(Refused, match=r"founding\.folder_taken"):
        steps(folder, invitation)
    assert os.listdir(folder) == ["thesis.txt"]


def test_a_refused_invitation_changes_nothing(tmp_path: Path, host: Config, invitation: Invitation) -> None:
    """A node may run in the folder that was named by mistake."""
    with pytest.raises(Refused, match=r"founding\.already_joined: .* is the node of west, a founder"):
        steps(host.folder, invitation)
    assert not (host.folder / joining_node.KEPT_FILE).exists()
    folder = tmp_path / "node"
    steps(folder, invitation)
    (folder / joining_node.KEPT_FILE).unlink()
    before = {path: path.read_bytes() for path in folder.iterdir() if path.is_file()}
    with suppress(Refused), joining_node.restore_on_failure(folder):
        steps(folder, invitation)
        (folder / CARD_FILE).write_text("another address")
        raise Refused("invitation.used")
    assert {path: path.read_bytes() for path in folder.iterdir() if path.is_file()} == before


def test_lost_stores_are_not_recreated(tmp_path: Path, invitation: Invitation) -> None:
    """Their disk may not be mounted: a validator that begins without its memory breaks its word."""
    steps(tmp_path / "node", invitation)
    (tmp_path / "node" / "data").rename(tmp_path / "elsewhere")
    with pytest.raises(Refused, match=r"store\.missing"):
        steps(tmp_path / "node", invitation)


def kill_after_each(place: Path, invitation: Invitation, count: int) -> None:
    """A process for each step, and its end with it."""
    for last in range(1, count + 1):
        child = os.fork()
        if not child:
            steps(place / f"killed-{last}", invitation, last)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == KILLED


if __name__ == "__main__":
    kill_after_each(Path(sys.argv[1]), read_invitation(Path(sys.argv[2])), int(sys.argv[3]))
