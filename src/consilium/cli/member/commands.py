"""`consilium plan`, `consilium apply` and `consilium member`: set up a member from one file."""

from __future__ import annotations

import asyncio
import json
from copy import deepcopy
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from rich.console import Console

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import duration
from consilium.appkit.cli.output import UNREACHABLE_CODES, Answer, ExitStatus, Report, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.client.user_files import require_free, write_new
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

if TYPE_CHECKING:
    from consilium.cli.member.run import Outcome

PLAN_EPILOG: Final = example("consilium plan member.toml")
APPLY_EPILOG: Final = example(
    "consilium apply member.toml",
    "consilium apply member.toml --until-done",
    "consilium apply member.toml --wait 10m",
)
NO_CHANGE: Final = "There is nothing to change."
RETRY_FIRST_S: Final = 1.0
RETRY_MAX_S: Final = 10.0
UNTIL_DONE_WAIT: Final = "14d"
"""How long `--until-done` waits without `--wait`. A request to the offline key lasts as long."""

app = group()

MemberFile = Annotated[Path, argument("FILE", "The member's file.")]
Folder = Annotated[
    Path | None, variant(options.NodeFolder, envvar=None, show_default="the folder that the file names")
]
Prune = Annotated[
    bool,
    option(
        "--prune",
        "Also remove the settings, roles, clients, tables and operators that the file omits, and suspend "
        "the staff that it omits.",
    ),
]


@reported
def plan(
    report: Report,
    file: MemberFile,
    folder: Folder = None,
    prunes: Prune = False,
    is_check: Annotated[
        bool, option("--check", "Exit with status 1 if the member differs from the file.")
    ] = False,
) -> None:
    """Say what `consilium apply` would change, and change nothing."""
    from consilium.cli.member import differences
    from consilium.cli.member.member_file import read_member

    outcome = differences.plan(read_member(file, folder), prunes=prunes)
    report.result(_json(outcome), lambda console: _show(console, outcome, "To change"))
    if is_check and outcome.differences:
        raise typer.Exit(ExitStatus.REFUSED)


@reported
def apply(
    report: Report,
    file: MemberFile,
    folder: Folder = None,
    prunes: Prune = False,
    wait: Annotated[
        str,
        option(
            "--wait DURATION",
            "Repeat while something waits for the node or another member, and exit with status 3 after this time.",
        ),
    ] = "",
    until_done: Annotated[
        bool,
        option(
            "--until-done",
            "Also wait for votes, the operators and the offline key, and say who must act next. Without --wait, "
            "this lasts up to 14 days.",
        ),
    ] = False,
) -> None:
    """Create or change a member, so that it matches its file.

    The command lists what waits for the node, another member, a vote, the operators or the offline key. Run it again
    afterwards, or pass --until-done. An interrupted run can be repeated. It removes nothing without --prune, and
    never reactivates a person. While it waits, it stops if you edit its files or change the member by hand.
    """
    from consilium.cli.member import differences
    from consilium.cli.member.member_file import read_member
    from consilium.cli.member.run import Outcome
    from consilium.cli.member.starting_files import StartingFiles
    from consilium.cli.member.steps.network import read_network_files

    if until_done and prunes:
        raise Refused("cli.bad_value", "--until-done may run for days, so run --prune separately")
    wait = wait or (UNTIL_DONE_WAIT if until_done else "")
    attempts = Retry(
        first_s=RETRY_FIRST_S, max_s=RETRY_MAX_S, within_s=duration(wait) / 1_000 if wait else 0
    ).schedule()
    outcome, starting_files = Outcome(), None
    shown: Outcome | None = None

    def show(console: Console) -> None:
        nonlocal shown
        _show(console, outcome, "Done", shown)
        shown = deepcopy(outcome)

    report.stands({"changes": outcome.changes}, lambda console: show(console) if outcome.changes else None)
    may_fail_once = False
    while True:
        try:
            member = read_member(file, folder)
            network_files = read_network_files(member)
            starting_files = starting_files or StartingFiles(member, network_files.founders)
            if edited_path := starting_files.edited_path(member, network_files.founders):
                outcome.notes.append(f"{edited_path} has changed. When it is final, run this command again.")
                is_blocked = True
                break
            outcome.kept.clear()
            outcome.notes[:] = dict.fromkeys(outcome.notes)
            outcome.waiting[:] = dict.fromkeys(entry for entry in outcome.waiting if entry.cause == "restart")
            differences.apply(member, network_files, outcome, prunes=prunes)
        except Refused as refusal:
            if (may_fail_once or refusal.code in UNREACHABLE_CODES) and asyncio.run(attempts.pause()):
                may_fail_once = False
                continue
            raise
        may_fail_once = until_done  # The next run may read a file that someone is still copying or saving.
        causes = {cause for cause, _ in outcome.waiting}
        is_blocked = bool(causes - {"restart"} if until_done else causes & {"node", "member"})
        if until_done:
            show(report.errors if report.as_json else report.console)
        if until_done and outcome.is_backup_postponed:
            is_blocked = True
            break
        if not is_blocked or not asyncio.run(attempts.pause()):
            break
    if shown:
        shown.waiting.clear()  # The output ends with everything that still waits.
    report.result(_json(outcome), show)
    if wait and is_blocked:
        raise typer.Exit(ExitStatus.UNREACHABLE)
    if until_done and not outcome.waiting and not outcome.kept:
        report.note("The member matches its file.")


