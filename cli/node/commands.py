"""`consilium node`: make, complete, run and look at one node."""

from __future__ import annotations

import asyncio
import gc
import json
import os
import secrets
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Console

from consilium.appkit.cli import naming, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import passphrase, when
from consilium.appkit.cli.output import Answer, Report, example, reporting, say, sheet
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, target
from consilium.cli.node import keys, storage
from consilium.cli.node.join import NODE_FOLDER, join_by_invitation, rpc_port
from consilium.client import wallet as wallets
from consilium.client.wallet.file import LOCAL_COST
from consilium.config.addresses import ALL_INTERFACES, HOST_RPC_PORT, THIS_MACHINE
from consilium.config.editor import change_config
from consilium.config.layout import CARD_FILE, CONFIG_FILE
from consilium.config.loader import variable_of
from consilium.config.sections import host_and_port
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import Place
from consilium.runtime import files
from consilium.runtime.display_names import cleaned
from consilium.runtime.hardening import INSTITUTION_VARIABLE

GENERATED_BYTES: Final = 32
GENERATED_FILE: Final = "passphrase"
SHORT_CHARS: Final = 32
GC_THRESHOLDS: Final = (50_000, 20, 50)

app = group()

FolderArgument = Annotated[Path, argument("DIR", "The node's folder.")]


@app.command(
    "init",
    epilog=example(
        "consilium node init ./node --name 'St. Anna' --address node.st-anna.example:7100 --generate-passphrase"
    ),
)
@reported
def init(
    report: Report,
    folder: FolderArgument,
    name: Annotated[str, option("--name", "The institution's name, for people.")],
    address: Annotated[str, option("--address HOST:PORT", "Where other nodes reach this one.")],
    listen: Annotated[
        str | None,
        option(
            "--listen HOST:PORT",
            "Where it listens for nodes.",
            show_default="all interfaces, at the address's port",
        ),
    ] = None,
    rpc: Annotated[
        str | None,
        option(
            "--rpc HOST:PORT",
            "Where its RPC listens.",
            show_default=f"{THIS_MACHINE}:{HOST_RPC_PORT}, or the next port that is free",
        ),
    ] = None,
    observer: Annotated[bool, option("--observer", "Follow the chain, and do not vote.")] = False,
    passphrase_file: options.PassphraseFile = None,
    generate: Annotated[
        bool, option("--generate-passphrase", f"Make a passphrase, and keep it in DIR/{GENERATED_FILE}.")
    ] = False,
) -> None:
    """Make an institution's node: its keys, its wallet, its configuration.

    Prints the founding card: public, for the other institutions. `consilium network found` makes a genesis of the
    cards, and `consilium node join` completes the folder with it.
    """
    place = Place(
        address,
        _address(listen) if listen else (ALL_INTERFACES, _address(address)[1]),
        _address(rpc) if rpc else (THIS_MACHINE, rpc_port(folder)),
        role="observer" if observer else "validator",
    )
    if generate:
        secret, kept, cost = secrets.token_hex(GENERATED_BYTES), GENERATED_FILE, LOCAL_COST
    else:
        secret = passphrase(passphrase_file, "the institution's wallet", confirm=True)
        kept = str(passphrase_file.resolve()) if passphrase_file is not None else ""
        cost = wallets.STANDARD
    card = ceremony.make_folder(folder, name, place, secret, passphrase_file=kept, cost=cost)
    if generate:
        files.create_secret(folder / GENERATED_FILE, secret)
    text = ceremony.card_to_json(card).decode()

    def show(console: Console) -> None:
        console.print(text, markup=False, end="")
        report.note(f"kept as {folder / CARD_FILE}; give it to whoever founds the network")
        if not kept:
            report.note(f"the node reads the wallet's passphrase from {INSTITUTION_VARIABLE}")

    report.result({"folder": str(folder), "card": json.loads(text)}, show)


