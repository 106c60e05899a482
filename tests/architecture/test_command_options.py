"""Commands declare their options through `appkit.cli`, and each shared flag is declared once."""

import ast

from tests.architecture.rules import PACKAGE, walk

OPTIONS = "appkit/cli/options.py"
TYPER_USERS = {"appkit/cli/parameters.py", "cli/help_index.py", "cli/main.py"}
"""The root command and its help must start without the imports of `appkit.cli.parameters`."""
OTHER_MEANINGS = {
    ("applications/register/cli/commands.py", "--as"),
    ("cli/consent/fhir_files.py", "--policy"),
}
"""These flags name a kind of document and a consent's policy, not a signer and a witness policy."""


def calls(*functions):
    """The file and the syntax node of each call of these functions."""
    for package in ("appkit", "applications", "cli"):
        for path in sorted((PACKAGE / package).rglob("*.py")):
            name, text = path.relative_to(PACKAGE), path.read_text()
            if "tests" not in name.parts and any(f"{function}(" in text for function in functions):
                for node in walk(ast.parse(text)):
                    if isinstance(node, ast.Call) and ast.unparse(node.func) in functions:
                        yield name.as_posix(), node


def test_no_command_declares_a_shared_flag_again():
    flags = {(file, call.args[0].value.split()[0]) for file, call in calls("option")}
    shared = {flag for file, flag in flags if file == OPTIONS}
    assert {"--node", "--json", "--wallet", "--patient"} <= shared
    repeated = {(file, flag) for file, flag in flags if file != OPTIONS and flag in shared}
    assert repeated == OTHER_MEANINGS, "use the type in `options`, or `variant(options.Name, help)`"


def test_no_command_declares_a_parameter_with_typer():
    files = {file for file, _ in calls("typer.Option", "typer.Argument")}
    assert files == TYPER_USERS, "use `option` or `argument` of `appkit.cli.parameters`"
