"""Declarations of a command's options and arguments, written as they appear in its help.

    async def permit(
        session: Session,
        who: Annotated[bytes, argument("WHO", "The practitioner.", parser=identity_id)],
        places: Annotated[int, option("--places N", "The number of visits.", min=1)] = 1,
        patient: Annotated[bytes | None, variant(options.Patient, "Only this patient's visits.")] = None,
    ) -> Answer: ...

`options` declares the flags that many commands share. Keyword arguments are those of `typer.Option`.
"""

from __future__ import annotations

import math
from copy import copy
from typing import Any, Final

import typer

from consilium.appkit.cli import completion
from consilium.appkit.cli.inputs import duration, identity_id, purpose_code
from consilium.ledger.errors import Refused

COMPLETIONS: Final[dict[Any, Any]] = {identity_id: completion.names, purpose_code: completion.purposes}
"""The shell completion for the values that each parser accepts."""


def option(usage: str, help: str, **settings: Any) -> Any:
    """Declare an option. `usage` is the flag, followed by the name of its value if help should show one."""
    flag, _, metavar = usage.partition(" ")
    return typer.Option(flag, metavar=metavar or None, help=help, **_with_completion(settings))


def duration_option(
    flag: str,
    help: str,
    unit: str,
    *,
    min: int = 0,
    max: float = math.inf,
    is_whole: bool = True,
    **settings: Any,
) -> Any:
    """Declare an option that takes a duration such as `2w`, or a plain number, and yields a number of `unit`.

    `unit` is `seconds`, `minutes` or `days`. With `is_whole`, the duration must be a whole number of them.
    """

    def parse(text: str) -> float:
        try:
            count = float(text)
        except ValueError:
            count = duration(text) / duration(f"1 {unit}")
        if not (math.isfinite(count) and min <= count <= max) or (is_whole and not count.is_integer()):
            bounds = f"at least {min:,}" if max == math.inf else f"{min:,} to {max:,}"
            raise Refused(
                "cli.bad_value", f"{flag} {text[:100]}: expected {bounds}{' whole' * is_whole} {unit}"
            )
        return int(count) if is_whole else count

    return typer.Option(
        flag, metavar="DURATION", help=f"{help} A plain number means {unit}.", parser=parse, **settings
    )


def argument(metavar: str, help: str, **settings: Any) -> Any:
    """Declare a positional argument. `metavar` is its name in the help."""
    return typer.Argument(metavar=metavar, help=help, **_with_completion(settings))


def variant(shared: Any, help: str | None = None, **settings: Any) -> Any:
    """Declare a shared option of `options` with another help text, type or settings.

    The help shows the default of the new parameter, not the default that the shared option describes.

    Raises:
        TypeError: If a keyword argument is not a setting of `typer.Option`.
    """
    declaration = copy(shared.__metadata__[0])
    for name, value in {"help": help or declaration.help, "show_default": True, **settings}.items():
        if not hasattr(declaration, name):
            raise TypeError(f"an option has no setting {name!r}")
        setattr(declaration, name, value)
    if "parser" in settings and "autocompletion" not in settings:
        declaration.autocompletion = COMPLETIONS.get(declaration.parser)
    return declaration


def _with_completion(settings: dict[str, Any]) -> dict[str, Any]:
    return {"autocompletion": COMPLETIONS.get(settings.get("parser")), **settings}
