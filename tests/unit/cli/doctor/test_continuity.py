"""The doctor reports an overdue backup, and block time that is ahead of the clock."""

import os
from types import SimpleNamespace

import pytest

from consilium.cli.doctor import continuity
from consilium.config import backup_status
from consilium.node.backup.service import BackupService
from consilium.node.consensus.block_time import AHEAD_MS_MAX, block_time_status
from consilium.runtime.clock import wall_ms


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
    backup_status.update_status(sick.config.data_dir, verified_ms=long_ago_ms)
    assert reports() == (["backup.overdue"], True)


def test_block_time_is_reported_once_it_is_more_than_a_minute_ahead():
    def findings(ahead_ms):
        node = SimpleNamespace(status={"block_time": block_time_status(10**6 + ahead_ms, 10**6)})
        return [(one.code, one.detail.partition(",")[0]) for one in continuity.block_time(node)]

    assert findings(-(10**5)) == findings(AHEAD_MS_MAX) == []
    assert findings(600_000) == [("clock.block_time_ahead", "block time is 600 s ahead of the clock")]
