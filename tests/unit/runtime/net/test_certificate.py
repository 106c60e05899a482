from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import structlog.testing

from consilium.ledger.errors import Refused
from consilium.runtime.net.certificate import Certificate
from tests.support.servers.certificates import self_signed


@pytest.fixture
def renewed(tmp_path: Path) -> tuple[Path, Path]:
    """Another certificate, and its key."""
    (tmp_path / "renewed").mkdir()
    chain, key = self_signed(tmp_path / "renewed")
    return Path(chain), Path(key)


def test_a_renewed_certificate_is_loaded_once_its_files_stop_changing(
    tmp_path: Path, renewed: tuple[Path, Path]
) -> None:
    chain, key = self_signed(tmp_path)
    certificate = Certificate(chain, key)
    first = certificate.context
    certificate.look()
    assert certificate.context is first
    shutil.copy(renewed[0], chain)
    shutil.copy(renewed[1], key)
    certificate.look()
    assert certificate.context is first
    certificate.look()
    assert certificate.context is not first
    assert certificate.problem == ""


def test_a_mismatched_certificate_and_key_are_ignored_and_logged_once(
    tmp_path: Path, renewed: tuple[Path, Path]
) -> None:
    chain, key = self_signed(tmp_path)
    certificate = Certificate(chain, key)
    first = certificate.context
    shutil.copy(renewed[0], chain)
    with structlog.testing.capture_logs() as lines:
        for _ in range(4):
            certificate.look()
        assert certificate.context is first
        assert "KEY_VALUES_MISMATCH" in certificate.problem
        Path(key).unlink()
        certificate.look()
        assert "No such file" in certificate.problem
        shutil.copy(renewed[1], key)
        certificate.look()
        certificate.look()
    assert certificate.context is not first
    assert certificate.problem == ""
    assert [line["event"] for line in lines] == [
        "rpc.certificate_not_taken",
        "rpc.certificate_not_taken",
        "rpc.certificate_renewed",
    ]


def test_an_explicit_reload_loads_the_certificate_immediately(
    tmp_path: Path, renewed: tuple[Path, Path]
) -> None:
    chain, key = self_signed(tmp_path)
    certificate = Certificate(chain, key)
    first = certificate.context
    certificate.take(chain, str(renewed[1]))
    assert certificate.context is first
    assert "KEY_VALUES_MISMATCH" in certificate.problem
    certificate.take(str(renewed[0]), str(renewed[1]))
    second = certificate.context
    assert second is not first
    assert certificate.problem == ""
    shutil.copy(chain, renewed[0])
    shutil.copy(key, renewed[1])
    certificate.take(str(renewed[0]), str(renewed[1]))
    assert certificate.context is not second


def test_a_half_written_certificate_file_is_not_loaded(tmp_path: Path, renewed: tuple[Path, Path]) -> None:
    chain, key = self_signed(tmp_path)
    certificate = Certificate(chain, key)
    first = certificate.context
    whole = Path(chain).read_bytes()
    Path(chain).write_bytes(whole[: len(whole) // 2])
    for _ in range(3):
        certificate.look()
    assert certificate.context is first
    assert certificate.problem
    Path(chain).write_bytes(whole)
    certificate.look()
    certificate.look()
    assert certificate.problem == ""


def test_a_node_does_not_start_without_its_certificate(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="tls_certificate"):
        Certificate(str(tmp_path / "no.pem"), str(tmp_path / "no.key"))
