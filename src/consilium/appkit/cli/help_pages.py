"""Render help pages for 80-column terminals: description, required and optional parameters, and examples.

Pages are plain text, so only the parser has to be imported. Wrapping never splits a word, and a long example
continues after a backslash so that it can be copied.
"""

from __future__ import annotations

import re
import shutil
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import typer

COLUMNS_MAX: Final = 100
"""Longer lines are hard to read."""
LEFT_MAX: Final = 28
"""A longer parameter name gets a line of its own."""
WORDS_MAX: Final = 40
"""The longest list of choices, in characters, that is shown next to an option's name."""
OTHERS: Final = "Commands"
USUAL: Final = ("--passphrase-file", "--json", "--long", "--help")
"""The options that nearly every command has. They are listed last."""

_COMMAND: Final = re.compile(r"`[^`\n]*`")
_KEPT: Final = "\x1f"
"""A placeholder for a non-breaking space."""

Sections = Mapping[str, Mapping[str, str]]
"""Maps each heading to the names and one-line summaries of the commands under it."""


def columns() -> int:
    """Return the width of a help page in columns."""
    return min(shutil.get_terminal_size().columns, COLUMNS_MAX)


def page(command: Any, context: Any, sections: Sections | None = None) -> str:
    """Render the help page of a command, or of a group with its list of commands."""
    width = columns()
    parameters = [one for one in command.get_params(context) if not getattr(one, "hidden", False)]
    parameters.sort(key=lambda one: (one.param_type_name != "argument", _usual(one)))
    lists: dict[str, list[tuple[str, str]]] = {}
    if hasattr(command, "commands"):
        lists = {
            title: [*lines.items()] for title, lines in (sections or {OTHERS: _summaries(command)}).items()
        }
    taken = {
        "Required": [_row(one) for one in parameters if one.required],
        "Options": [_row(one) for one in parameters if not one.required],
    }
    parts = [usage(command, context), _prose(command.help or "", width)]
    parts += _listed(lists, width) + _listed(taken, width)
    parts.append(_examples(command.epilog or "", width))
    return "\n\n".join(filter(None, parts)) + "\n"


def example(*commands: str) -> str:
    """Build the examples section of a command's help, for use as its `epilog`."""
    return "\n\n".join(["Example:" if len(commands) == 1 else "Examples:", *commands])


def summary(command: Any) -> str:
    """Return the first sentence of a command's help on one line."""
    text = " ".join((command.help or "").split("\n\n")[0].split())
    return text.partition(". ")[0].rstrip(".") + "."


def value_name(parameter: Any) -> str:
    """Return the placeholder that help shows for a parameter's value, or an empty string for a flag."""
    if parameter.metavar:
        return str(parameter.metavar)
    if getattr(parameter, "is_flag", False):
        return ""
    words = "|".join(choices(parameter))
    if 0 < len(words) <= WORDS_MAX:
        return words
    return str(parameter.name).upper().replace("_", "-")


def choices(parameter: Any) -> list[str]:
    """Return the values that a choice parameter accepts."""
    kind = getattr(parameter, "type_descriptor", None) or parameter.type
    return [str(getattr(one, "value", one)) for one in getattr(kind, "choices", None) or ()]


def about(parameter: Any) -> str:
    """Return a parameter's help text, followed by its choices if they are too long to show next to its name."""
    text = " ".join((getattr(parameter, "help", None) or "").split())
    words = choices(parameter)
    if len("|".join(words)) > WORDS_MAX:
        text += f" One of: {', '.join(words)}."
    return text


def default(parameter: Any) -> str:
    """Return a parameter's default value as the help page shows it."""
    told = getattr(parameter, "show_default", None)
    if isinstance(told, str):
        return told
    value = parameter.default
    is_plain = isinstance(value, (str, int, float)) and not isinstance(value, bool)
    return str(value) if told and is_plain and value != "" else ""


def _usual(parameter: Any) -> int:
    return max((USUAL.index(name) + 1 for name in parameter.opts if name in USUAL), default=0)


