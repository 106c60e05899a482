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
from consilium.config.sections import SECTIONS
from consilium.config.sections.node import RPC_RELOADABLE_KEYS
from consilium.config.strict import require_safe_gateway, require_safe_node
from consilium.ledger.errors import Refused
from consilium.runtime.logging.setup import configure_logging


@dataclass(frozen=True, slots=True)
class ReloadScope:
    """The configuration sections that a process uses, and the keys that it can apply without a restart.

    `require_safe` is the process's check for strict mode.
    """

    sections: Collection[str]
    reloadable_keys: Collection[str]
    require_safe: Callable[[Config], None]


LOGGING: Final = ("log.format", "log.level")
ENDPOINT: Final = ReloadScope(
    ("log", "gateway", "intake", "login", "outbound"),
    (*LOGGING, "gateway.tls_certificate", "gateway.tls_key"),
    require_safe_gateway,
)
NODE: Final = ReloadScope(
    [name for name in SECTIONS if name not in ("follow", "gateway", "intake", "login")],
    (*LOGGING, "p2p.peers", "p2p.peers_file", *(f"rpc.{key}" for key in RPC_RELOADABLE_KEYS)),
    require_safe_node,
)

_log = structlog.get_logger("consilium.node")


class ConfigReloader:
    """Reloads the configuration whenever `wanted` is set. `config` is the last one that was loaded."""

    def __init__(self, config: Config, scope: ReloadScope = NODE) -> None:
        self.wanted = asyncio.Event()
        self.config = config
        self._startup_config = config
        self._scope = scope

    async def run(self, apply: Callable[[Config], Awaitable[object]]) -> None:
        """Pass each reloaded configuration to `apply`, until cancelled.

        A file that is invalid, or unsafe in strict mode, is logged and changes nothing.
        """
        while True:
            await self.wanted.wait()
            self.wanted.clear()
            try:
                new_config = await asyncio.to_thread(self._load)
            except Refused as refusal:
                _log.error("node.not_reloaded", code=refusal.code, reason=refusal.detail)
                continue
            changed_keys = differing(self.config, new_config, self._scope.sections)
            self.config = new_config
            if {*LOGGING} & {*changed_keys}:
                configure_logging(new_config.log.level, new_config.log.format)
            await apply(new_config)
            _log.info(
                "node.reloaded",
                taken=[key for key in changed_keys if key in self._scope.reloadable_keys],
                at_next_start=[key for key in changed_keys if key not in self._scope.reloadable_keys],
            )

    def _load(self) -> Config:
        """Load the file, and check both the next start and the running process, which keeps its other settings.

        Otherwise a file that turns off strict mode could remove the certificate of a listener that is still open.
        """
        new_config = load_config(self.config.folder / CONFIG_FILE)
        running_config = self._startup_config
        for section_name, _, key in (name.partition(".") for name in self._scope.reloadable_keys):
            value = getattr(getattr(new_config, section_name), key)
            section = msgspec.structs.replace(getattr(running_config, section_name), **{key: value})
            running_config = msgspec.structs.replace(running_config, **{section_name: section})
        self._scope.require_safe(new_config)
        self._scope.require_safe(running_config)
        return new_config


def differing(
    old_config: Config, new_config: Config, sections: Collection[str] = tuple(SECTIONS)
) -> list[str]:
    """Return the keys whose values differ, as `section.key`, in file order."""
    return [
        f"{section_name}.{key}"
        for section_name, section_type in SECTIONS.items()
        if section_name in sections
        for key in (field.name for field in msgspec.structs.fields(section_type))
        if getattr(getattr(old_config, section_name), key) != getattr(getattr(new_config, section_name), key)
    ]
