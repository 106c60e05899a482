"""Lint or type-check the JavaScript and TypeScript, with the pinned Node.js and the locked npm packages."""

from __future__ import annotations

import subprocess
import sys

COMMANDS = {
    "lint": ("oxlint/bin/oxlint", "--deny-warnings", "--ignore-path", ".oxlintignore"),
    "types": ("typescript/bin/tsc", "--project", "web/tsconfig.strict.json"),
}


def main(arguments: list[str]) -> int:
    """Run the check that the first argument names, and return its exit status."""
    from scripts.tooling.distribution import portal_build

    if len(arguments) != 1 or arguments[0] not in COMMANDS:
        print(f"usage: python -m scripts.tooling.web_checks {'|'.join(COMMANDS)}", file=sys.stderr)
        return 2
    program, *options = COMMANDS[arguments[0]]
    try:
        portal_build.install()
    except portal_build.CannotBuild as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    command = [str(portal_build.node()), str(portal_build.WEB / "node_modules" / program), *options]
    return subprocess.run(
        command, cwd=portal_build.ROOT, timeout=portal_build.TIMEOUT_S, check=False
    ).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
