"""Declarations of options and arguments."""

from pathlib import Path
from typing import Annotated

import pytest
import typer
from typer.testing import CliRunner

from consilium.appkit.cli import completion, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import duration, identity_id
from consilium.appkit.cli.parameters import argument, option, variant

app = group()


@app.command("wait")
def wait(
    file: Annotated[Path, argument("FILE", "The file to watch.")],
    limit: Annotated[int, option("--limit TIME", "The longest wait.", parser=duration)] = 0,
    quiet: Annotated[bool, option("--quiet", "Print nothing.")] = False,
    patient: Annotated[bytes | None, variant(options.Patient, "Only this patient.")] = None,
):
    typer.echo(f"{file} {limit} {quiet} {patient.hex() if patient else None}")


def test_a_command_receives_parsed_values():
    result = CliRunner().invoke(app, ["wait", "a.txt", "--limit", "2h", "--quiet", "--patient", "ab" * 16])
    assert result.output == f"a.txt 7200000 True {'ab' * 16}\n"


def test_help_shows_each_declaration():
    lines = [
        " ".join(line.split()) for line in CliRunner().invoke(app, ["wait", "--help"]).output.split("\n")
    ]
    assert "FILE The file to watch." in lines
    assert "--limit TIME The longest wait. [0]" in lines
    assert "--quiet Print nothing." in lines
    assert "--patient ID Only this patient." in lines


def test_an_option_variant_leaves_the_shared_option_unchanged():
    changed = variant(options.Patient, parser=None, show_default="the signer")
    (shared,) = options.Patient.__metadata__
    assert (changed.help, changed.parser, changed.autocompletion) == (shared.help, None, None)
    assert (shared.parser, shared.autocompletion) == (identity_id, completion.names)
    assert shared.show_default != "the signer"


def test_an_option_variant_rejects_an_unknown_setting():
    with pytest.raises(TypeError, match="no setting 'minimum'"):
        variant(options.Patient, minimum=1)


def test_identity_parameters_get_shell_completion_by_name():
    assert option("--to ID", "The recipient.", parser=identity_id).autocompletion is completion.names
    assert argument("WHO", "The recipient.", parser=identity_id).autocompletion is completion.names
