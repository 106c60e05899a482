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


def run(*words: str) -> str:
    """Run a command in a pseudo-terminal, and return its output."""
    ours, theirs = pty.openpty()
    environment = {**os.environ, "COLUMNS": str(COLUMNS), "TERM": "xterm-256color"}
    with subprocess.Popen(words, stdout=theirs, stderr=subprocess.DEVNULL, env=environment) as process:
        os.close(theirs)
        shown = b""
        while True:
            try:
                more = os.read(ours, 65_536)
            except OSError:  # A pseudo-terminal signals the end of output this way.
                break
            if not more:
                break
            shown += more
    os.close(ours)
    if process.returncode:
        raise SystemExit(f"{' '.join(words)} ended with status {process.returncode}")
    return shown.decode().replace("\r\n", "\n")


def draw(shown: str) -> str:
    """Render terminal output as SVG."""
    console = Console(record=True, width=COLUMNS, file=io.StringIO(), force_terminal=True)
    console.print(Text.from_ansi(f"$ consilium demo\n\n{shown}"))
    return STYLES.sub("", console.export_svg(title="consilium demo", unique_id="demo"))


def main() -> None:
    """Run the demo, remove it again, and write docs/demo.svg."""
    argparse.ArgumentParser(prog="scripts/picture", description=main.__doc__).parse_args()
    with tempfile.TemporaryDirectory(prefix="consilium-") as folder:
        place = ("--folder", str(Path(folder, "demo")))
        story = run("consilium", "demo", *place)
        run("consilium", "demo", "--stop", *place)
    story = story.partition(ENDS_WITH)[0].rpartition("\n\n")[0]
    PICTURE.write_text(draw(story) + "\n", encoding="utf-8")
    print(f"{PICTURE}: written")


if __name__ == "__main__":
    main()
