"""The hand-written pages stay short, and show only commands and options that exist."""

import re
import shlex

import pytest
import typer.main

from consilium.cli.main import app
from tests.architecture.docs_fixtures import CODE, code_blocks, project_files
from tests.architecture.rules import PROJECT
from tests.support.tables import for_each

PAGE_WORDS_MAX = 2_500
UNLIMITED_PAGES = (
    "CHANGELOG.md",
    "docs/guides/operators/runbook.md",
    "docs/guides/operators/upgrading.md",
    "docs/reference/",
)
"""Readers look up one entry in these pages, so their length does no harm."""

GENERATED = re.compile(r"<!-- written by scripts/docs: .*?<!-- end -->", re.DOTALL)
MANUAL = sorted(
    page
    for page in (PROJECT / "docs").rglob("*.md")
    if page.relative_to(PROJECT).parts[1] not in ("adr", "reference")
)
APPLICATION_PAGES = sorted((PROJECT / "src/consilium/applications").rglob("*.md"))
OTHER_PAGES = sorted(
    page
    for pattern in ("*.md", "*/README.md", "docs/reference/*.md", "src/native/*.md", "web/portal/*.md")
    for page in PROJECT.glob(pattern)
    if page.name != "CHANGELOG.md" and not page.parent.name.startswith(".")
)
"""The changelog and the decision records describe the past, so their commands need not exist today."""

PROGRAM = typer.main.get_command(app)
COMMAND_LINE = re.compile(r"(?:^|[|;&(]|\$\w+|^\S*/bin/|\b[A-Z_]+=\S+)\s*consilium +(.*)", re.MULTILINE)
TUTORIAL_APPLICATION = "notary"
"""The reader generates this application. `tests/cluster/test_plugin_wheel.py` runs its commands."""


def hand_written_text(page):
    return GENERATED.sub("", page.read_text(encoding="utf-8"))


def command_lines(text):
    """Yield the words after `consilium` of each command in a code block or in inline code."""
    blocks = [
        block.replace("\\\n", " ") for block in CODE.findall(text) if re.match(r"```(sh|bash)?\n", block)
    ]
    spans = [" ".join(span.split()) for span in re.findall(r"`([^`]+)`", CODE.sub("", text))]
    for code in (*blocks, *spans):
        position = 0
        while match := COMMAND_LINE.search(code, position):
            position = match.start(1)
            lexer = shlex.shlex(match[1], posix=True, punctuation_chars="|;&<>()")
            lexer.whitespace_split = True
            words = []
            for word in lexer:
                if word == "--" or word[:1] in set("|;&<>()"):
                    break
                words.append(word)
            yield words


def unknown_words(words):
    """Return the subcommand or the options that the parser lacks. A word in capitals is a placeholder."""
    command, arguments = PROGRAM, list(words)
    while hasattr(command, "commands") and arguments and not arguments[0].startswith("-"):
        name = arguments.pop(0)
        if not name.islower() or name == TUTORIAL_APPLICATION:
            return []
        if name not in command.commands:
            return [name]
        command = command.commands[name]
    known = {"--help", "-h"}.union(
        *(parameter.opts + parameter.secondary_opts for parameter in command.params)
    )
    options = [word.partition("=")[0] for word in arguments if re.match(r"--?[a-z]", word)]
    return [option for option in options if option not in known]


@for_each(
    "page", [*MANUAL, *APPLICATION_PAGES, *OTHER_PAGES], ids=lambda page: str(page.relative_to(PROJECT))
)
def test_documented_commands_and_options_exist(page):
    lines = command_lines(hand_written_text(page))
    assert {" ".join(words): unknown for words in lines if (unknown := unknown_words(words))} == {}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Run `consilium node\nhalt DIR`.", [["halt"]]),
        ("```sh\nconsilium doctor node \\\n  --fast  # not --slow\n```", [["--fast"]]),
        ("```\nconsilium cluster create demo && consilium cluster begin demo\n```", [[], ["begin"]]),
        ("```sh\njournalctl -u consilium -o cat | consilium support node --log - | head -n 1\n```", [[]]),
        ("`consilium keys protect node -- vault get -field=secret`", [[]]),
    ],
)
def test_the_check_finds_unknown_commands_and_options(text, expected):
    assert [unknown_words(words) for words in command_lines(text)] == expected


@pytest.mark.integration
def test_each_hand_written_page_stays_within_the_word_limit():
    names = [path.relative_to(PROJECT).as_posix() for path in project_files() if path.suffix == ".md"]
    word_counts = {
        name: len(hand_written_text(PROJECT / name).split())
        for name in names
        if not name.startswith(UNLIMITED_PAGES)
    }
    assert word_counts["README.md"] > 0
    long_pages = {name: count for name, count in word_counts.items() if count > PAGE_WORDS_MAX}
    assert long_pages == {}, "Split each page by topic. Do not drop facts or compress the sentences."


def test_the_readme_begins_with_the_two_commands_that_need_no_installation():
    first_block, *later_blocks = code_blocks("README.md", "sh")
    commands = [line.partition("#")[0].strip() for line in first_block.splitlines()]
    assert commands[:2] == ["scripts/demo", "scripts/test"]
    assert "pip install .\n" in later_blocks[0]
