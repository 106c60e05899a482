"""The advice that follows a restore names only commands, options and operations that exist."""

import ast
import re
from pathlib import Path

import typer

import consilium
from consilium.appkit import plugins
from consilium.cli.main import app

PACKAGE = Path(consilium.__file__).parent
ROOT = typer.main.get_command(app)
RESTORE_HOOKS = (
    "applications/devices/database/schema.py",
    "applications/supply/database/schema.py",
    "gateway/protocols/smart/schema.py",
    "ingest/matching/tables.py",
)
SOURCES = [
    *PACKAGE.glob("applications/*/hooks.py"),
    *(PACKAGE / name for name in ("cli/node/missing_report.py", *RESTORE_HOOKS)),
]


def texts_in(node):
    return [
        child.value
        for child in ast.walk(node)
        if isinstance(child, ast.Constant) and isinstance(child.value, str)
    ]


def test_the_advice_names_existing_commands_and_options():
    lines = {
        line
        for path in SOURCES
        for text in texts_in(ast.parse(path.read_text("utf-8")))
        for line in re.findall(r"`consilium ([^`]+)`", text)
    }
    assert {"records import", "claims list", "devices enrol", "devices looks"} <= lines
    for line in lines:
        command, words = ROOT, line.split()
        while hasattr(command, "commands"):
            assert words, line
            assert words[0] in command.commands, line
            command = command.commands[words.pop(0)]
        options = {option for parameter in command.params for option in parameter.opts}
        assert {word for word in words if word.startswith("--")} <= options, line


def test_the_advice_belongs_to_existing_operations():
    for name in plugins.names():
        path = PACKAGE / "applications" / name / "hooks.py"
        tables = [
            node.args[0]
            for node in ast.walk(ast.parse(path.read_text("utf-8") if path.exists() else ""))
            if isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "losses_after_journal"
        ]
        advised_names = {key.value for table in tables for key in table.keys}
        operation_names = {spec.name for contract in plugins.versions(name) for spec in contract.operations}
        assert advised_names <= operation_names, name
