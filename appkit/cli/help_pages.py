"""Pages of help, for terminals of 80 columns: what a command is for, what it needs, what it may be given, an example.

Plain text: it is wrapped once, no word is broken, and nothing but the parser has to be imported for it. An example that
is longer than a line goes on behind a `\\`, so that it can be copied.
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
"""Names that are longer than this have a line of their own."""
WORDS_MAX: Final = 40
"""So many characters of the words of which an option takes one stand beside its name."""
OTHERS: Final = "Commands"
USUAL: Final = ("--passphrase-file", "--json", "--long", "--help")
"""What nearly every command takes stands last."""

_COMMAND: Final = re.compile(r"`[^`\n]*`")
_KEPT: Final = "\x1f"
"""Stands for a space at which no line ends."""

Sections = Mapping[str, Mapping[str, str]]
"""Names with a line about each, under headings."""


def columns() -> int:
    """How wide a page is."""
    return min(shutil.get_terminal_size().columns, COLUMNS_MAX)


def page(command: Any, context: Any, sections: Sections | None = None) -> str:
    """The help of a command, or of a group with what is in it."""
    width = columns()
    parameters = [one for one in command.get_params(context) if not getattr(one, "hidden", False)]
    parameters.sort(key=lambda one: (one.param_type_name != "argument", _usual(one)))
    lists: dict[str, list[tuple[str, str]]] = {}
    if hasattr(command, "commands"):
        lists = {
            title: [*lines.items()] for title, lines in (sections or {OTHERS: _summaries(command)}).items()
        }
    taken = {
        "Needed": [_row(one) for one in parameters if one.required],
        "Options": [_row(one) for one in parameters if not one.required],
    }
    parts = [usage(command, context), _prose(command.help or "", width)]
    parts += _listed(lists, width) + _listed(taken, width)
    parts.append(_examples(command.epilog or "", width))
    return "\n\n".join(filter(None, parts)) + "\n"


def example(*commands: str) -> str:
    """The end of a command's help."""
    return "\n\n".join(["Example:" if len(commands) == 1 else "Examples:", *commands])


def summary(command: Any) -> str:
    """The first sentence of its help, on one line."""
    text = " ".join((command.help or "").split("\n\n")[0].split())
    return text.partition(". ")[0].rstrip(".") + "."


def value_name(parameter: Any) -> str:
    """What stands for an argument, or behind an option: nothing behind one that is there or not."""
    if parameter.metavar:
        return str(parameter.metavar)
    if getattr(parameter, "is_flag", False):
        return ""
    words = "|".join(choices(parameter))
    if 0 < len(words) <= WORDS_MAX:
        return words
    return str(parameter.name).upper().replace("_", "-")


def choices(parameter: Any) -> list[str]:
    """The words of which it takes one."""
    kind = getattr(parameter, "type_descriptor", None) or parameter.type
    return [str(getattr(one, "value", one)) for one in getattr(kind, "choices", None) or ()]


def about(parameter: Any) -> str:
    """What it is for, and the words that it takes where they have no room beside its name."""
    text = " ".join((getattr(parameter, "help", None) or "").split())
    words = choices(parameter)
    if len("|".join(words)) > WORDS_MAX:
        text += f" One of: {', '.join(words)}."
    return text


def default(parameter: Any) -> str:
    """What holds where nothing is given, as people are told."""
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
    """How a command is called."""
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
    return _flowed(words, "Usage: ", " " * 7, columns())


def _flowed(words: Iterable[str], first: str, later: str, width: int, end: str = "") -> str:
    """Words one after the other; none is broken. What goes on has `end` behind its line."""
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
    """Text in lines of this width; a word that is longer stays whole."""
    return textwrap.fill(
        text,
        width,
        initial_indent=indent,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    )


def folded(text: str, width: int) -> str:
    """Text whose lines are too long, parted between words. A command in backquotes stays whole: so it can be copied."""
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
        text += f" Else the environment's {variable}."
    if default(parameter):
        text += f" [{default(parameter).strip('()')}]"
    return " ".join(filter(None, names)), text


def _listed(lists: Mapping[str, Sequence[tuple[str, str]]], width: int) -> list[str]:
    """Lists under their headings, whose texts begin in one column."""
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
    shown = (_flowed(_pairs(one.split(" ")), "  ", "    ", width, " \\") for one in commands)
    return "\n".join([typer.style(title.rstrip(":"), bold=True), *shown])


def _pairs(words: Sequence[str]) -> list[str]:
    """An option stays on the line of its value."""
    found: list[str] = []
    for word in words:
        if found and found[-1].startswith("--") and " " not in found[-1] and not word.startswith("-"):
            found[-1] += f" {word}"
        else:
            found.append(word)
    return found
