"""Run a command that needs no session of its own, and run a command's coroutine to its end.

    @app.command("version", epilog=example("consilium version"))
    @reported
    def show_version() -> Answer:
        \"\"\"Show the version of this program.\"\"\"
        return Answer({"version": VERSION}, f"consilium {VERSION}")

`signing.signed` is the counterpart for a command that talks to one node as one signer.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from inspect import Parameter, Signature, signature
from typing import Any

from consilium.appkit.cli import options
from consilium.appkit.cli.output import Answer, Report, reporting
from consilium.config.command_wallets import following_key_changes


def reported(function: Callable[..., Answer | None], *, is_look_up: bool = False) -> Callable[..., None]:
    """Turn a function into a command: add `--json`, print its result, and convert its errors to exit statuses.

    A function that takes `report: Report` can print notes and progress. If it prints its own result, it returns None.
    """
    parameters = signature(function, eval_str=True).parameters.values()
    report_names = [parameter.name for parameter in parameters if parameter.annotation is Report]

    @wraps(function)
    def command(as_json: bool, **arguments: Any) -> None:
        with reporting(as_json, is_look_up=is_look_up) as report, following_key_changes():
            answer = function(**arguments, **dict.fromkeys(report_names, report))
            if answer is not None:
                report.answer(answer)

    own_parameters = [
        parameter.replace(kind=Parameter.KEYWORD_ONLY)
        for parameter in parameters
        if parameter.name not in report_names
    ]
    as_json = Parameter("as_json", Parameter.KEYWORD_ONLY, default=False, annotation=options.Json)
    command.__annotations__ = {}  # typer must read the evaluated annotations of the signature
    command.__signature__ = Signature([*own_parameters, as_json])  # type: ignore[attr-defined]
    return command


def reported_lookup(function: Callable[..., Answer | None]) -> Callable[..., None]:
    """Turn a function into a command as `reported` does, without asking the user to confirm typed names."""
    return reported(function, is_look_up=True)
