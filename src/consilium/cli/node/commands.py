"""`consilium node`: create, configure, run and inspect a node."""

from __future__ import annotations

import asyncio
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
from consilium.appkit.cli.lazy_imports import fast_imports
from consilium.appkit.cli.output import Answer, Report, example, reporting, say, sheet
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, target
from consilium.cli.node import keys, repair, storage
from consilium.cli.node.join import NODE_FOLDER, join_by_invitation, rpc_port
from consilium.client import wallet as wallets
from consilium.client.wallet.file import LOCAL_COST
from consilium.config.addresses import ALL_INTERFACES, HOST_RPC_PORT, THIS_MACHINE
from consilium.config.editor import change_config
from consilium.config.layout import CARD_FILE, CONFIG_FILE, require_node
from consilium.config.loader import variable_of
from consilium.config.sections.values import host_and_port
from consilium.database.layout import was_created
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.runtime import files
from consilium.runtime.display_names import sanitise_name
from consilium.runtime.garbage_collection import tune_garbage_collector
from consilium.runtime.hardening import INSTITUTION_VARIABLE

GENERATED_BYTES: Final = 32
GENERATED_FILE: Final = "passphrase"
SHORT_CHARS: Final = 32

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
    name: Annotated[str, option("--name", "The institution's display name.")],
    address: Annotated[
        str, option("--address HOST:PORT", "The address at which other nodes reach this one.")
    ],
    listen: Annotated[
        str | None,
        option(
            "--listen HOST:PORT",
            "The address on which it listens for other nodes.",
            show_default="all interfaces, at the address's port",
        ),
    ] = None,
    rpc: Annotated[
        str | None,
        option(
            "--rpc HOST:PORT",
            "The address on which its RPC server listens.",
            show_default=f"{THIS_MACHINE}:{HOST_RPC_PORT}, or the next port that is free",
        ),
    ] = None,
    observer: Annotated[bool, option("--observer", "Follow the chain without voting.")] = False,
    passphrase_file: options.PassphraseFile = None,
    generate: Annotated[
        bool, option("--generate-passphrase", f"Generate a passphrase and store it in DIR/{GENERATED_FILE}.")
    ] = False,
) -> None:
    """Create an institution's node, with its keys, wallet and configuration.

    It prints the node's card, a public descriptor for the other institutions. `consilium network found` builds a
    genesis from the cards, and `consilium node join` adds that genesis to the folder.
    """
    endpoints = NodeEndpoints(
        address,
        _parse_address(listen) if listen else (ALL_INTERFACES, _parse_address(address)[1]),
        _parse_address(rpc) if rpc else (THIS_MACHINE, rpc_port(folder)),
        role="observer" if observer else "validator",
    )
    if generate:
        wallet_secret, passphrase_path, kdf_cost = (
            secrets.token_hex(GENERATED_BYTES),
            GENERATED_FILE,
            LOCAL_COST,
        )
    else:
        wallet_secret = passphrase(passphrase_file, "the institution's wallet", confirm=True)
        passphrase_path = str(passphrase_file.resolve()) if passphrase_file is not None else ""
        kdf_cost = wallets.STANDARD
    card = ceremony.make_folder(
        folder, name, endpoints, wallet_secret, passphrase_file=passphrase_path, cost=kdf_cost
    )
    if generate:
        files.create_secret(folder / GENERATED_FILE, wallet_secret)
    card_json = ceremony.card_to_json(card).decode()

    def show(console: Console) -> None:
        console.print(card_json, markup=False, end="")
        report.note(f"saved as {folder / CARD_FILE}; send it to the institution that creates the genesis")
        if not passphrase_path:
            report.note(f"the node reads the wallet's passphrase from {INSTITUTION_VARIABLE}")

    report.result({"folder": str(folder), "card": json.loads(card_json)}, show)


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
            "The folder to create for the node, or with --genesis the other nodes' cards.",
            show_default=f"{NODE_FOLDER}, with an invitation",
        ),
    ] = None,
    address: Annotated[
        str | None,
        option("--address HOST:PORT", "With an invitation, the address at which other nodes reach this one."),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
    start_it: Annotated[
        bool, option("--start", "With an invitation, also run the node until it is stopped.")
    ] = False,
    genesis_file: Annotated[Path | None, variant(options.Genesis)] = None,
    newcomer: Annotated[
        bool, option("--newcomer", "The node is not a founder, and will become a validator by a vote.")
    ] = False,
    data_lost: Annotated[
        bool,
        option(
            "--data-lost",
            "Create empty stores because the node's data is permanently lost and has no backup.",
        ),
    ] = False,
    as_json: options.Json = False,
) -> None:
    """Join a network, with an invitation or as a founder.

    With an invitation, it creates the node's folder and keys and submits the node's card. Run it again to resume or
    to see the progress of the vote.

    Founders pass --genesis and the other nodes' cards instead. That adds the peers' addresses to a folder from
    `consilium node init` and creates its stores. Run it again to add or update addresses; the stores are kept. If
    they are missing, their disk may be unmounted, so they are recreated only with --data-lost. The node then waits
    for the current validators, and never founds the network again.
    """
    if genesis_file is None:
        node_folder = (cards or [Path(NODE_FOLDER)])[0]
        if files.is_dir(folder) or len(cards or ()) > 1:
            raise typer.BadParameter("give an invitation, or --genesis and the cards of the other nodes")
        with reporting(as_json) as report:
            report.answer(
                join_by_invitation(folder, node_folder, address, passphrase_file, will_start=start_it)
            )
        if start_it:
            start(folder=node_folder, stop_on_eof=False, as_json=as_json)
        return
    with reporting(as_json) as report:
        from consilium.node.stores.disk import init_stores, require_stores

        genesis = ceremony.read_genesis(genesis_file)
        peer_cards = [ceremony.read_card(path) for path in cards or []]
        has_joined = ceremony.has_joined(folder)
        config = ceremony.join(folder, genesis, peer_cards, newcomer=newcomer)
        if has_joined and not data_lost:
            require_stores(config)
        else:
            try:
                init_stores(config, is_first_join=not data_lost)
            except BaseException:
                if not has_joined:  # a genesis file in the folder implies that its stores were created
                    config.genesis_path.unlink()
                raise
        chain_id = genesis.chain_id.hex()
        validators_without_address = [
            {"key": validator.key.hex(), "institution": validator.institution.hex()}
            for validator in ceremony.without_address(config, genesis)
        ]
        report.answer(
            Answer(
                {
                    "folder": str(folder),
                    "network": genesis.network,
                    "chain_id": chain_id,
                    "peers": len(config.p2p.peers),
                    "without_address": validators_without_address,
                },
                f"{folder} belongs to {genesis.network}, chain {chain_id}",
            )
        )
        # Founders may have changed keys or left since genesis, so warn only if there are too few addresses.
        lacks_addresses = len(config.p2p.peers) < len(genesis.validator_set.validators) - 1
        for validator in validators_without_address if lacks_addresses else ():
            report.note(
                f"warning: no address for validator {validator['key']} (institution {validator['institution']}): this "
                "node can only wait for it to connect; join again with its card to add it"
            )


