"""`scripts/deployment` takes its commands from the operator's guide, so a change to one must reach the other."""

from pathlib import Path

from scripts.tooling.deployment import guide

PAGES = Path(__file__).parents[3] / "docs/guides/operators"


def test_each_command_of_the_deployment_is_in_its_page() -> None:
    constants = [value for name, value in vars(guide).items() if name.isupper()]
    commands = [
        command for value in constants for command in ([value] if isinstance(value, guide.Command) else value)
    ]
    assert guide.INIT_NODE in commands
    assert [
        command for command in commands if command.text not in (PAGES / command.page).read_text("utf-8")
    ] == []
