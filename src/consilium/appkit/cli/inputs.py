"""Parse command input: ids, times, passphrases and wallets. Invalid input raises `Refused` with a one-line message."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import datetime, time, timedelta
from functools import cache, partial
from pathlib import Path
from typing import Final

import typer

from consilium.appkit.cli import naming
from consilium.appkit.cli.managed_wallets import (
    external_passphrase,
    find_managed_wallet,
    managing_institution,
    open_managed_wallets,
)
from consilium.appkit.cli.timestamps import when as when
from consilium.client.wallet import Wallet
from consilium.client.wallet.did import (
    KeyKind,
    parse_did,
)
from consilium.config.command_wallets import open_file_for_command
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import require_purpose
from consilium.database.wallet_folder import ACCOUNT_PREFIX, PASSPHRASE_FILE, WALLET_NAME
from consilium.formats import dates, typed_dates
from consilium.ledger.crypto import DIGEST_BYTES
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import identity_of
from consilium.runtime import clock, files

PASSPHRASE_VARIABLE: Final = "CONSILIUM_PASSPHRASE"

_HEX: Final = re.compile(r"[0-9a-f]*")
_DURATION: Final = re.compile(
    r"\s*([1-9][0-9]{0,5})\s*(?:([smhdwy])|(sec|min|hr|hour|day|week|wk|year|yr)(?:ond|ute)?s?)\s*", re.ASCII
)
_UNITS: Final[Mapping[str, timedelta]] = {
    "s": timedelta(seconds=1),
    "m": timedelta(minutes=1),
    "h": timedelta(hours=1),
    "d": timedelta(days=1),
    "w": timedelta(weeks=1),
    "y": timedelta(days=365),
}


# --- ids and times --------------------------------------------------------------------------------------------------


def identity_id(text: str) -> bytes:
    """Parse an identity id.

    Accepts 32 hexadecimal digits, a locally known name or id prefix, or the did:key of the identity's first signing
    key.
    """
    if text.startswith("did:"):
        parsed_did = parse_did(text)
        if parsed_did.kind is not KeyKind.ED25519:
            raise Refused("cli.bad_value", f"{text} is an encryption key; enter the identity's signing key")
        return identity_of(parsed_did.key)
    if _is_full_hex(text, ID_BYTES):
        return bytes.fromhex(text.strip())
    return naming.current().identity(text)


def transaction_id(text: str) -> bytes:
    """Parse a transaction id of 64 hexadecimal digits."""
    return hexadecimal(text, DIGEST_BYTES, "a transaction's id")


def hexadecimal(text: str, size: int, what: str) -> bytes:
    """Parse `size` bytes from hexadecimal digits of either case, or from a locally known prefix.

    Raises:
        Refused: `cli.bad_value` or `cli.ambiguous`. The message calls the value `what`.
    """
    if _is_full_hex(text, size):
        return bytes.fromhex(text.strip())
    return naming.current().resolve_prefix(text, size, what)


def _is_full_hex(text: str, size_bytes: int) -> bool:
    digits = text.strip().lower()
    return len(digits) == 2 * size_bytes and _HEX.fullmatch(digits) is not None


def digits(size: int, what: str) -> Callable[[str], bytes]:
    """Return an option parser for `size` bytes in hexadecimal, or a locally known prefix of them."""
    return partial(hexadecimal, size=size, what=what)


def exact(size: int, what: str) -> Callable[[str], bytes]:
    """Return an option parser like `digits` that rejects prefixes, for values that must be compared in full."""

    def parse(text: str) -> bytes:
        if not _is_full_hex(text, size):
            raise Refused("cli.bad_value", f"{text[:100]!r}: {what} has {2 * size} hexadecimal digits")
        return bytes.fromhex(text.strip())

    return parse


def identifier(what: str) -> Callable[[str], bytes]:
    """Return an option parser for a random id, such as a credential id."""
    return digits(ID_BYTES, what)


class FromNow(int):
    """A time that the user typed as a duration.

    Its integer value is counted from the local clock. Before signing, `appkit.cli.durations` recounts it from block
    time.
    """

    text: str
    duration_ms: int

    def __new__(cls, text: str, now_ms: int) -> FromNow:
        """Parse the duration. Raises `Refused` (`cli.bad_value`) if it is invalid."""
        duration_ms = duration(text)
        instance = super().__new__(cls, now_ms + duration_ms)
        instance.text, instance.duration_ms = text, duration_ms
        return instance


def time_from_now(text: str) -> int:
    """Parse a time into Unix milliseconds. A duration becomes a `FromNow`, which is later recounted from block time."""
    return FromNow(text, wall_ms()) if _DURATION.fullmatch(text) else moment(text, 0)


def wall_ms() -> int:
    """Return the Unix time in milliseconds from the local clock, or from the test network's clock if the environment
    names one.
    """
    return (clock.named_clock(None) or clock.wall_ms)()


def duration(text: str) -> int:
    """Parse a duration such as `90m`, `12h`, `30d`, `2w`, `1y` or `90 minutes` into milliseconds.

    Raises:
        Refused: `cli.bad_value` if the text is not a duration.
    """
    match = _DURATION.fullmatch(text)
    if match is None:
        raise Refused("cli.bad_value", f"{text[:100]!r} is not a duration: use 90m, 12h, 30d, 2w or 1y")
    return int(match[1]) * (_UNITS[match[2] or match[3][0]] // timedelta(milliseconds=1))


def in_utf8(text: str) -> str:
    """Return an argument unchanged if it can be stored as UTF-8.

    A terminal in another encoding sends bytes that Python passes on as surrogates, which cannot be stored.

    Raises:
        Refused: `cli.bad_value` if it cannot.
    """
    try:
        text.encode()
    except UnicodeEncodeError:
        printable_text = text[:100].encode(errors="replace").decode()
        raise Refused(
            "cli.bad_value", f"{printable_text!r} is not in UTF-8: set the terminal to that encoding"
        ) from None
    return text


def is_duration(text: str) -> bool:
    """Return whether the text is a duration that `duration` can parse."""
    return _DURATION.fullmatch(text) is not None


def moment(text: str, now_ms: int) -> int:
    """Parse a time into Unix milliseconds.

    Accepts a duration from `now_ms` (`90m`, `12h`, `30d`, `2w`, `1y`), a date-time with a time zone, or a date,
    which means the end of that day in UTC.
    """
    try:
        if _DURATION.fullmatch(text):
            return now_ms + duration(text)
        if typed_dates.possible_days(text):
            return dates.to_ms(datetime.combine(typed_dates.parse_day(text) + timedelta(days=1), time()))
        parsed_time = dates.parse_datetime(text)
    except ValueError, OverflowError:
        raise Refused(
            "cli.bad_value",
            f"{text[:100]!r} is not a time: use 30d, 12h, 2026-12-31 or 2026-12-31T18:00:00+01:00",
        ) from None
    if parsed_time.tzinfo is None:
        raise Refused("cli.bad_value", f"{text}: a time needs its zone, such as Z or +01:00")
    return dates.to_ms(parsed_time)


def purpose_code(text: str) -> str:
    """Validate an HL7 PurposeOfUse code. Raises `Refused` (`consent.unknown_purpose`) if it is unknown."""
    require_purpose(text)
    return text


def beginning(text: str) -> int:
    """Parse a start time as `moment` does, except that a date means the start of that day in UTC."""
    is_day = bool(typed_dates.possible_days(text))
    return moment(text, wall_ms()) - (timedelta(days=1) // timedelta(milliseconds=1) if is_day else 0)


# --- secrets --------------------------------------------------------------------------------------------------------


_before_asking: ContextVar[Callable[[], object]] = ContextVar("before_asking", default=lambda: None)


@contextmanager
def asking_after(check: Callable[[], object]) -> Iterator[None]:
    """Run `check` before any passphrase prompt in this context, so that the user is not prompted for a command that
    will fail.
    """
    token = _before_asking.set(cache(check))
    try:
        yield
    finally:
        _before_asking.reset(token)


def passphrase(
    file: Path | None, what: str, *, confirm: bool = False, variable: str = PASSPHRASE_VARIABLE
) -> str:
    """Read a passphrase from the file, else from the environment, else from a terminal prompt.

    Pass `confirm` for a new passphrase. A prompt then asks for it twice and refuses a common one. A common one from a
    file or the environment causes a warning.

    Raises:
        Refused: `cli.no_passphrase` if a prompt is needed and standard input is not a terminal, or
            `wallet.weak_passphrase`.
    """
    passphrase_text = optional_passphrase(file, variable)
    is_prompted = passphrase_text is None
    if passphrase_text is None:
        if not sys.stdin.isatty():
            variable_advice = "" if variable == PASSPHRASE_VARIABLE else f"; set {variable}"
            raise Refused("cli.no_passphrase", f"for {what}{variable_advice}")
        _before_asking.get()()
        passphrase_text = str(
            typer.prompt(f"Passphrase for {what}", hide_input=True, confirmation_prompt=confirm, err=True)
        )
    if confirm:
        from consilium.client.wallet.weak_passphrases import require_uncommon, warn_if_common

        check = require_uncommon if is_prompted else warn_if_common
        check(passphrase_text, what)
    return passphrase_text


def optional_passphrase(file: Path | None, variable: str = PASSPHRASE_VARIABLE) -> str | None:
    """Read a passphrase from the file, else from the environment. Return None if neither is set."""
    if file is not None:
        return files.read_secret(file)
    return os.environ.get(variable) or None


def open_wallet(path: Path, passphrase_file: Path | None) -> Wallet:
    """Open a wallet file.

    For a wallet that an institution manages, `path` may be the folder and an account id prefix, as in
    `patients/5b0c`. The passphrase is then read from that folder. If the folder is a node's `[intake]
    patients_folder`, the wallet comes from the institution's database.

    Raises:
        Refused: `wallet.*`, `cli.no_passphrase`, `cli.ambiguous`, `config.*` or `database.*`.
    """
    return open_wallet_to_change(path, passphrase_file)[0]


def open_wallet_to_change(
    path: Path, passphrase_file: Path | None
) -> tuple[Wallet, Callable[[Wallet, Wallet], object]]:
    """Open a wallet as `open_wallet` does. Also return a function that saves the changes from one state to another."""
    if (config := managing_institution(path)) is not None:
        get_passphrase = cache(lambda: passphrase(passphrase_file, str(path)))
        store = open_managed_wallets(config, passphrase)
        stored_wallet = find_managed_wallet(store, path)
        return store.open(stored_wallet, get_passphrase), lambda old_wallet, new_wallet: store.save_change(
            stored_wallet.identity, old_wallet, new_wallet, get_passphrase
        )
    wallet_file = find_wallet(path)
    if not files.is_file(wallet_file):
        raise Refused("wallet.missing", f"{path}: there is no such file")
    folder_passphrase_file = wallet_file.parent / PASSPHRASE_FILE
    is_managed = WALLET_NAME.fullmatch(wallet_file.name) is not None and files.exists(folder_passphrase_file)
    passphrase_text = external_passphrase(wallet_file) or passphrase(
        folder_passphrase_file if is_managed else passphrase_file, str(wallet_file)
    )
    return open_file_for_command(wallet_file, passphrase_text)


def find_wallet(path: Path) -> Path:
    """Return the wallet file that `path` or its account id prefix refers to, or `path` if none matches.

    Raises:
        Refused: `cli.ambiguous` if several wallets match.
    """
    if files.exists(path) or not ACCOUNT_PREFIX.fullmatch(path.name):
        return path
    matches = sorted(path.parent.glob(f"{path.name}*-*.wallet"))
    if len(matches) > 1:
        raise Refused(
            "cli.ambiguous",
            f"{path}: {len(matches)} wallets match this prefix; the first is {matches[0].name}",
        )
    return matches[0] if matches else path


def secret_words(file: Path | None) -> str:
    """Read recovery words from the file or a terminal prompt. They are never an argument, because other users can see
    arguments.

    Raises:
        Refused: `cli.no_words` or `config.insecure_file`.
    """
    if file is not None:
        return files.read_secret(file)
    if not sys.stdin.isatty():
        raise Refused("cli.no_words")
    return str(typer.prompt("Recovery words", hide_input=True, err=True))
