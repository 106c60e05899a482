"""The members' backups, and the replacement of lost machines from them."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Final

from consilium.testkit.simulation.commands import run_command
from consilium.testkit.simulation.declarations import NOTHING_LOST, Violation
from consilium.testkit.simulation.network import Institution
from consilium.testkit.simulation.world import World

REPAIR_TIMEOUT: Final = ("--timeout", "600")
SHIPPING_S: Final = 1.4
"""A restore may lose the last changes, because the node ships its journal once a second."""


class Backups(dict[str, int]):
    """The time of each institution's latest backup."""


def backup_target(world: World, institution: Institution) -> Path:
    """Return the folder with an institution's backups."""
    return world.network.folder / "backups" / institution.name


def recovery_key(world: World, institution: Institution) -> Path:
    """Return the file with the key that decrypts an institution's backups."""
    return world.network.folder / f"{institution.name}.recovery.key"


async def back_up(world: World, institution: Institution) -> None:
    """Take and verify a backup. The first one also chooses the target."""
    folder, key_file = str(institution.folder), recovery_key(world, institution)
    if not institution.config().backup.target:
        target = str(backup_target(world, institution))
        await run_command(["backup", "init", folder, "--to", target, "--recovery-key", str(key_file)])
    await run_command(["backup", "create", folder, "--verify"])
    world.state(Backups)[institution.name] = world.model.now_ms()


async def renew_backups(world: World, institutions: list[Institution]) -> None:
    """Take a new backup of each of these institutions that already has one."""
    for institution in institutions:
        if institution.name in world.state(Backups):
            await back_up(world, institution)


async def finish_repair(world: World) -> None:
    """Wait until every member has its copies and key shares."""
    for member in world.network.members:
        result = await run_command(["node", "wait-repaired", str(member.folder), *REPAIR_TIMEOUT])
        if not result["repaired"] and not world.network.faults:
            raise Violation(NOTHING_LOST, f"the repair at {member.name} ended with {result}")


async def replace_machines(world: World, institutions: list[Institution]) -> None:
    """Destroy the institutions' folders at the same moment, and restore their backups without starting them."""
    await asyncio.sleep(SHIPPING_S)
    await asyncio.gather(*(institution.kill() for institution in institutions))
    for institution in institutions:
        shutil.rmtree(institution.folder)
        folder, target = str(institution.folder), str(backup_target(world, institution))
        key_file = str(recovery_key(world, institution))
        await run_command(["backup", "restore", folder, "--from", target, "--recovery-key", key_file])
