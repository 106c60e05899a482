"""Reload the configuration of a running process.

A node applies changes to its peers, logging and RPC settings. The FHIR gateway applies changes to its certificate
and logging. Other changes are logged and take effect at the next start.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Final

import msgspec
import structlog

from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config
from consilium.config.sections import RPC_RELOADABLE_KEYS, SECTIONS
from consilium.ledger.errors import Refused
from consilium.runtime.logging.setup import configure_logging


@dataclass(frozen=True, slots=True)
class ReloadScope:
    """The configuration sections that a process uses, and the keys that it can apply without a restart."""

    sections: Collection[str]
    taken: Collection[str]


LOGGING: Final = ("log.format", "log.level")
ENDPOINT: Final = ReloadScope(
    ("log", "gateway", "intake", "login"), (*LOGGING, "gateway.tls_certificate", "gateway.tls_key")
)
NODE: Final = ReloadScope(
    [name for name in SECTIONS if name not in ("follow", "gateway", "intake", "login")],
    (*LOGGING, "p2p.peers", "p2p.peers_file", *(f"rpc.{key}" for key in RPC_RELOADABLE_KEYS)),
)

_log = structlog.get_logger("consilium.node")


class ConfigReloader:
    """Reloads the configuration whenever `wanted` is set. `config` is the last one that was loaded."""

    def __init__(self, config: Config, reader: ReloadScope = NODE) -> None:
        self.wanted = asyncio.Event()
        self.config = config
        self._reader = reader

    async def run(self, take: Callable[[Config], Awaitable[object]]) -> None:
        """Pass each reloaded configuration to `take`, until cancelled.

        An invalid file is logged and changes nothing.
        """
        while True:
            await self.wanted.wait()
            self.wanted.clear()
            try:
                fresh = await asyncio.to_thread(load_config, self.config.folder / CONFIG_FILE)
            except Refused as refusal:
                _log.error("node.not_reloaded", code=refusal.code, reason=refusal.detail)
                continue
            changed = differing(self.config, fresh, self._reader.sections)
            self.config = fresh
            if {*LOGGING} & {*changed}:
                configure_logging(fresh.log.level, fresh.log.format)
            await take(fresh)
            _log.info(
                "node.reloaded",
                taken=[key for key in changed if key in self._reader.taken],
                at_next_start=[key for key in changed if key not in self._reader.taken],
            )


def differing(before: Config, after: Config, sections: Collection[str] = tuple(SECTIONS)) -> list[str]:
    """Return the keys whose values differ, as `section.key`, in file order."""
    return [
        f"{name}.{key}"
        for name, kind in SECTIONS.items()
        if name in sections
        for key in (field.name for field in msgspec.structs.fields(kind))
        if getattr(getattr(before, name), key) != getattr(getattr(after, name), key)
    ]
