"""The institution's wallet for long-running processes, reloaded automatically when its file changes.

All code that signs for the institution shares this object and gets the current key from it each time. If the
changed file cannot be opened, the process keeps its current key and reports that its next start would fail.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, Any, Final, Self

import msgspec

from consilium.client.wallet import HeldWallet, Wallet, load, save_change
from consilium.client.wallet.key_choice import valid_uses
from consilium.config.layout import CONFIG_FILE, wallet_path
from consilium.config.loader import Config, load_config
from consilium.config.wallet_passphrase import wallet_passphrase
from consilium.ledger.errors import Refused
from consilium.runtime.clock import network_ms
from consilium.runtime.files import FileVersion, change_marker
from consilium.runtime.periodic import Tolerance, periodically

if TYPE_CHECKING:
    from structlog.typing import FilteringBoundLogger

POLL_INTERVAL_S: Final = 2.0


class InstitutionWallet(HeldWallet):
    """An institution's wallet that reloads itself when its files change."""

    __slots__ = ("_config", "_failed_versions", "_loaded_versions", "_typed_passphrase", "problem")

    def __init__(self, config: Config, wallet: Wallet, versions: list[FileVersion]) -> None:
        super().__init__(wallet)
        self._config = config
        self._loaded_versions = versions
        self._failed_versions: list[FileVersion] | None = None
        """The file versions that failed to open.

        They are not retried, because each attempt takes a second of CPU time, and wrong PINs can lock a token.
        """
        self._typed_passphrase: Callable[[], str] | None = None
        """Returns the passphrase that the user has typed, because a reload cannot prompt."""
        self.problem = ""
        """Why the current file could not be loaded, or empty if it is in use."""

    @classmethod
    def of(
        cls,
        config: Config,
        opener: Callable[[Config], Wallet] | None = None,
        *,
        prompt: Callable[[], str] | None = None,
    ) -> Self:
        """Open the wallet in a node's configuration, with `opener` if there is one.

        Otherwise `prompt` asks for a passphrase that nothing else provides, and its answer also serves for reloads.

        Raises:
            Refused: `config.*` or `wallet.*`.
        """
        versions = _file_versions(config)
        cached_prompt = None if prompt is None else cache(prompt)
        wallet = cls(config, opener(config) if opener else open_wallet(config, cached_prompt), versions)
        if cached_prompt is not None and cached_prompt.cache_info().currsize:
            wallet._typed_passphrase = cached_prompt
        return wallet

    def status(self) -> dict[str, Any]:
        """Return the current public keys and any load problem, for `NodeApi.status`."""
        return {
            "key": self.signing.public.hex(),
            "encryption_key": self.encryption_public.hex(),
            "uses": valid_uses(self, network_ms()),
            "problem": self.problem,
        }

    def problem_code(self) -> str:
        """Return the error code of `problem`, for the job's status."""
        return self.problem.partition(":")[0]

    async def run(self) -> None:
        """Poll the files until cancelled.

        The check runs in a thread, so that a hung disk does not block the event loop.
        """
        tolerance = Tolerance((OSError,))  # The thread queue is full, and the next poll follows soon.
        await periodically(
            POLL_INTERVAL_S,
            lambda: asyncio.to_thread(self.reload_if_changed),
            wait_first=True,
            tolerance=tolerance,
        )

    def save_change(self, before: Wallet, after: Wallet) -> None:
        """Merge a change into the wallet's file, from which `run` reloads it. This blocks.

        Raises:
            Refused: `config.*` or `wallet.*`.
        """
        save_change(
            before, after, wallet_path(self._config), wallet_passphrase(self._config, self._typed_passphrase)
        )

    def reload_if_changed(self) -> None:
        """Reload the wallet if its files have changed."""
        versions = _file_versions(self._config)
        if versions == self._loaded_versions:
            self.problem = ""
            return
        if (config := _with_current_source(self._config)).custodian != self._config.custodian:
            self._config, self._failed_versions, versions = config, None, _file_versions(config)
        if versions == self._failed_versions:
            return
        old_key = self.signing.public
        try:
            self.adopt_keys(open_wallet(self._config, self._typed_passphrase))
        except Refused as refusal:
            problem = f"{refusal.code}: {refusal.detail or refusal.entry.cause}"
            if problem != self.problem:
                self._report_problem(problem)
            self.problem = problem
            if refusal.code.startswith("wallet.") and refusal.code not in (
                "wallet.missing",
                "wallet.command_failed",
            ):
                self._failed_versions = versions
            return
        self._loaded_versions, self._failed_versions, self.problem = versions, None, ""
        if self.signing.public != old_key:
            self._report_new_key()

    def _report_problem(self, problem: str) -> None:
        _log().warning("node.wallet_not_taken", problem=problem)

    def _report_new_key(self) -> None:
        _log().info("node.wallet_taken", key=self.signing.public.hex())


def _log() -> FilteringBoundLogger:
    import structlog  # Commands start faster without it.

    logger: FilteringBoundLogger = structlog.get_logger("consilium.node")
    return logger


def open_wallet(config: Config, prompt: Callable[[], str] | None = None) -> Wallet:
    """Open the wallet of a node's institution. `prompt` prompts for a passphrase that nothing else provides.

    Raises:
        Refused: `config.*` or `wallet.*`.
    """
    return load(wallet_path(config), wallet_passphrase(config, prompt))


def _file_versions(config: Config) -> list[FileVersion]:
    """Return the change markers of the wallet and its passphrase file, skipping missing files."""
    versions, passphrase_file = [], config.custodian.passphrase_file
    for path in (wallet_path(config), *([config.folder / passphrase_file] if passphrase_file else [])):
        with contextlib.suppress(OSError):
            versions.append(change_marker(path))
    return versions


def _with_current_source(config: Config) -> Config:
    """Return the configuration with its `[custodian]` section reread from the file, because `keys protect` may have
    changed where the wallet's passphrase comes from.
    """
    with contextlib.suppress(Refused, OSError):
        section = load_config(config.folder / CONFIG_FILE).custodian
        if section.wallet_file == config.custodian.wallet_file:
            return msgspec.structs.replace(config, custodian=section)
    return config
