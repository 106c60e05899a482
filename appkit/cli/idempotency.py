"""Acts that are done once, though somebody types them twice: because no answer came, or by pressing a key twice.

    retyped = Retyped(folder, report.when_told)
    done = await retyped.once(session, f"transfer {to.hex()} {amount}", lambda keep: client.transfer(…, keep=keep))

What is signed is kept in the folder before it leaves, under what was typed. Who types the same again is told what
became of it, and nothing else is done. Once that was told, the same words mean another act: not before the command's
answer is printed, since much can fail between the two. `beside` is what else must not be lost with it, such as the
codes of vouchers: who types it again gets the first ones.

An act whose answer was lost long ago is told as a refusal, once: this month's rent is not last month's. But what lies
beside some acts is wanted however late, as vouchers are that nobody was shown.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import msgspec

from consilium.appkit.cli.start_time import began_s
from consilium.appkit.cli.timestamps import when
from consilium.client.rpc import Committed
from consilium.client.session import RefusedByLedger, Session
from consilium.client.user_files import SECRET_MODE, private_folder, write_over
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import TRANSACTION_BYTES_MAX, Transaction, Verified, verify_transaction
from consilium.runtime.files import alone, read_bounded

SENT, TOLD = ".sent", ".told"
"""Of a file: nobody knows what became of it, or somebody was told."""
DEAD_CODES: Final = frozenset({"transaction.expired", "transaction.wrong_chain"})
"""With these `Session.submit_again` says that it never will take effect here."""
FILE_BYTES_MAX: Final = 512 * 1024
BESIDE_MAX: Final = 1_000
RETYPED_MS: Final = 60 * 60_000
"""Who types it again within so long means the same."""

Keep = Callable[[Verified[Transaction]], Awaitable[None]]


class Kept(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A file: what was signed."""

    transaction: Annotated[bytes, msgspec.Meta(max_length=TRANSACTION_BYTES_MAX)]
    beside: Annotated[tuple[str, ...], msgspec.Meta(max_length=BESIDE_MAX)]


@dataclass(frozen=True, slots=True)
class Once:
    """What became of it. `is_again`: it had been done before, and this time nothing was."""

    committed: Committed
    is_again: bool
    beside: tuple[str, ...]


class _Meanwhile(Exception):
    """No error: the same was signed since somebody looked."""

    def __init__(self, kept: Kept) -> None:
        super().__init__()
        self.kept = kept


class Retyped:
    """See the module. The folder is made when the first act is kept. `when_told` calls what it is given once somebody
    was told; without one, whoever calls `once` is told by that."""

    def __init__(
        self, folder: Path, when_told: Callable[[Callable[[], None]], None] = lambda act: act()
    ) -> None:
        self.folder = folder
        self._when_told = when_told

    async def once(
        self,
        session: Session,
        typed: str,
        perform: Callable[[Keep], Awaitable[Committed]],
        beside: Sequence[str] = (),
        *,
        however_late: bool = False,
    ) -> Once:
        """Do it, unless that was done and not told. `typed` says all that makes two acts different.

        Raises Refused as `perform` does; where that leaves open what became of it (`rpc.*`), it stays kept. Raises
        `cli.done_before` where it was done long ago.
        """
        path = self.folder / f"{hashlib.sha256(typed.encode()).hexdigest()[:32]}{SENT}"
        kept = self._untold(path)
        while True:
            done = None if kept is None else await self._finished(session, path, kept, however_late)
            if done is not None:
                return done
            try:
                return await self._perform(path, perform, tuple(beside))
            except _Meanwhile as other:
                kept = other.kept

    async def _perform(
        self, path: Path, perform: Callable[[Keep], Awaitable[Committed]], beside: tuple[str, ...]
    ) -> Once:
        kept: Kept | None = None

        async def keep(signed: Verified[Transaction]) -> None:
            nonlocal kept
            private_folder(self.folder)
            with alone(self.folder):  # of two who type it in the same moment, one signs
                other = self._untold(path)
                if other is not None:
                    raise _Meanwhile(other)
                made = Kept(signed.raw, beside)
                self._write(path, made)
            kept = made

        try:
            done = await perform(keep)
        except Refused as refusal:
            if kept is not None and not _is_open(refusal):
                self._forget(path, kept)
            raise
        if kept is not None:
            self._when_told(partial(self._tell, path, kept))
        return Once(done, is_again=False, beside=beside)

    async def _finished(self, session: Session, path: Path, kept: Kept, however_late: bool) -> Once | None:
        """What became of what was kept; None where it has no effect, and never will."""
        try:
            signed = verify_transaction(kept.transaction, session.chain_id)
            done = await session.submit_again(signed, certified=True)
        except Refused as refusal:
            if not isinstance(refusal, RefusedByLedger) and refusal.code not in DEAD_CODES:
                raise
            self._forget(path, kept)
            return None
        if done.time_ms + RETYPED_MS < session.clock_ms and not however_late:
            self._tell(path, kept)  # by this refusal
            raise Refused("cli.done_before", f"at {when(done.time_ms)}, by transaction {done.id.hex()}")
        self._when_told(partial(self._tell, path, kept))
        return Once(done, is_again=True, beside=kept.beside)

    def _untold(self, path: Path) -> Kept | None:
        """What was signed and not told, or told only after this command was typed."""
        if path.exists():
            return _read(path)
        told = path.with_suffix(TOLD)
        with suppress(FileNotFoundError):
            if told.stat().st_mtime >= began_s():
                return _read(told)
        return None

    def _tell(self, path: Path, kept: Kept) -> None:
        """Keep it for whoever types it in this moment, and throw away what is older."""
        with alone(self.folder):
            if _stands(path, kept):
                path.replace(path.with_suffix(TOLD))
                path.with_suffix(TOLD).touch()
            for old in self.folder.glob(f"*{TOLD}"):
                if old.stat().st_mtime < began_s() - RETYPED_MS / 1_000:
                    old.unlink()

    def _write(self, path: Path, kept: Kept) -> None:
        write_over(path, msgspec.json.encode(kept), SECRET_MODE)

    def _forget(self, path: Path, kept: Kept) -> None:
        with alone(self.folder):
            if _stands(path, kept):
                path.unlink()


def _stands(path: Path, kept: Kept) -> bool:
    """Whether that is what is kept there, and not what another command has signed since."""
    return path.exists() and _read(path) == kept


def _read(path: Path) -> Kept:
    try:
        return msgspec.json.decode(read_bounded(path, FILE_BYTES_MAX), type=Kept)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None


def _is_open(refusal: Refused) -> bool:
    """Whether what was handed in for the first time may have taken effect, or may yet."""
    return not isinstance(refusal, RefusedByLedger) and (
        refusal.code.startswith("rpc.") or refusal.code in ("mempool.full", "transaction.expired")
    )