@app.command(
    "join",
    epilog=example(
        "consilium node join st-anna.invite --address node.st-anna.example:7100",
        "consilium node join ./node --genesis genesis.json st-anna.json charite.json",
    ),
)
def join(
    folder: Annotated[Path, argument("INVITE|DIR", "The invitation, or with --genesis the node's folder.")],
    cards: Annotated[
        list[Path] | None,
        argument(
            "DIR|CARD...",
            "Where the node's folder is to be, or with --genesis founding cards of the other nodes.",
            show_default=f"{NODE_FOLDER}, with an invitation",
        ),
    ] = None,
    address: Annotated[
        str | None, option("--address HOST:PORT", "With an invitation: where other nodes reach this one.")
    ] = None,
    passphrase_file: options.PassphraseFile = None,
    start_it: Annotated[
        bool, option("--start", "With an invitation: run the node then, until it is stopped.")
    ] = False,
    genesis_file: Annotated[Path | None, variant(options.Genesis)] = None,
    newcomer: Annotated[
        bool, option("--newcomer", "The node is to become a validator by the network's decision.")
    ] = False,
    data_lost: Annotated[
        bool,
        option("--data-lost", "The node's data is gone for good, and there is no backup: make empty stores."),
    ] = False,
    as_json: options.Json = False,
) -> None:
    """Join a network that invited you: makes the node's folder with its keys, and hands its card in.

    Typed again, it goes on where it ended, and says how far the network has decided.

    Founders give --genesis and the cards in place of an invitation: that completes a folder of `consilium node init`
    with the other nodes' addresses, and makes its stores. Called again, it adds the addresses of further cards, and
    replaces those that changed; the stores stay. Where they are missing then, their disk may not be mounted, and none
    are made but with --data-lost.
    """
    if genesis_file is None:
        place = (cards or [Path(NODE_FOLDER)])[0]
        if folder.is_dir() or len(cards or ()) > 1:
            raise typer.BadParameter("give an invitation, or --genesis and the cards of the other nodes")
        with reporting(as_json) as report:
            report.answer(join_by_invitation(folder, place, address, passphrase_file, will_start=start_it))
        if start_it:
            start(folder=place, stop_on_eof=False, as_json=as_json)
        return
    with reporting(as_json) as report:
        from consilium.node.stores.disk import init_stores, require_stores

        genesis = ceremony.read_genesis(genesis_file)
        others = [ceremony.read_card(path) for path in cards or []]
        joined = ceremony.has_joined(folder)
        config = ceremony.join(folder, genesis, others, newcomer=newcomer)
        if joined and not data_lost:
            require_stores(config)
        else:
            try:
                init_stores(config)
            except BaseException:
                if not joined:  # what has a genesis had stores
                    config.genesis_path.unlink()
                raise
        chain_id = genesis.chain_id.hex()
        missing = [
            {"key": one.key.hex(), "institution": one.institution.hex()}
            for one in ceremony.without_address(config, genesis)
        ]
        report.answer(
            Answer(
                {
                    "folder": str(folder),
                    "network": genesis.network,
                    "chain_id": chain_id,
                    "peers": len(config.p2p.peers),
                    "without_address": missing,
                },
                f"{folder} belongs to {genesis.network}, chain {chain_id}",
            )
        )
        # Founders may have another key by now, or have left: whoever has as many addresses lacks none.
        is_short = len(config.p2p.peers) < len(genesis.validator_set.validators) - 1
        for one in missing if is_short else ():
            report.note(
                f"warning: no address of validator {one['key']} (institution {one['institution']}): "
                "this node waits to be dialled by it; join again with its card to add it"
            )


@app.command("start", epilog=example("consilium node start demo/node-0"))
@reported
def start(
    report: Report,
    folder: FolderArgument,
    stop_on_eof: Annotated[
        bool, option("--stop-on-eof", "End when standard input ends: for programs that own the node.")
    ] = False,
) -> None:
    """Run a node until it is asked to stop (SIGTERM, Ctrl-C). It logs to standard error.

    SIGHUP begins its log anew, where that is a file, and has it read its configuration again.

    Status 0: it was stopped. 4: it contradicts itself or the network, and must not go on. The ports that it got are
    in DIR/data/ports.json.
    """
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # until the node hears it
    from consilium.node.app.process import run_in_foreground

    config = node_config(folder)
    _collect_seldom()
    run_in_foreground(config, stop_on_eof=stop_on_eof)
    if report.as_json:
        report.result({"stopped": True}, lambda console: None)


