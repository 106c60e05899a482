"""Detect edits to the hand-written files while `apply` waits, because a saved draft looks like a finished file."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from consilium.cli.member.founders_file import Founders
from consilium.cli.member.member_file import Member


class StartingFiles(NamedTuple):
    """The files as they were when the operator ran the command."""

    member: Member
    founders: Founders | None

    def edited_path(self, member: Member, founders: Founders | None) -> Path | None:
        """Return a file that has changed. A founders' file with a `chain_id` is final, so it may arrive later."""
        if _without_offline_key(member) != _without_offline_key(self.member):
            return member.file.path
        if member.people != self.member.people and member.document.staff:
            return member.path(member.document.staff.file)
        if founders is None or founders.document.chain_id:
            return None
        return None if self.founders and founders.document == self.founders.document else founders.file.path


def _without_offline_key(member: Member) -> object:
    """Return a file's contents without `public_key`, which `apply` itself asks the operator to fill in."""
    keys = member.document.keys
    keys = replace(keys, offline=keys.offline and replace(keys.offline, public_key=""))
    return replace(member.document, keys=keys), member.settings
