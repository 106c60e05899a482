"""Files of new keys: gone where the ledger refused the keys, kept and named where nobody knows."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import typer

from consilium.appkit.cli.key_files import remove_if_rejected, write_secrets
from consilium.appkit.cli.output import reporting
from consilium.client.session import RefusedByLedger
from consilium.ledger.errors import Refused


def act(folder: Path, error: BaseException | None, contents: dict[str, bytes]) -> None:
    with reporting(True) as report, remove_if_rejected(report, {"folder": str(folder)}) as written:
        written += write_secrets(folder, contents)
        if error is not None:
            raise error


def test_key_files_are_deleted_if_the_ledger_rejects_the_keys(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(typer.Exit):
        act(tmp_path / "new", RefusedByLedger("identity.key_taken"), {"a": b"a", "b": b"b"})
    assert list(tmp_path.iterdir()) == []
    told = capsys.readouterr()
    assert list(json.loads(told.out)) == ["error"]
    assert "kept" not in told.err


def test_a_rejection_does_not_delete_existing_files(tmp_path: Path) -> None:
    (tmp_path / "own").write_bytes(b"own")
    with pytest.raises(typer.Exit):
        act(tmp_path, RefusedByLedger("identity.key_taken"), {"a": b"a"})
    assert [one.name for one in tmp_path.iterdir()] == ["own"]


@pytest.mark.parametrize("error", [Refused("rpc.timeout"), Refused("identity.unknown"), KeyboardInterrupt()])
def test_a_key_file_is_kept_and_reported_if_the_outcome_is_unknown(
    error: BaseException, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(typer.Exit):
        act(tmp_path / "new", error, {"a": b"a"})
    assert (tmp_path / "new" / "a").read_bytes() == b"a"
    told = capsys.readouterr()
    assert f"{tmp_path / 'new' / 'a'}: kept, because" in told.err
    if isinstance(error, Refused):
        assert list(json.loads(told.out)) == ["folder", "error"]


def test_an_accepted_key_is_kept_with_private_permissions_and_no_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    act(tmp_path / "new", None, {"a": b"a"})
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "new" / "a").stat().st_mode & 0o777 == 0o600
    assert capsys.readouterr() == ("", "")


def test_either_all_secret_files_are_written_or_none(tmp_path: Path) -> None:
    (tmp_path / "b").write_bytes(b"own")
    with pytest.raises(Refused, match=r"cli\.unwritable"):
        write_secrets(tmp_path, {"a": b"a", "b": b"b"})
    assert [(one.name, one.read_bytes()) for one in tmp_path.iterdir()] == [("b", b"own")]
    with pytest.raises(Refused, match=r"cli\.unwritable"):
        write_secrets(tmp_path / "b", {"a": b"a"})
