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
"""The maximum width of a help page, because longer lines are hard to read."""
LEFT_MAX: Final = 28
"""The maximum width of the name column. A longer parameter name gets a line of its own."""
WORDS_MAX: Final = 40
"""The longest list of choices, in characters, that is shown next to an option's name."""
DEFAULT_HEADING: Final = "Commands"
COMMON_OPTIONS: Final = ("--passphrase-file", "--json", "--long", "--help")
"""The options that nearly every command has. They are listed last."""

_COMMAND: Final = re.compile(r"`[^`\n]*`")
_NO_BREAK: Final = "\x1f"
"""A placeholder for a non-breaking space."""

Sections = Mapping[str, Mapping[str, str]]
"""Maps each heading to the names and one-line summaries of the commands under it."""


def columns() -> int:
    """Return the width of a help page in columns."""
    return min(shutil.get_terminal_size().columns, COLUMNS_MAX)


def page(command: Any, context: Any, sections: Sections | None = None) -> str:
    """Render the help page of a command, or of a group with its list of commands."""
    width = columns()
    parameters = [
        parameter for parameter in command.get_params(context) if not getattr(parameter, "hidden", False)
    ]
    parameters.sort(
        key=lambda parameter: (parameter.param_type_name != "argument", _common_option_rank(parameter))
    )
    command_rows: dict[str, list[tuple[str, str]]] = {}
    if hasattr(command, "commands"):
        command_rows = {
            title: [*summaries_by_name.items()]
            for title, summaries_by_name in (sections or {DEFAULT_HEADING: _summaries(command)}).items()
        }
    parameter_rows = {
        "Required": [_row(parameter) for parameter in parameters if parameter.required],
        "Options": [_row(parameter) for parameter in parameters if not parameter.required],
    }
    parts = [usage(command, context), _prose(command.help or "", width)]
    parts += _render_lists(command_rows, width) + _render_lists(parameter_rows, width)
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
    choices_text = "|".join(choices(parameter))
    if 0 < len(choices_text) <= WORDS_MAX:
        return choices_text
    return str(parameter.name).upper().replace("_", "-")


def choices(parameter: Any) -> list[str]:
    """Return the values that a choice parameter accepts."""
    parameter_type = getattr(parameter, "type_descriptor", None) or parameter.type
    return [
        str(getattr(choice, "value", choice)) for choice in getattr(parameter_type, "choices", None) or ()
    ]


def about(parameter: Any) -> str:
    """Return a parameter's help text, followed by its choices if they are too long to show next to its name."""
    help_text = " ".join((getattr(parameter, "help", None) or "").split())
    choice_values = choices(parameter)
    if len("|".join(choice_values)) > WORDS_MAX:
        help_text += f" One of: {', '.join(choice_values)}."
    return help_text


def default(parameter: Any) -> str:
    """Return a parameter's default value as the help page shows it."""
    show_default = getattr(parameter, "show_default", None)
    if isinstance(show_default, str):
        return show_default
    value = parameter.default
    is_plain = isinstance(value, (str, int, float)) and not isinstance(value, bool)
    return str(value) if show_default and is_plain and value != "" else ""


def _common_option_rank(parameter: Any) -> int:
    return max(
        (COMMON_OPTIONS.index(name) + 1 for name in parameter.opts if name in COMMON_OPTIONS), default=0
    )


def _summaries(group: Any) -> Mapping[str, str]:
    return {name: summary(command) for name, command in group.commands.items() if not command.hidden}


def usage(command: Any, context: Any) -> str:
    """Render a command's usage line."""
    words = [context.command_path]
    for parameter in command.get_params(context):
        if parameter.required and parameter.param_type_name == "option":
            words.append(f"{max(parameter.opts, key=len)} {value_name(parameter)}".strip())
    words.append("[OPTIONS]")
    for parameter in command.params:
        if parameter.param_type_name == "argument":
            name = value_name(parameter).strip("[]{}.") + ("…" if parameter.nargs == -1 else "")
            words.append(name if parameter.required else f"[{name}]")
    if hasattr(command, "commands"):
        words.append("COMMAND …")
    return _wrap_words(words, "Usage: ", " " * 7, columns())


def _wrap_words(words: Iterable[str], first_indent: str, later_indent: str, width: int, end: str = "") -> str:
    """Wrap words into lines without splitting any, and append `end` to each line that continues."""
    lines, line = [], first_indent
    for word in words:
        if (
            line.strip()
            and line not in (first_indent, later_indent)
            and len(line) + len(word) + len(end) > width
        ):
            lines.append(line.rstrip() + end)
            line = later_indent
        line += f"{word} "
    return "\n".join([*lines, line.rstrip()])


def _prose(text: str, width: int) -> str:
    paragraphs = (" ".join(paragraph.split()) for paragraph in text.split("\n\n"))
    return "\n\n".join(wrapped(paragraph, width) for paragraph in paragraphs if paragraph)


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
    protected_text = _COMMAND.sub(lambda match: match[0].replace(" ", _NO_BREAK), text)
    lines = (line if len(line) <= width else wrapped(line, width) for line in protected_text.split("\n"))
    return "\n".join(lines).replace(_NO_BREAK, " ")


def _row(parameter: Any) -> tuple[str, str]:
    names = [value_name(parameter).strip("[]{}.")]
    if parameter.param_type_name == "option":
        names = [
            ", ".join(sorted((*parameter.opts, *parameter.secondary_opts), key=len)),
            value_name(parameter),
        ]
    help_text = about(parameter)
    environment_variable = getattr(parameter, "envvar", None)
    if environment_variable:
        help_text += f" Environment variable: {environment_variable}."
    if default(parameter):
        help_text += f" [{default(parameter).strip('()')}]"
    return " ".join(filter(None, names)), help_text


def _render_lists(rows_by_heading: Mapping[str, Sequence[tuple[str, str]]], width: int) -> list[str]:
    """Render lists under their headings, with all descriptions aligned in one column."""
    name_lengths = [len(name) for rows in rows_by_heading.values() for name, _ in rows]
    name_width = max((length for length in name_lengths if length <= LEFT_MAX), default=LEFT_MAX)
    blocks = []
    for title, rows in rows_by_heading.items():
        lines = [typer.style(title, bold=True)]
        for name, help_text in rows:
            description = wrapped(help_text, width, " " * (name_width + 4))
            if len(name) > name_width:
                lines += [f"  {name}", *filter(None, [description])]
            else:
                lines.append(f"  {name.ljust(name_width)}  {description.lstrip()}".rstrip())
        blocks += ["\n".join(lines)] if rows else []
    return blocks


def _examples(epilog: str, width: int) -> str:
    title, *commands = epilog.split("\n\n")
    if not commands:
        return _prose(epilog, width)
    wrapped_commands = (
        _wrap_words(_pairs(command.split(" ")), "  ", "    ", width, " \\") for command in commands
    )
    return "\n".join([typer.style(title.rstrip(":"), bold=True), *wrapped_commands])


def _pairs(words: Sequence[str]) -> list[str]:
    """Join each option with its value so that wrapping keeps them on one line."""
    chunks: list[str] = []
    for word in words:
        if chunks and chunks[-1].startswith("--") and " " not in chunks[-1] and not word.startswith("-"):
            chunks[-1] += f" {word}"
        else:
            chunks.append(word)
    return chunks
