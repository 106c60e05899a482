"""The one place that obtains the passphrase of an institution's wallet.

It comes from a PKCS#11 token, a command or a file, whichever `[custodian]` names, or else from the environment.
"""

from __future__ import annotations

import contextlib
import os
import selectors
import signal
import subprocess
from collections.abc import Callable
from typing import IO, Final

from consilium.client.wallet.file import PASSPHRASE_BYTES_MAX
from consilium.config.loader import Config
from consilium.config.pkcs11_token import token_passphrase
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.files import read_secret
from consilium.runtime.hardening import INSTITUTION_VARIABLE, SECRETS

OUTPUT_BYTES_MAX: Final = PASSPHRASE_BYTES_MAX + len("\r\n")


def wallet_passphrase(config: Config, prompt: Callable[[], str] | None = None) -> str:
    """Return the passphrase of the institution's wallet. This blocks.

    Args:
        config: The configuration of a node's or gateway's folder.
        prompt: Prompts the user. It is called only if the configuration and the environment provide no passphrase.

    Raises:
        Refused: `config.*`, `wallet.no_token`, `wallet.pin_refused` or `wallet.command_failed`.
    """
    section = config.custodian
    if section.pkcs11_module:
        return token_passphrase(config)
    if section.passphrase_command:
        return _command_output(config)
    if section.passphrase_file:
        return read_secret(config.folder / section.passphrase_file)
    if passphrase := os.environ.get(INSTITUTION_VARIABLE):
        return passphrase
    if prompt is not None:
        return prompt()
    raise Refused(
        "config.missing",
        f"[custodian] names a wallet, but neither a passphrase file nor {INSTITUTION_VARIABLE} is set",
    )


def is_external(config: Config) -> bool:
    """Return whether a token or a command provides the passphrase."""
    return bool(config.custodian.pkcs11_module or config.custodian.passphrase_command)


def _command_output(config: Config) -> str:
    """Run the command in the node's folder, and return its output without the final line break.

    Errors name only the program, because its arguments and output may be secret.
    """
    arguments, timeout_s = config.custodian.passphrase_command, config.custodian.passphrase_command_timeout_s
    environment = {name: value for name, value in os.environ.items() if name not in SECRETS}
    deadline_s = monotonic_s() + timeout_s
    try:
        with subprocess.Popen(
            arguments,
            cwd=config.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            start_new_session=True,
        ) as process:
            try:
                output = _read(process.stdout, deadline_s)
                exit_status = process.wait(max(0.0, deadline_s - monotonic_s()))
            except BaseException:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                raise
        passphrase = output.decode().rstrip("\r\n")
        if exit_status == 0 and passphrase:
            return passphrase
        problem = f"exited with status {exit_status}" if exit_status else "printed nothing"
    except subprocess.TimeoutExpired, TimeoutError:
        problem = f"did not finish within {timeout_s} s"
    except OSError as error:
        problem = f"cannot be run: {error.strerror}"
    except OverflowError, ValueError:
        problem = f"must print at most {PASSPHRASE_BYTES_MAX} bytes of UTF-8"
    raise Refused("wallet.command_failed", f"{arguments[0]} {problem}")


def _read(pipe: IO[bytes] | None, deadline_s: float) -> bytes:
    """Read a pipe to its end. Raises TimeoutError, or OverflowError beyond OUTPUT_BYTES_MAX."""
    output = b""
    if pipe is None:
        return output
    with selectors.DefaultSelector() as selector:
        selector.register(pipe, selectors.EVENT_READ)
        while len(output) <= OUTPUT_BYTES_MAX:
            if not selector.select(max(0.0, deadline_s - monotonic_s())):
                raise TimeoutError
            if not (chunk := os.read(pipe.fileno(), OUTPUT_BYTES_MAX)):
                return output
            output += chunk
    raise OverflowError
