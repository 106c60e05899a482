"""Detect that an upgrade needs a new backup. The database's libraries are imported only if there is a backup."""

from __future__ import annotations

from consilium.appkit import plugins
from consilium.config.backup_status import read_status
from consilium.config.loader import Config


def upgrade_warning(config: Config) -> str:
    """Return a warning if the journal cannot continue the newest backup, or an empty string.

    That is the case after an upgrade or a new plugin has added or migrated a journaled table.
    """
    status = read_status(config.data_dir)
    if not (config.backup.target and status.newest):
        return ""
    from consilium.database.journal import journaled_versions

    if journaled_versions(plugins.schemas()).items() <= status.journaled.items():
        return ""
    return "a backup is overdue: the newest one is from before the upgrade, so a restore would lose later changes"
