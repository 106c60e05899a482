"""`consilium network`: from founding cards to a genesis, and inviting others into the network that came of it."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.console import Console

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id, moment, when
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config
from consilium.cli.network.governance import Role
from consilium.client.user_files import SECRET_MODE, require_free, write_new
from consilium.contracts.kernel.settings import (
    DEFAULTS,
    Settings,
)
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import genesis_to_json
from consilium.node.membership.genesis import ceremony, terms
from consilium.node.membership.invitations.invitation import NodeRole, to_json
from consilium.node.membership.invitations.invitee_store import Visitor, VisitorsBook
from consilium.node.membership.invitations.issuing import issue, proposals_of, rules_of, taken_up
from consilium.runtime.clock import wall_ms

app = group()


@app.command(
    "found",
    epilog=example("consilium network found a.json b.json c.json --name west --out genesis.json"),
)
@reported
def found(
    report: Report,
    cards: Annotated[list[Path], argument("CARD...", "A card of each founder.")],
    out: Annotated[Path, variant(options.OutFile, "Where the genesis goes.", parser=None)],
    name: Annotated[str, option("--name", "What people call the network.")] = "consilium",
    issuers: Annotated[
        list[str] | None,
        option(
            "--issuer NAME|ID",
            "A founder that issues credentials, by its card's name or its id; may be given again.",
        ),
    ] = None,
    authorities: Annotated[
        list[str] | None,
        option("--authority NAME|ID", "A founder that issues legal mandates; may be given again."),
    ] = None,
    settings_file: Annotated[
        Path | None,
        option(
            "--settings FILE",
            "Settings of the network that differ from the defaults, as TOML: `review_ms = 86400000`.",
        ),
    ] = None,
) -> Answer:
    """Make the genesis of a network from the founders' cards, and the terms that they agreed on.

    One founder runs this and sends the file to the others, who compare its chain id, the cards and the terms in it
    before they join: `consilium network show` prints them. Roles and settings can be changed later, by vote.
    """
    require_free(out)
    known = [ceremony.read_card(path) for path in cards]
    agreed = terms.Terms(
        issuers=tuple(_founder(one, known) for one in issuers or ()),
        authorities=tuple(_founder(one, known) for one in authorities or ()),
        settings=_settings(settings_file, len(known)),
    )
    genesis = ceremony.found(name, known, wall_ms(), agreed)
    if not agreed.issuers:
        report.note(
            "nobody issues credentials in this network: no glass can be broken until a vote changes that"
        )
    write_new(out, genesis_to_json(genesis))
    value = {
        "file": str(out),
        "network": name,
        "chain_id": genesis.chain_id.hex(),
        "validators": len(cards),
    }
    return Answer(value, f"{out}: chain {value['chain_id']}, {len(cards)} validators")


def _settings(file: Path | None, founders: int) -> Settings | None:
    if file is None:
        return None
    least = min(DEFAULTS.sensitive_threshold_min, founders)
    return terms.settings_from({"sensitive_threshold_min": least, **terms.changes_from(file)})


def _founder(text: str, cards: Sequence[ceremony.FoundingCard]) -> bytes:
    """A founder by its card's name, or by its id. Raises Refused `cli.bad_value`."""
    named = [card.institution for card in cards if card.name == text]
    if len(named) > 1:
        raise Refused("cli.bad_value", f"{text}: {len(named)} founders have this name; give the id")
    return named[0] if named else identity_id(text)