@app.command("start", epilog=example("consilium node start demo/node-0"))
@reported
def start(
    report: Report,
    folder: FolderArgument,
    stop_on_eof: Annotated[
        bool, option("--stop-on-eof", "Stop when standard input closes. For supervising programs.")
    ] = False,
) -> None:
    """Run a node until SIGTERM or Ctrl-C. It logs to standard error.

    SIGHUP reopens the log file, if there is one, and reloads the configuration.

    Exit status 0 means that the node was stopped. Status 4 means that its state is inconsistent with itself or the
    network, and it must not continue. Its ports are listed in DIR/data/ports.json.
    """
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # until the node installs its own handler
    with fast_imports():
        from consilium.config.hybrid_tls import enforce_hybrid_tls
        from consilium.node.app.process import run_in_foreground

    config = node_config(folder)
    if config.node.is_remote:
        raise Refused("remote.unsupported", f"{folder} has no node; run `consilium gateway start` instead")
    enforce_hybrid_tls(config)
    tune_garbage_collector()
    run_in_foreground(config, stop_on_eof=stop_on_eof)
    if report.as_json:
        report.result({"stopped": True}, lambda console: None)


@app.command("set", epilog=example("consilium node set ./node rpc.port=7201"))
@reported
def set_keys(
    report: Report,
    folder: FolderArgument,
    changes: Annotated[
        list[str],
        argument("KEY=VALUE...", "For example, rpc.port=7201. An empty value restores the default."),
    ],
) -> Answer:
    """Change settings in a node's configuration file, leaving the rest of the file as it is.

    Changes apply at the next start. On SIGHUP, a running node applies changes to its peers, logging, and the RPC
    server's host names, limits and certificate.

    docs/reference/configuration.md lists the keys. Separate list items with commas (rpc.hosts=a.example,b.example),
    or write a TOML array.
    """
    new_settings = dict(change.partition("=")[::2] for change in changes if "=" in change)
    if len(new_settings) != len(changes):
        raise Refused("cli.bad_value", "expected KEY=VALUE, each key once")
    require_node(folder)
    if "p2p.port" in new_settings:
        from consilium.node.membership.moves import note_current_address

        note_current_address(folder)
    change_config(folder / CONFIG_FILE, new_settings)
    for key in new_settings:
        if (variable := variable_of(*key.split("."))) in os.environ:
            report.note(f"{variable} in the environment overrides it")
    return Answer({"folder": str(folder), "changed": new_settings}, f"{folder / CONFIG_FILE}: changed")


