"""The members' offline keys, which add and revoke their online keys."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Final

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.runtime.files import SECRET_MODE, write_atomically
from consilium.testkit.simulation.approvals import approve, operators_of, request_approval
from consilium.testkit.simulation.attempts import Procedure
from consilium.testkit.simulation.backups import renew_backups
from consilium.testkit.simulation.commands import run_command
from consilium.testkit.simulation.network import RELOAD_S, Institution
from consilium.testkit.simulation.world import World

GRACE_S: Final = 3_600
"""How long a member's earlier key stays valid after the adoption of an offline key."""
FIRST_RENEWAL_AGE_MS: Final = 90 * DAY_MS
RENEWAL_AGE_MS: Final = 200 * DAY_MS
"""Few stories last 200 days, so the first renewal is early. The ledger has room for only three sets of online keys."""
KEY_AGE_MAX_MS: Final = 300 * DAY_MS
"""Online keys last a year. The margin allows for the waiting periods that actions skip."""


class Safe:
    """A member's offline key. `renewed_ms` is when it last replaced all online keys."""

    def __init__(self, world: World, member: Institution) -> None:
        self._world, self._member = world, member
        self._request_count = 0
        self.renewed_ms = world.model.now_ms()
        key_file = world.network.folder / f"{member.name}-offline.key"
        passphrase_file = key_file.with_suffix(".passphrase")
        write_atomically(passphrase_file, b"kept in the safe\n", SECRET_MODE)
        self._key_options = ("--key-file", str(key_file), "--passphrase-file", str(passphrase_file))

    async def adopt(self) -> None:
        """Create and register the offline key, with one online key for each use."""
        offline_key = (await run_command(["keys", "offline", "create", *self._key_options]))["offline_key"]
        await self._submit("offline", "adopt", str(await self._sign("request")), "--offline-key", offline_key)
        self._world.state(Safes)[self._member.name] = self

    async def change_keys(self, *request_words: str) -> None:
        """Write a request with a `keys online` command, sign it, and submit it."""
        await self._submit("online", "submit", str(await self._sign(*request_words)))

    async def _sign(self, *request_words: str) -> Path:
        self._request_count += 1
        request = self._world.network.folder / f"{self._member.name}-request-{self._request_count}.json"
        statement = request.with_suffix(".signed")
        await self._member.command("keys", "online", *request_words, "--out", str(request))
        options = ("--out", str(statement), "--yes", *self._key_options)
        await run_command(["keys", "offline", "sign", str(request), *options])
        return statement

    async def _submit(self, *words: str) -> None:
        if operators_of(self._world, self._member):
            await request_approval(self._member, "keys", *words)
            await approve(self._world, self._member)
        await self._member.command("keys", *words)
        self._member.reload_wallet()


class Safes(dict[str, Safe]):
    """The safe of each institution that has adopted an offline key."""

    renewal_age_ms: int = FIRST_RENEWAL_AGE_MS


def _members_with_safes(world: World) -> list[Institution]:
    return [member for member in world.network.members if member.name in world.state(Safes)]


def oldest_key_age_ms(world: World) -> int | None:
    """Return the age of the members' oldest online keys, or None if no member has any."""
    safes, now_ms = world.state(Safes), world.model.now_ms()
    return max(
        (now_ms - safes[member.name].renewed_ms for member in _members_with_safes(world)), default=None
    )


async def finish_key_change(world: World, members: list[Institution]) -> None:
    """Wait until the members' processes use their new keys, and back those keys up."""
    await world.network.pause(RELOAD_S)
    await renew_backups(world, members)


class KeyRenewal(Procedure, frozen=True):
    """The base of the action with which a group keeps its online keys from expiring."""

    opening = 0

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return (oldest_key_age_ms(world) or 0) >= world.state(Safes).renewal_age_ms

    @classmethod
    def is_possible(cls, world: World) -> bool:
        return bool(_members_with_safes(world))

    async def perform(self, world: World) -> None:
        members = _members_with_safes(world)
        for member in members:
            safe = world.state(Safes)[member.name]
            await safe.change_keys("request")
            safe.renewed_ms = world.model.now_ms()
        world.state(Safes).renewal_age_ms = RENEWAL_AGE_MS
        await finish_key_change(world, members)
