"""The doctor reports an overdue backup, and block time that is ahead of the clock."""

import os
from types import SimpleNamespace

import pytest

from consilium.appkit import plugins
from consilium.cli.doctor import continuity
from consilium.config import backup_status
from consilium.database.journal import journaled_versions
from consilium.node.backup.service import BackupService
from consilium.node.consensus.block_time import AHEAD_MS_MAX, block_time_status
from consilium.runtime.clock import wall_ms


@pytest.mark.extended
@pytest.mark.integration
def test_a_backup_is_overdue_after_26_hours_or_a_change_of_keys(sick, tmp_path):
    def reports():
        service = BackupService(sick.config, None, None)
        service._read_status()
        return [one.code for one in sick.findings()], bool(service.status()["warning"])

    assert reports() == ([], False)
    sick.type(
        f"consilium backup init {sick.folder} --to {tmp_path / 'backups'} --recovery-key {tmp_path / 'key'}"
    )
    assert reports() == ([], False)
    long_ago_ms = wall_ms() - 27 * backup_status.HOUR_MS
    os.utime(sick.folder / "backup.key", (long_ago_ms / 1000,) * 2)
    assert reports() == (["backup.overdue"], True)
    sick.type(sick.findings()[0].command)
    assert reports() == ([], False)
    (tmp_path / "secret").write_text("a secret of the manager\n")
    sick.type(f"consilium keys protect {sick.folder} -- cat {tmp_path / 'secret'}")
    assert reports() == (["backup.overdue"], True), "the backup has the wallet as it was before"
    sick.type(sick.findings()[0].command)
    assert reports() == ([], False)
    backup_status.update_status(sick.config.data_dir, journaled={})
    assert reports() == (["backup.overdue"], True), "an earlier release took the backup"
    assert "before the upgrade" in str(sick.findings()[0])
    backup_status.update_status(sick.config.data_dir, journaled=journaled_versions(plugins.schemas()))
    assert reports() == ([], False)
    backup_status.update_status(sick.config.data_dir, verified_ms=long_ago_ms)
    assert reports() == ([], False), "last night's backup needs no verification"
    backup_status.update_status(sick.config.data_dir, newest_ms=long_ago_ms)
    assert reports() == (["backup.overdue"], True)
    nightly_job = f"consilium backup create --verify-weekly {sick.folder}"
    sick.type(nightly_job)
    assert reports() == ([], False)
    assert backup_status.read_status(sick.config.data_dir).verified_ms == long_ago_ms
    backup_status.update_status(sick.config.data_dir, verified_ms=wall_ms() - 8 * backup_status.DAY_MS - 1)
    assert reports() == (["backup.overdue"], True)
    sick.type(nightly_job)
    assert reports() == ([], False)


@pytest.mark.integration
def test_a_node_without_backups_warns_after_26_hours_unless_other_tools_take_them(sick, monkeypatch):
    def reports():
        service = BackupService(sick.config, None, None)
        service._read_status()
        return [one.code for one in sick.findings()], service.status()["warning"], service.lacks_target()

    assert reports() == ([], "", False)
    for module in ("cli.doctor.continuity", "node.backup.service"):
        monkeypatch.setattr(f"consilium.{module}.wall_ms", lambda: wall_ms() + 27 * backup_status.HOUR_MS)
    assert reports() == (["backup.not_configured"], "backups are not set up", True)
    sick.type(f"consilium node set {sick.folder} backup.external=true")
    assert reports() == ([], "", False)


def test_doctor_reports_missing_history_if_the_node_began_from_a_snapshot(tmp_path):
    config = SimpleNamespace(folder=tmp_path, custodian=SimpleNamespace(wallet_file="wallet"))

    def findings(base):
        node = SimpleNamespace(config=config, status={"sync": {"base_height": base}})
        return [one.code for one in continuity.history(node)]

    assert findings(24) == []
    (tmp_path / "wallet").touch()
    assert (findings(0), findings(24)) == ([], ["chain.before_snapshot"])


def test_block_time_is_reported_once_it_is_more_than_a_minute_ahead():
    def findings(ahead_ms):
        node = SimpleNamespace(status={"block_time": block_time_status(10**6 + ahead_ms, 10**6)})
        return [(one.code, one.detail.partition(",")[0]) for one in continuity.block_time(node)]

    assert findings(-(10**5)) == findings(AHEAD_MS_MAX) == []
    assert findings(600_000) == [("clock.block_time_ahead", "block time is 600 s ahead of the clock")]
