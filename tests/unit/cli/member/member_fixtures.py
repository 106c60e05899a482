"""A member's file in a temporary folder, for the tests of `consilium apply`."""

import asyncio
import json
from types import SimpleNamespace

from consilium.cli.member import commands
from tests.unit.cli.node.database_fixtures import run

HEAD = 'name = "North"\naddress = "127.0.0.1:7100"\n'
PORTS = "\n[rpc]\nport = 7200\n"
PILOT = """preset = "pilot"
[login]
issuer = "https://login.north.example"
[backup]
target = "s3://backups/north"
"""


def write_member(folder, text="", head=HEAD):
    path = folder / "member.toml"
    path.write_text(head + text + ("" if "[rpc]" in text else PORTS))
    return path


def error_of(*arguments, status=2):
    """Run a command that must fail, and return its error's code and text."""
    return json.dumps(run(*arguments, status=status)["error"], ensure_ascii=False)


def between_passes(monkeypatch, *actions):
    """Replace each pause of a waiting `apply` with the next action. The wait ends when none is left."""
    remaining_actions = list(actions)

    async def pause():
        if not remaining_actions:
            return False
        await asyncio.to_thread(remaining_actions.pop(0))
        return True

    schedule = SimpleNamespace(pause=pause)
    monkeypatch.setattr(commands, "Retry", lambda **limits: SimpleNamespace(schedule=lambda: schedule))


def contents_of(folder):
    """Return every file's contents, except those that SQLite touches when it only reads."""
    paths = (path for path in folder.rglob("*") if path.is_file())
    return {path: path.read_bytes() for path in paths if not path.name.endswith(("-wal", "-shm"))}
