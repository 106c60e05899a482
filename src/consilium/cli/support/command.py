"""`consilium support`: write a node's diagnostics to one redacted archive."""

from __future__ import annotations

import os
import shlex
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, BinaryIO, Final

from rich.console import Console

from consilium.appkit.cli import options
from consilium.appkit.cli.output import Report, example, say, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported_lookup
from consilium.ledger.errors import Refused
from consilium.runtime.clock import utc_now

if TYPE_CHECKING:
    from consilium.cli.support.bundle import Part

EPILOG = example("consilium support demo/node-0")
STANDARD_INPUT: Final = Path("-")
MODE: Final = 0o600


@reported_lookup
def support(
    report: Report,
    # If the folder is another user's, the command gathers what it can read.
    folder: Annotated[
        Path, argument("[NODE]", "The node's folder.", show_default="the current folder", readable=False)
    ] = Path(),
    out: Annotated[
        Path | None,
        variant(
            options.OutFile, "The file to write.", parser=None, show_default="consilium-support-TIME.tar.gz"
        ),
    ] = None,
    log: Annotated[
        Path | None,
        option(
            "--log FILE|-",
            "The node's log, or `-` for standard input.",
            show_default="node.log in its folder",
        ),
    ] = None,
) -> None:
    """Collect a node's versions, settings, status, doctor findings, metrics and recent log into one file.

    The file contains no secrets or personal data: keys and ids are replaced by numbers, and only the program's own
    messages are kept. It works whether or not the node is running, and sends nothing.
    """
    with ExitStack() as stack:
        from consilium.cli.support import bundle
        from consilium.cli.support.parts import Node
        from consilium.config.layout import require_node

        require_node(folder)
        path = out or Path(utc_now().strftime("consilium-support-%Y%m%d-%H%M%S.tar.gz"))
        with report.progress("gathered") as progress:
            parts = bundle.gather(Node(folder, _open_log(log, stack)), progress)
        archive = bundle.pack(parts)
        _write(path, archive)
        json_output = {
            "file": str(path),
            "bytes": len(archive),
            "parts": [
                {"name": part.name, "what": part.what, "bytes": len(part.raw), "problem": part.problem}
                for part in parts
            ],
        }
        report.result(json_output, partial(_show, path, parts))


def _open_log(path: Path | None, stack: ExitStack) -> BinaryIO | None:
    if path is None:
        return None
    if path == STANDARD_INPUT:
        return sys.stdin.buffer
    try:
        return stack.enter_context(path.open("rb"))
    except OSError as error:
        raise Refused("cli.unreadable", f"{path}: {error.strerror}") from None


def _write(path: Path, raw: bytes) -> None:
    """Write a new file, and remove it if the write fails."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, MODE)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}; choose another path with --out") from None
    try:
        with open(descriptor, "wb") as file:
            file.write(raw)
    except OSError as error:
        path.unlink(missing_ok=True)
        raise Refused("cli.unwritable", f"{path}: {error.strerror}; choose another path with --out") from None


def _show(path: Path, parts: list[Part], console: Console) -> None:
    rows = [(part.name, part.what, len(part.raw), part.problem) for part in parts]
    console.print(table("Contents", ("file", "what", "bytes", "problem"), rows))
    say(console, f"{path}: nothing was sent. Read it before you send it:")
    # tar treats the text before a colon as a host name.
    tar_argument = f"./{path}" if ":" in str(path) and not path.is_absolute() else str(path)
    console.print(f"  {shlex.join(['tar', '-xOzf', tar_argument])}", markup=False, soft_wrap=True)