def _collect_seldom() -> None:
    """A node makes values by the ten thousand that live for a block, and no cycles to speak of: looking for cycles as
    often as a script does took a seventh of its time. What the modules are made of is never looked at again."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)


@app.command("set", epilog=example("consilium node set ./node rpc.port=7201"))
@reported
def set_keys(
    report: Report,
    folder: FolderArgument,
    changes: Annotated[
        list[str], argument("KEY=VALUE...", "Such as rpc.port=7201; without a value: the default.")
    ],
) -> Answer:
    """Change keys of a node's configuration, and nothing else in the file. It holds from the node's next start;
    a running node takes peers, log, and the RPC's names, limits and certificate at SIGHUP.

    docs/reference/configuration.md lists the keys. Lists have commas: rpc.hosts=a.example,b.example.
    """
    given = dict(change.partition("=")[::2] for change in changes if "=" in change)
    if len(given) != len(changes):
        raise Refused("cli.bad_value", "expected KEY=VALUE, each key once")
    change_config(folder / CONFIG_FILE, given)
    for key in given:
        if (variable := variable_of(*key.split("."))) in os.environ:
            report.note(f"{variable} in the environment overrides it")
    return Answer({"folder": str(folder), "changed": given}, f"{folder / CONFIG_FILE}: changed")


@app.command("status", epilog=example("consilium node status demo/node-0"))
@reported
def status(
    report: Report,
    node: Annotated[
        str, argument("[DIR|URL]", "The node's folder, or its RPC's address.", show_default="where you are")
    ] = ".",
) -> None:
    """Show what a node says of itself, and first how it is. Status 1: it is not healthy; 3: it does not answer."""
    value = asyncio.run(_status(node))

    def show(console: Console) -> None:
        say(console, summary(value))
        console.print(sheet("Node", status_rows(value)))

    report.result(value, show)
    if not value.get("healthy", False):
        raise typer.Exit(1)


async def _status(node: str) -> dict[str, Any]:
    return await target(node).status()


def summary(value: Mapping[str, Any]) -> str:
    """How a node is, in a line: `west, height 38, 4 of 4 connected, healthy`."""
    validators, reason = value["validators"], str(value.get("reason", ""))
    reached = sum(1 for one in validators if one["connected"])
    condition = reason
    if value["healthy"]:
        condition = f"healthy, but {reason}" if reason else "healthy"
        if value.get("ending", {}).get("searching"):
            condition += "; still searches for credentials that end soon"
    told = f"height {value['height']}, {reached} of {len(validators)} connected, {condition}"
    return "".join(filter(str.isprintable, f"{value['name']}, {told}"))


def status_rows(value: Mapping[str, Any], of: str = "") -> list[tuple[str, str]]:
    """What a node says of itself, a row for each single value: `vault.envelopes`, `peers.2`."""
    rows: list[tuple[str, str]] = []
    for name, item in value.items():
        path = f"{of}{name}"
        if name == "tip_time_ms":
            rows.append(("tip_time", when(int(item))))
        elif isinstance(item, Mapping):
            rows += status_rows(item, f"{path}.")
        elif isinstance(item, list):
            rows.append((path, _counted(item)))
            rows += [(f"{path}.{index}", _line(one)) for index, one in enumerate(item, 1)]
        else:
            rows.append((path, _word(item)))
    return rows


def _counted(items: Sequence[Any]) -> str:
    linked = [one for one in items if isinstance(one, Mapping) and "connected" in one]
    reached = sum(1 for one in linked if one["connected"])
    return f"{len(items)}, {reached} connected" if linked else str(len(items))


def _line(item: Any) -> str:
    """An item of a list on one line, its keys shortened: --json has them whole."""
    if not isinstance(item, Mapping):
        return _word(item)
    words = []
    for name, value in item.items():
        if value == "":
            continue  # a problem that there is not
        if name == "connected":
            words.append("connected" if value else "not connected")
        elif name == "from_ms":
            words.append(f"from {when(value)}")
        elif name == "reason":
            words.append(str(value))
        elif name == "name":
            words.append(cleaned(str(value)))
        else:
            text = naming.current().readable(_word(value), is_cell=True)
            words.append(f"{name} {text}" if len(text) <= SHORT_CHARS else f"{name} {text[:SHORT_CHARS]}…")
    return ", ".join(words)


def _word(value: Any) -> str:
    if value is None:
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return str(value)


def _address(text: str) -> tuple[str, int]:
    try:
        return host_and_port(text)
    except ValueError as error:
        raise Refused("founding.bad_address", f"{text!r}: {error}") from None


keys.add_to(app)
storage.add_to(app)  # stands last in the help: what is rarely needed