@app.command("status", epilog=example("consilium node status demo/node-0"))
@reported
def status(
    report: Report,
    node: Annotated[
        str, argument("[DIR|URL]", "The node's folder or RPC address.", show_default="the current folder")
    ] = ".",
) -> None:
    """Show a node's health and status. Exit status 1 means that it is unhealthy, and 3 that it does not respond.

    "At risk" means that one more failure could halt the chain. The exit status is then 0, because the node still works.
    """
    node_status = asyncio.run(_status(node))

    def show(console: Console) -> None:
        say(console, summary(node_status))
        console.print(sheet("Node", status_rows(node_status)))

    report.result(node_status, show)
    if not node_status.get("healthy", False):
        raise typer.Exit(1)


async def _status(folder_or_url: str) -> dict[str, Any]:
    node_target = target(folder_or_url)
    node_status = await node_target.status()
    if node_target.config is not None and was_created(node_target.config):
        from consilium.ingest.backlog import backlog_of

        try:
            node_status |= (await asyncio.to_thread(backlog_of, node_target.config)).value
        except Refused as refusal:  # The node works without its database, whose faults `doctor` explains.
            node_status["review"] = {"error": refusal.code}
    return node_status


def summary(node_status: Mapping[str, Any]) -> str:
    """Summarise a node's status in one line, such as `west, height 38, 4 of 4 connected, healthy`."""
    validators, reason = node_status["validators"], str(node_status.get("reason", ""))
    connected_count = sum(1 for validator in validators if validator["connected"])
    condition = reason
    if node_status["healthy"]:
        condition = f"healthy, but {reason}" if reason else "healthy"
        if risk := node_status.get("fault_tolerance", {}).get("risk"):
            condition = "; ".join(filter(None, (f"at risk: {risk}", reason)))
        if node_status.get("ending", {}).get("searching"):
            condition += "; still scanning for credentials that expire soon"
    if node_status.get("replication", {}).get("overdue"):
        condition += f"; {node_status['replication']['note']}"
    if repair_warning := node_status.get("repair", {}).get("warning"):
        condition += f"; {repair_warning}"
    if open_count := node_status.get("review", {}).get("open"):
        condition += f"; open review items: {open_count}"
    if stuck_count := node_status.get("pending_writes", {}).get("stuck"):
        condition += f"; stuck writes: {stuck_count}"
    details = f"height {node_status['height']}, {connected_count} of {len(validators)} connected, {condition}"
    return "".join(filter(str.isprintable, f"{node_status['name']}, {details}"))


def status_rows(node_status: Mapping[str, Any], prefix: str = "") -> list[tuple[str, str]]:
    """Flatten a node's status into rows with dotted names, such as `vault.envelopes` and `peers.2`."""
    rows: list[tuple[str, str]] = []
    for name, field_value in node_status.items():
        path = f"{prefix}{name}"
        if name == "tip_time_ms":
            rows.append(("tip_time", when(int(field_value))))
        elif isinstance(field_value, Mapping):
            rows += status_rows(field_value, f"{path}.")
        elif isinstance(field_value, list):
            rows.append((path, _count_text(field_value)))
            rows += [
                (f"{path}.{index}", _format_item(element)) for index, element in enumerate(field_value, 1)
            ]
        else:
            rows.append((path, _format_scalar(field_value)))
    return rows


def _count_text(items: Sequence[Any]) -> str:
    connections = [element for element in items if isinstance(element, Mapping) and "connected" in element]
    connected_count = sum(1 for element in connections if element["connected"])
    return f"{len(items)}, {connected_count} connected" if connections else str(len(items))


def _format_item(item: Any) -> str:
    """Format a list item on one line with long values shortened. `--json` shows them in full."""
    if not isinstance(item, Mapping):
        return _format_scalar(item)
    parts = []
    for name, value in item.items():
        if value == "":
            continue  # an empty value means that there is no problem to report
        if name == "connected":
            parts.append("connected" if value else "not connected")
        elif name == "from_ms":
            parts.append(f"from {when(value)}")
        elif name == "reason":
            parts.append(str(value))
        elif name == "name":
            parts.append(sanitise_name(str(value)))
        else:
            text = naming.current().readable(_format_scalar(value), is_cell=True)
            parts.append(f"{name} {text}" if len(text) <= SHORT_CHARS else f"{name} {text[:SHORT_CHARS]}…")
    return ", ".join(parts)


def _format_scalar(value: Any) -> str:
    if value is None:
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return str(value)


def _parse_address(address_text: str) -> tuple[str, int]:
    try:
        return host_and_port(address_text)
    except ValueError as error:
        raise Refused("founding.bad_address", f"{address_text!r}: {error}") from None


keys.add_to(app)
repair.add_to(app)
storage.add_to(app)  # rarely needed, so listed last in the help
