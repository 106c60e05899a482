from __future__ import annotations

import grp
import os
import pwd
import stat
from pathlib import Path

import pytest

from consilium.ledger.errors import Refused
from consilium.runtime import files
from tests.support.unreadable_files import failing_listing, failing_stat


def test_a_node_key_file_is_private_and_round_trips(tmp_path: Path) -> None:
    path = tmp_path / "node.key"
    made = files.create_node_key(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert files.load_node_key(path).public == made.public
    assert path.read_text() == made.seed.hex() + "\n"


def test_a_secret_is_never_overwritten(tmp_path: Path) -> None:
    files.create_node_key(tmp_path / "node.key")
    before = (tmp_path / "node.key").read_bytes()
    with pytest.raises(FileExistsError):
        files.create_node_key(tmp_path / "node.key")
    assert (tmp_path / "node.key").read_bytes() == before


USER, GROUP = 10_001, 10_002
"""Of a pod: no machine that runs these tests need know them."""


class Known:
    """Who this machine has: its users with their first groups, and the members of its groups."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.users: dict[str, tuple[int, int]] = {}
        self.groups: dict[str, tuple[int, list[str]]] = {}
        monkeypatch.setattr(os, "geteuid", lambda: USER)
        monkeypatch.setattr(os, "getegid", lambda: USER)
        monkeypatch.setattr(os, "getgroups", lambda: [GROUP])
        monkeypatch.setattr(pwd, "getpwall", self._all)
        monkeypatch.setattr(pwd, "getpwuid", lambda user: self._only(self._all(), 2, user))
        monkeypatch.setattr(grp, "getgrgid", lambda group: self._only(self._named(), 2, group))

    def _all(self) -> list[pwd.struct_passwd]:
        return [pwd.struct_passwd((name, "x", *ids, "", "/", "/bin/sh")) for name, ids in self.users.items()]

    def _named(self) -> list[grp.struct_group]:
        return [grp.struct_group((name, "x", *known)) for name, known in self.groups.items()]

    @staticmethod
    def _only(all_known, place, wanted):
        for one in all_known:
            if one[place] == wanted:
                return one
        raise KeyError(wanted)


@pytest.fixture
def known(monkeypatch: pytest.MonkeyPatch) -> Known:
    return Known(monkeypatch)


def _secret(folder: Path, mode: int, monkeypatch: pytest.MonkeyPatch, group: int = GROUP) -> Path:
    """A node's key with a mode, of a group: only root could give it away."""
    path = folder / "node.key"
    files.create_node_key(path)
    path.chmod(mode)
    found = path.stat()
    shown = os.stat_result((*found[:5], group, *found[6:10]))
    real = Path.stat
    monkeypatch.setattr(
        Path, "stat", lambda self, **options: shown if self == path else real(self, **options)
    )
    return path


@pytest.mark.parametrize("mode", [0o440, 0o640, 0o660])
@pytest.mark.parametrize("name", ["", "consilium"])
def test_a_secret_file_readable_by_the_kubernetes_pods_group_is_accepted(
    tmp_path: Path, known: Known, monkeypatch: pytest.MonkeyPatch, mode: int, name: str
) -> None:
    """By an id that nobody has given a name, or as the image has it."""
    if name:
        known.users[name] = (USER, GROUP)
        known.groups[name] = (GROUP, [])
    assert files.load_node_key(_secret(tmp_path, mode, monkeypatch))


@pytest.mark.parametrize(
    "case", ["another's first group", "a member", "a common group", "not ours", "root's"]
)
def test_a_secret_readable_by_a_shared_group_is_rejected(
    tmp_path: Path, known: Known, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    known.users["consilium"] = (USER, USER)
    known.groups["consilium"] = (GROUP, ["consilium"])
    group = GROUP
    match case:
        case "another's first group":
            known.users["eve"] = (666, GROUP)
        case "a member":
            known.groups["consilium"] = (GROUP, ["consilium", "eve"])
        case "a common group":
            known.groups = {"users": (GROUP, [])}
        case "not ours":
            group = GROUP + 1
        case _:
            group = 0
            monkeypatch.setattr(os, "getgroups", lambda: [0, GROUP])
    with pytest.raises(Refused, match=r"config\.insecure_file"):
        files.load_node_key(_secret(tmp_path, 0o640, monkeypatch, group))


@pytest.mark.parametrize("mode", [0o604, 0o644, 0o666])
def test_a_secret_that_others_can_read_is_refused(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "node.key"
    files.create_node_key(path)
    path.chmod(mode)
    with pytest.raises(Refused) as refused:
        files.load_node_key(path)
    assert refused.value.code == "config.insecure_file"
    assert f"{mode:04o}" in refused.value.detail


@pytest.mark.parametrize("text", ["", "qj", "zz" * 32, "ab" * 33, "\xe9" * 64])
def test_a_malformed_secret_is_refused_and_not_shown(tmp_path: Path, text: str) -> None:
    path = tmp_path / "secret"
    path.touch(0o600)
    path.write_text(text, encoding="utf-8")
    for load in (files.load_node_key, files.load_token):
        if load is files.load_token and len(text) in (64, 66) and text.isascii():
            continue
        with pytest.raises(Refused) as refused:
            load(path)
        assert refused.value.code == "config.malformed_secret"
        assert not text or text not in str(refused.value)


def test_a_token_has_64_characters_and_round_trips(tmp_path: Path) -> None:
    made = files.create_token(tmp_path / "rpc.token")
    assert len(made) == 64
    assert files.load_token(tmp_path / "rpc.token") == made
    with pytest.raises(Refused, match=r"config\.missing"):
        files.load_token(tmp_path / "none")


def test_a_file_is_replaced_whole_or_not_at_all(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "note"
    files.write_atomically(path, b"old")

    def no_space(_: int) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr("os.fsync", no_space)
        with pytest.raises(OSError, match="No space"):
            files.write_atomically(path, b"new")
    assert path.read_bytes() == b"old"
    assert [one.name for one in tmp_path.iterdir()] == ["note"]
    files.write_atomically(path, b"new")
    assert path.read_bytes() == b"new"


def test_a_bounded_read_never_reads_beyond_its_limit(tmp_path: Path) -> None:
    (tmp_path / "x").write_bytes(bytes(10))
    assert files.read_bounded(tmp_path / "x", 10) == bytes(10)
    with pytest.raises(Refused, match="more than 9 bytes"):
        files.read_bounded(tmp_path / "x", 9)


@pytest.mark.parametrize(
    ("check", "answers"),
    [(files.exists, [True, True]), (files.is_file, [True, False]), (files.is_dir, [False, True])],
)
def test_a_path_is_absent_only_if_the_disk_says_so(tmp_path, check, answers):
    (path := tmp_path / "a").touch()
    assert [check(path), check(tmp_path)] == answers
    assert not any(map(check, (tmp_path / "missing", path / "below", tmp_path / "null\0")))
    with failing_stat(path), pytest.raises(OSError, match="Input/output error"):
        check(path)


def test_a_folder_that_cannot_be_listed_is_not_empty(tmp_path):
    for name in ("b.json", "a.json", "c.txt"):
        (tmp_path / name).touch()
    assert files.paths_in(tmp_path, "*.json") == [tmp_path / "a.json", tmp_path / "b.json"]
    assert files.paths_in(tmp_path / "missing", "*") == files.paths_in(tmp_path / "c.txt", "*") == []
    with failing_listing(tmp_path), pytest.raises(PermissionError):
        files.paths_in(tmp_path, "*.json")


def test_the_files_below_a_folder_include_links_to_other_folders(tmp_path):
    folder = tmp_path / "export"
    for name in ("z", "2026/a", ".hidden/b", "lost+found/c", "../elsewhere/d"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
    (folder / "latest").symlink_to("2026")
    (folder / "more").symlink_to(tmp_path / "elsewhere")
    expected_paths = [folder / name for name in ("more", "z", "2026/a")]
    assert list(files.files_below(folder, skips_hidden=True)) == expected_paths
    assert set(files.files_below(folder)) == {*expected_paths, folder / ".hidden/b"}


@pytest.mark.parametrize("target", [".store", ".store/2026", "lost+found"])
def test_the_files_below_a_folder_include_a_link_to_a_skipped_subfolder(tmp_path, target):
    (tmp_path / target).mkdir(parents=True)
    (tmp_path / "ward").symlink_to(target)
    assert list(files.files_below(tmp_path, skips_hidden=True)) == [tmp_path / "ward"]
