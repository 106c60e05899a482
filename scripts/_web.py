"""Lint or type-check the JavaScript and TypeScript, with the pinned Node.js and the locked npm packages."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

COMMANDS = {
    "lint": ("oxlint/bin/oxlint", "--deny-warnings", "--ignore-path", ".oxlintignore"),
    "types": ("typescript/bin/tsc", "--project", "web/tsconfig.strict.json"),
}


def main(arguments: list[str]) -> int:
    """Run the check that the first argument names, and return its exit status."""
    from scripts import _portal

    if len(arguments) != 1 or arguments[0] not in COMMANDS:
        print(f"usage: python scripts/_web.py {'|'.join(COMMANDS)}", file=sys.stderr)
        return 2
    program, *options = COMMANDS[arguments[0]]
    try:
        _portal.install()
    except _portal.CannotBuild as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    command = [str(_portal.node()), str(_portal.WEB / "node_modules" / program), *options]
    return subprocess.run(command, cwd=_portal.ROOT, timeout=_portal.TIMEOUT_S, check=False).returncode


if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
    sys.exit(main(sys.argv[1:]))