def _summaries(group: Any) -> Mapping[str, str]:
    return {name: summary(one) for name, one in group.commands.items() if not one.hidden}


def usage(command: Any, context: Any) -> str:
    """Render a command's usage line."""
    words = [context.command_path]
    for one in command.get_params(context):
        if one.required and one.param_type_name == "option":
            words.append(f"{max(one.opts, key=len)} {value_name(one)}".strip())
    words.append("[OPTIONS]")
    for one in command.params:
        if one.param_type_name == "argument":
            name = value_name(one).strip("[]{}.") + ("…" if one.nargs == -1 else "")
            words.append(name if one.required else f"[{name}]")
    if hasattr(command, "commands"):
        words.append("COMMAND …")
    return _wrap_words(words, "Usage: ", " " * 7, columns())


def _wrap_words(words: Iterable[str], first: str, later: str, width: int, end: str = "") -> str:
    """Wrap words into lines without splitting any, and append `end` to each line that continues."""
    lines, line = [], first
    for word in words:
        if line.strip() and line not in (first, later) and len(line) + len(word) + len(end) > width:
            lines.append(line.rstrip() + end)
            line = later
        line += f"{word} "
    return "\n".join([*lines, line.rstrip()])


def _prose(text: str, width: int) -> str:
    paragraphs = (" ".join(one.split()) for one in text.split("\n\n"))
    return "\n\n".join(wrapped(one, width) for one in paragraphs if one)


def wrapped(text: str, width: int, indent: str = "") -> str:
    """Wrap text to a width without splitting long words."""
    return textwrap.fill(
        text,
        width,
        initial_indent=indent,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    )


def folded(text: str, width: int) -> str:
    """Wrap long lines between words. A command in backquotes stays on one line so that it can be copied."""
    whole = _COMMAND.sub(lambda found: found[0].replace(" ", _KEPT), text)
    lines = (line if len(line) <= width else wrapped(line, width) for line in whole.split("\n"))
    return "\n".join(lines).replace(_KEPT, " ")


def _row(parameter: Any) -> tuple[str, str]:
    names = [value_name(parameter).strip("[]{}.")]
    if parameter.param_type_name == "option":
        names = [
            ", ".join(sorted((*parameter.opts, *parameter.secondary_opts), key=len)),
            value_name(parameter),
        ]
    text = about(parameter)
    variable = getattr(parameter, "envvar", None)
    if variable:
        text += f" Environment variable: {variable}."
    if default(parameter):
        text += f" [{default(parameter).strip('()')}]"
    return " ".join(filter(None, names)), text


def _listed(lists: Mapping[str, Sequence[tuple[str, str]]], width: int) -> list[str]:
    """Render lists under their headings, with all descriptions aligned in one column."""
    names = [len(name) for rows in lists.values() for name, _ in rows]
    left = max((one for one in names if one <= LEFT_MAX), default=LEFT_MAX)
    found = []
    for title, rows in lists.items():
        lines = [typer.style(title, bold=True)]
        for name, text in rows:
            told = wrapped(text, width, " " * (left + 4))
            if len(name) > left:
                lines += [f"  {name}", *filter(None, [told])]
            else:
                lines.append(f"  {name.ljust(left)}  {told.lstrip()}".rstrip())
        found += ["\n".join(lines)] if rows else []
    return found


def _examples(epilog: str, width: int) -> str:
    title, *commands = epilog.split("\n\n")
    if not commands:
        return _prose(epilog, width)
    shown = (_wrap_words(_pairs(one.split(" ")), "  ", "    ", width, " \\") for one in commands)
    return "\n".join([typer.style(title.rstrip(":"), bold=True), *shown])


def _pairs(words: Sequence[str]) -> list[str]:
    """Join each option with its value so that wrapping keeps them on one line."""
    found: list[str] = []
    for word in words:
        if found and found[-1].startswith("--") and " " not in found[-1] and not word.startswith("-"):
            found[-1] += f" {word}"
        else:
            found.append(word)
    return found
