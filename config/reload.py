"""What running processes take from their configuration when they are asked to read it again: a node, where its peers
are, what they are called, how it logs, and how its RPC answers; the FHIR endpoint, its certificate and how it logs.
Everything else waits for the next start, and is named.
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
class Reader:
    """A process that reads a configuration: which sections concern it, and which keys it takes while it runs."""

    sections: Collection[str]
    taken: Collection[str]


LOGGING: Final = ("log.format", "log.level")
ENDPOINT: Final = Reader(
    ("log", "gateway", "intake", "login"), (*LOGGING, "gateway.tls_certificate", "gateway.tls_key")
)
NODE: Final = Reader(
    [name for name in SECTIONS if name not in ("follow", "gateway", "intake", "login")],
    (*LOGGING, "p2p.peers", "p2p.peers_file", *(f"rpc.{key}" for key in RPC_RELOADABLE_KEYS)),
)

_log = structlog.get_logger("consilium.node")


class Reloads:
    """`wanted` is set whenever somebody asks for it. `config` is what was read last."""

    def __init__(self, config: Config, reader: Reader = NODE) -> None:
        self.wanted = asyncio.Event()
        self.config = config
        self._reader = reader

    async def run(self, take: Callable[[Config], Awaitable[object]]) -> None:
        """Hand each configuration to `take`, until cancelled. One with a mistake changes nothing."""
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
    """The keys whose values differ, as `section.key`, in the order of the file."""
    return [
        f"{name}.{key}"
        for name, kind in SECTIONS.items()
        if name in sections
        for key in (field.name for field in msgspec.structs.fields(kind))
        if getattr(getattr(before, name), key) != getattr(getattr(after, name), key)
    ]
