"""A pytest plugin with the fixtures for third-party conformance tools. A test that uses one is an integration test."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from scripts.tooling.distribution import portal_build
from tests.conformance import tools, validator

TIMEOUT_S = 300
"""The first test that uses a Java tool waits for it to start, which is slow on a busy machine."""


def pytest_itemcollected(item: pytest.Item) -> None:
    if "java_command" in getattr(item, "fixturenames", ()) and not item.get_closest_marker("timeout"):
        item.add_marker(pytest.mark.timeout(TIMEOUT_S))


@pytest.fixture(scope="session")
def java_command() -> Callable[..., list[str]]:
    """Provide a function that returns the command for a single-file Java program that uses HAPI."""
    if reason := tools.missing_java():
        pytest.skip(reason)
    return tools.java_command


@pytest.fixture(scope="session")
def fhir_validator(
    java_command: object, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> validator.FhirValidator:
    """Provide HAPI's validator. All xdist workers share one process."""
    if url := os.environ.get(validator.URL_VARIABLE):
        return validator.FhirValidator(url)
    folder = tmp_path_factory.getbasetemp()
    if hasattr(request.config, "workerinput"):
        return validator.shared(folder.parent, os.getppid())
    return validator.shared(folder, os.getpid())


@pytest.fixture(scope="session")
def node_tools() -> tuple[Path, dict[str, str]]:
    """Provide Node.js, and an environment in which `require` finds the packages of package.json."""
    try:
        return portal_build.node(), tools.node_environment()
    except portal_build.CannotBuild as error:
        pytest.skip(str(error))
