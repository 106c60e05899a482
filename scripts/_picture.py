"""Run the demo in a pseudo-terminal, and save its output as docs/demo.svg."""

from __future__ import annotations

import argparse
import io
import os
import pty
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.text import Text

COLUMNS: Final = 80
PICTURE: Final = Path(__file__).parents[1] / "docs" / "demo.svg"
STYLES: Final = re.compile(r"@font-face \{.*?\}\n", re.DOTALL)
"""Matches web font declarations, which are removed so that the image loads nothing from other sites."""
ENDS_WITH: Final = "Three things to try"


def run(*command: str) -> str:
    """Run a command in a pseudo-terminal, and return its output."""
    master_fd, child_fd = pty.openpty()
    environment = {**os.environ, "COLUMNS": str(COLUMNS), "TERM": "xterm-256color"}
    with subprocess.Popen(command, stdout=child_fd, stderr=subprocess.DEVNULL, env=environment) as process:
        os.close(child_fd)
        output = b""
        while True:
            try:
                chunk = os.read(master_fd, 65_536)
            except OSError:  # A pseudo-terminal signals the end of output this way.
                break
            if not chunk:
                break
            output += chunk
    os.close(master_fd)
    if process.returncode:
        raise SystemExit(f"{' '.join(command)} ended with status {process.returncode}")
    return output.decode().replace("\r\n", "\n")


def draw(output: str) -> str:
    """Render terminal output as SVG."""
    console = Console(record=True, width=COLUMNS, file=io.StringIO(), force_terminal=True)
    console.print(Text.from_ansi(f"$ consilium demo\n\n{output}"))
    return STYLES.sub("", console.export_svg(title="consilium demo", unique_id="demo"))


def main() -> None:
    """Run the demo, delete its network, and write docs/demo.svg."""
    argparse.ArgumentParser(prog="scripts/picture", description=main.__doc__).parse_args()
    with tempfile.TemporaryDirectory(prefix="consilium-") as folder:
        folder_option = ("--folder", str(Path(folder, "demo")))
        output = run("consilium", "demo", *folder_option)
        run("consilium", "demo", "--stop", *folder_option)
    output = output.partition(ENDS_WITH)[0].rpartition("\n\n")[0]
    PICTURE.write_text(draw(output) + "\n", encoding="utf-8")
    print(f"{PICTURE}: written")


if __name__ == "__main__":
    main()