@app.command("show", epilog=example("consilium network show genesis.json"))
@reported
def show(report: Report, genesis_file: Annotated[Path, argument("GENESIS", "The genesis file.")]) -> None:
    """Show a genesis: its chain id, when it begins, and who founds the network."""
    genesis = ceremony.read_genesis(genesis_file)
    roles = terms.roles_in(genesis)
    settled = terms.settings_in(genesis)
    validators = [
        {
            "key": validator.key.hex(),
            "institution": validator.institution.hex(),
            "roles": roles.get(validator.institution, []),
        }
        for validator in genesis.validator_set.validators
    ]
    value = {
        "network": genesis.network,
        "chain_id": genesis.chain_id.hex(),
        "time_ms": genesis.time_ms,
        "validators": validators,
        "quorum": genesis.validator_set.quorum,
        "settings": {field: getattr(settled, field) for field in settled.__struct_fields__},
    }
    title = f"{genesis.network}, chain {genesis.chain_id.hex()}, from {when(genesis.time_ms)}"
    title += f"; quorum {genesis.validator_set.quorum} of {len(validators)}"
    rows = [(one["institution"], ", ".join(one["roles"]), one["key"]) for one in validators]
    columns = ("institution", "roles", "node key")
    chosen = list(value["settings"].items())  # type: ignore[attr-defined]

    def show(console: Console) -> None:
        console.print(table(title, columns, rows))
        console.print(table("Settings", ("setting", "value"), chosen))

    report.result(value, show)


@app.command(
    "invite",
    epilog=example(
        "consilium network invite ./node --name 'St. Anna' --out st-anna.invite",
        "consilium network invite ./node --take-back 'St. Anna'",
    ),
)
@reported
def invite(
    report: Report,
    folder: Annotated[Path, argument("DIR", "The folder of your institution's node.")],
    name: Annotated[str | None, option("--name", "What the newcomer is called.")] = None,
    out: Annotated[Path | None, variant(options.OutFile, "Where the invitation goes.", parser=None)] = None,
    observer: Annotated[
        bool, option("--observer", "Its node is to follow the chain, and not to vote.")
    ] = False,
    roles: Annotated[
        list[Role] | None,
        option("--role", "What it is to be; may be given again.", show_default="author, custodian, manager"),
    ] = None,
    until: Annotated[str, variant(options.Until, "When it ends, if nobody has used it.", parser=None)] = "7d",
    address: Annotated[
        str | None,
        option(
            "--address HOST:PORT", "Where the newcomer reaches your node.", show_default="as its card says"
        ),
    ] = None,
    take_back: Annotated[str | None, option("--take-back NAME", "End the invitation with this name.")] = None,
) -> Answer:
    """Invite an institution: makes the one file with which it joins, by `consilium node join FILE`.

    Once its card has come, your node proposes it, and the other institutions vote once. Give the file to nobody else:
    whoever has it can hand in a card in the newcomer's place, until one has come.
    """
    config = node_config(folder)
    book = VisitorsBook(config.folder)
    if take_back is not None:
        proposed = asyncio.run(proposals_of(config))
        ended = book.take_back(take_back)
        return Answer({"taken_back": [one.name for one in ended]}, _taken_back(ended, proposed, folder))
    if name is None or out is None:
        raise typer.BadParameter("give --name and --out, or --take-back")
    require_free(out)
    ends_ms = moment(until, wall_ms())
    wanted: list[Any] = sorted({role.value for role in roles}) if roles else sorted(terms.ROLES)
    role: NodeRole = "observer" if observer else "validator"
    rules = asyncio.run(rules_of(config))
    made = issue(config, name, role, wanted, ends_ms, rules=rules, address=address)
    write_new(out, to_json(made), SECRET_MODE)
    if not made.rules:
        report.note("your node does not answer: the newcomer can join once it runs")
    elif not asyncio.run(taken_up(config, name)):
        report.note("your node has not taken it up yet: `consilium node status` shows when it has")
    value = {"file": str(out), "name": name, "node": made.node, "roles": wanted, "ends_ms": ends_ms}
    told = f"{out}: invites {name} until {when(ends_ms)}"
    typed = f"they type: consilium node join {shlex.quote(out.name)} --address HOST:PORT"
    return Answer(value, f"{told}\n{typed}")


def _taken_back(ended: Sequence[Visitor], proposed: Mapping[str, str], folder: Path) -> str:
    lines = []
    for one in ended:
        lines.append(f"the invitation of {one.name} is taken back")
        if one.arrival is not None:
            typed = shlex.join([proposed.get(one.name) or "PROPOSAL", "--node", str(folder)])
            lines.append(f"what your node has proposed for it stands: consilium governance withdraw {typed}")
    return "\n".join(lines)
