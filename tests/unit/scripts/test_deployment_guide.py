"""`scripts/deployment` takes its commands from the operator's guide, so a change to one must reach the other."""

import subprocess

import pytest

from scripts.tooling.deployment import guide
from tests.support.copying import PROJECT

PAGES = "docs/guides/operators"
COMMANDS = [
    command
    for name, value in vars(guide).items()
    if name.isupper() and isinstance(value, tuple)
    for command in ([value] if isinstance(value, guide.Command) else value)
]


def test_each_current_command_of_the_deployment_is_in_its_page() -> None:
    commands = [command for command in COMMANDS if not command.release]
    assert guide.PLAN in commands
    for command in commands:
        assert command.text in (PROJECT / PAGES / command.page).read_text("utf-8"), command


@pytest.mark.integration
def test_each_old_command_of_the_deployment_is_in_the_old_releases_page() -> None:
    commands = [command for command in COMMANDS if command.release]
    assert guide.INIT_NODE in commands
    for command in commands:
        page = f"{command.release}:{PAGES}/{command.page}"
        assert command.text in subprocess.check_output(["git", "show", page], cwd=PROJECT, text=True), command
