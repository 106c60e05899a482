"""The Node that runs the scripts for browsers in tests, and the packages that these need."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from scripts.tooling.distribution import portal_build

TIMEOUT_S = 100
INSTALL_TIMEOUT_S = 90

RunNode = Callable[..., str]


@pytest.fixture(scope="session")
def node_program() -> Path:
    """The program of the pinned wheel, never another one that happens to be on the path."""
    try:
        return portal_build.node()
    except portal_build.CannotBuild as error:
        pytest.skip(str(error))


@pytest.fixture(scope="session")
def run_node(node_program: Path, tmp_path_factory: pytest.TempPathFactory) -> RunNode:
    """Runs a script of this folder with arguments and standard input; returns what it prints."""
    # With a compile cache, only the first process strips the types and compiles the modules.
    environment = {**os.environ, "NODE_COMPILE_CACHE": str(tmp_path_factory.mktemp("node-compile-cache"))}

    def run(script: str, *arguments: str, given: str = "") -> str:
        done = subprocess.run(
            [str(node_program), script, *arguments],
            cwd=Path(__file__).parent,
            env=environment,
            input=given,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    return run


@pytest.fixture(scope="session")
def web_packages() -> None:
    """The packages of `web/package-lock.json`, installed where they are missing: it takes a few seconds."""
    try:
        portal_build.install(INSTALL_TIMEOUT_S)
    except portal_build.CannotBuild as error:
        pytest.skip(str(error))


@pytest.fixture(scope="session")
def client(run_node: RunNode, web_packages: None) -> Callable[..., Any]:
    """Has the JavaScript client do something (`client.mjs`), and returns its answer."""

    def do(act: str, **given: Any) -> Any:
        return json.loads(run_node("client.mjs", given=json.dumps({"do": act, **given})))

    return do
