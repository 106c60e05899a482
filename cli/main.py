"""`consilium`: a group of commands per subject. Commands parse, call and print; `client` and `node` do the work.

A group is imported when one of its commands is run: none waits for what only others need. An installed package does not
even do that for help and completion (`help_index`).
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from functools import partial
from importlib import import_module
from io import TextIOWrapper
from typing import TYPE_CHECKING, Annotated, Any, Final, cast

import typer

import consilium
from consilium.appkit import plugins
from consilium.appkit.cli.commands import PLAIN, Commands, Loaded, when_asked_for
from consilium.appkit.cli.help_pages import example
from consilium.cli import help_index
from consilium.ledger.errors import Refused
from consilium.runtime.hardening import keep_secrets_in, occupy_standard_streams

if TYPE_CHECKING:
    from consilium.appkit.cli.nodes import Node

RARE: Final = "Rare"
SECTIONS: Final[Mapping[str, Mapping[str, str]]] = {
    "Start": {
        "demo": "See on this computer what the network is for.",
        "cluster": "A local cluster: several nodes in one folder, a process each.",
        "keys": "Wallets: keys at rest, under a passphrase.",
        "names": "Name people and institutions in place of their ids.",
        "error": "Say what an error code means and what to do.",
        "version": "Show the version of this program.",
    },
    "Patients and records": {
        "records": "Import, list, read and move records.",
        "patients": "Find a patient by a card or an official number; link two accounts of one.",
        "treatment": "Treatment relationships: attest, end.",
        "sessions": "Session keys of a shift: begin, end.",
        "teams": "Teams: form, admit, join, leave.",
        "portal": "Say where patients see and decide, in a browser.",
        "documents": "Published documents, for everybody: publish, list, get, withdraw, adopt.",
    },
    "Consent": {
        "consent": "Grant, revoke, list, import and export consents.",
        "guest": "Share by a link, with somebody whom nobody enrolled: invite, list, open, end.",
        "access": "The access log, and the accounting of disclosures.",
        "preferences": "A patient's preferences: emergencies, policy, summaries.",
        "representation": "Who speaks for a patient: delegates, guardians, take-over.",
        "delegation": "Pass a transferable consent on, once.",
    },
    "Operate": {
        "doctor": "Find what keeps a node from working, and say what to type.",
        "top": "Show a node at work, live.",
        "support": "Gather what helps with a fault, without secrets or persons.",
        "inspect": "Show a file of ours, or a block, as readable JSON.",
        "node": "Make, run and look at one node.",
        "gateway": "The FHIR endpoint beside a node, for the hospital's own systems.",
        "network": "Found a network of several institutions.",
        "governance": "Decide who validates, and which rules run: propose, vote, switch, list.",
        "credentials": "Credentials: issue, bind to a key, revoke.",
        "staff": "Staff and applications: suspend, reinstate.",
    },
    "Prove": {
        "receipt": "Proofs of single facts that verify offline.",
        "attestation": "Sign beside somebody: acts that take two.",
    },
    RARE: {
        "emergency": "Break-glass: declare, review, see what is overdue.",
        "summaries": "Emergency summaries: seal, open with two persons, report.",
        "erasure": "Order and certify erasures; hold records.",
        "mandates": "Legal mandates: issue, withdraw.",
    },
}
"""By who needs them, and those of every day first. Every application is a group too, among the rare ones."""
ABOUT: Final = "about"
MODULES: Final = {
    ABOUT: "standalone",
    "access": "consent.access",
    "attestation": "identity.attestation",
    "cluster": "node.cluster",
    "consent": "consent.commands",
    "credentials": "identity.credentials",
    "delegation": "consent.delegation",
    "documents": "network.documents",
    "emergency": "emergency.commands",
    "erasure": "patients.erasure",
    "gateway": "gateway.commands",
    "governance": "network.governance",
    "guest": "patients.guest",
    "keys": "identity.keys",
    "mandates": "consent.mandates",
    "names": "identity.names",
    "network": "network.commands",
    "node": "node.commands",
    "patients": "patients.commands",
    "preferences": "consent.preferences",
    "receipt": "network.receipt",
    "records": "records.commands",
    "representation": "consent.representation",
    "sessions": "identity.sessions",
    "staff": "identity.staff",
    "summaries": "emergency.summaries",
    "teams": "identity.teams",
    "treatment": "consent.treatment",
}
"""The module below `consilium.cli` whose `app` holds each group's commands."""
SINGLE: Final = ("demo", "doctor", "error", "inspect", "portal", "support", "top", "version")
"""Commands that stand alone: the module `standalone` has them."""