def _json(outcome: Outcome) -> dict[str, Any]:
    return {
        "folder": outcome.folder,
        "institution": outcome.institution,
        "chain_id": outcome.chain_id,
        "changes": outcome.changes,
        "waiting": [{"for": cause, "text": text} for cause, text in outcome.waiting],
        "kept": outcome.kept,
        "notes": list(dict.fromkeys(outcome.notes)),
    }


def _show(console: Console, outcome: Outcome, changes_heading: str, shown: Outcome | None = None) -> None:
    """Print an outcome's sentences, or only those that are new since `shown`, an earlier copy of it."""
    old_sentences = {*shown.kept, *shown.notes, *(text for _, text in shown.waiting)} if shown else set()
    sentences_by_heading = {
        changes_heading: outcome.changes[len(shown.changes) if shown else 0 :],
        "Kept": [text for text in outcome.kept if text not in old_sentences],
        "Waiting": [text for _, text in outcome.waiting if text not in old_sentences],
        "Notes": [text for text in dict.fromkeys(outcome.notes) if text not in old_sentences],
    }
    lines = [] if outcome.changes or shown else [NO_CHANGE]
    for heading, sentences in sentences_by_heading.items():
        lines += [f"{heading}:", *(f"  {sentence}" for sentence in sentences)] if sentences else []
    for line in lines:  # Ids stay whole, and lines stay unbroken, because people compare and copy them.
        console.print("".join(filter(str.isprintable, line)), markup=False, soft_wrap=True)


@app.command("export", epilog=example("consilium member export demo/node-0 --out member.toml"))
@reported
def export(
    report: Report,
    folder: Annotated[Path, argument("DIR", "The folder of a running node.")],
    out: Annotated[Path, variant(options.OutFile, "The member's file to write.", parser=None)],
) -> Answer:
    """Write the file that describes an existing member. It contains no secret."""
    from consilium.cli.member.export import export_member

    require_free(out)
    text, notes = export_member(folder)
    write_new(out, text.encode())
    return Answer({"file": str(out), "notes": notes}, "\n".join([f"Wrote {out}.", *notes]))


@app.command("schema", epilog=example("consilium member schema > member.schema.json"))
@reported
def schema(
    report: Report,
    is_for_founders: Annotated[bool, option("--founders", "Print the schema of the founders' file.")] = False,
) -> None:
    """Print the JSON Schema of a member's file, for editors and validators."""
    from consilium.cli.member.export import founders_schema, member_schema

    document = founders_schema() if is_for_founders else member_schema()
    report.result(document, lambda console: typer.echo(json.dumps(document, indent=2)))
