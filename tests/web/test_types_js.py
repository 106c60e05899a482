"""The types that the browser's scripts say they have: who uses them in TypeScript relies on these."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

WEB = Path(__file__).resolve().parents[2] / "web"
TYPESCRIPT = re.compile(r"[^(]+(?<!\.d)\.ts\(")


def test_the_scripts_pass_the_typescript_type_check(node_program: Path, web_packages: None) -> None:
    compiler = WEB / "node_modules" / "typescript" / "bin" / "tsc"
    done = subprocess.run(
        [str(node_program), str(compiler), "--project", str(WEB)], capture_output=True, text=True, check=False
    )
    # TypeScript files are written for strict mode, in which `scripts/check` checks them.
    errors = [line for line in done.stdout.splitlines() if "error TS" in line and not TYPESCRIPT.match(line)]
    assert (errors, done.stderr) == ([], "")