def is_built_in(name: str) -> bool:
    """Return whether `name` belongs to a command or group that no application provides."""
    return name in MODULES or name in SINGLE


class Consilium(Commands):
    """The commands of this module, those that stand alone, and all groups."""

    def __init__(self, *, commands: Mapping[str, Any], **settings: Any) -> None:
        rare = {name: plugins.summary(name) for name in plugins.names()}
        for name in filter(is_built_in, rare):
            folder = plugins.installed()[name].folder
            raise Refused("application.broken", f"{folder}: `consilium {name}` is a built-in command")
        self.sections = {**SECTIONS, RARE: {**SECTIONS[RARE], **rare}}
        known = {name: line for lines in self.sections.values() for name, line in lines.items()}

        def load(name: str) -> Any:
            if name in commands:
                return commands[name]
            if name in SINGLE:
                return typer.main.get_group(_subject(ABOUT)).commands[name]
            return when_asked_for(name, known[name], partial(_subject, name))

        every: Any = Loaded({**commands, **known}, load)  # typer only reads it
        super().__init__(commands=every, **settings)


def _subject(name: str) -> typer.Typer:
    """The commands of a group: as they are described, where nobody wants to run one."""
    if _only_told is not None:
        app = help_index.subject("" if name == ABOUT else name, _only_told, _run_imported)
        if app is not None:
            return app
    from consilium.appkit.cli import lazy_imports

    with lazy_imports.quickly():
        if plugin := plugins.installed().get(name):
            return cast(typer.Typer, plugin.attribute(plugin.manifest.commands, "app"))
        return cast(typer.Typer, import_module(f"consilium.cli.{MODULES[name]}").app)


_only_told: list[str] | None = None
"""The words of a command line that asks for help or completion alone."""


def _run_imported() -> None:
    global _only_told
    _only_told = None
    Commands.only_tells = False
    app()


def _node(text: str) -> Node:
    """What `--node` means to all commands. A help page does not wait for it."""
    from consilium.appkit.cli import lazy_imports

    with lazy_imports.quickly():
        from consilium.cli.context.nodes import target

    return target(text)


app = typer.Typer(
    name="consilium",
    cls=Consilium,
    **PLAIN,
    context_settings={"help_option_names": ["-h", "--help"], "obj": _node},
    help="Hospitals share patients' records, and the patient decides who reads them.",
    epilog=example("consilium demo", "consilium cluster create demo && consilium cluster start demo"),
)


def _say_version(is_asked: bool) -> None:
    if is_asked:
        typer.echo(f"consilium {consilium.__version__}")
        raise typer.Exit


@app.callback()
def _root(
    version: Annotated[
        bool,
        typer.Option("--version", is_eager=True, callback=_say_version, help="Show the version."),
    ] = False,
) -> None:
    pass


def run() -> None:
    """The console script. Every command may hold a wallet's secrets."""
    global _only_told
    occupy_standard_streams()
    try:
        keep_secrets_in()
        for stream in (sys.stdout, sys.stderr):  # a name that this terminal cannot show ends no command
            if isinstance(stream, TextIOWrapper):
                stream.reconfigure(errors="replace")
        if help_index.is_installed():
            _only_told = help_index.typed(sys.argv[1:], os.environ)
            Commands.only_tells = _only_told is not None
        app()
    except Refused as refusal:  # before any command: commands say for themselves what they refuse
        sys.exit(f"error: {refusal}\nwhat to do: {refusal.entry.remedy}")


if __name__ == "__main__":
    run()
