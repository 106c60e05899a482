"""`consilium gateway`: run and configure a node's FHIR gateway."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Annotated, Any

from msgspec.structs import replace

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.lazy_imports import fast_imports
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.cli.context import known_peers
from consilium.cli.context.custodians import custodian_targets
from consilium.cli.context.institutions import institution_targets
from consilium.cli.context.nodes import node_config, target
from consilium.cli.gateway import clients, connector, folder, roles, staff
from consilium.cli.gateway.database import database_of
from consilium.cli.gateway.wallet import gateway_wallet
from consilium.config.sections.values import GATEWAY_WORKERS_MAX
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.runtime.files import is_dir
from consilium.runtime.garbage_collection import tune_garbage_collector

app = group()
app.add_typer(clients.app, name="clients", help="Add, list and remove client applications.")
app.add_typer(roles.app, name="roles", help="List and define staff roles.")
app.add_typer(staff.app, name="staff", help="Map logins to practitioners.")
app.command("init", epilog=folder.EPILOG)(folder.init)
app.command("follow", epilog=connector.EPILOG)(connector.follow)


@app.command(
    "start",
    epilog=example(
        "consilium gateway start demo/node-1",
        "consilium gateway start demo/node-1 --workers 4",
        "consilium gateway start demo/node-1 --try 9f3e…",
    ),
)
@reported
def start(
    report: Report,
    node: Annotated[Path, argument("NODE", "The node's folder, or a folder from `consilium gateway init`.")],
    practitioner: Annotated[
        bytes | None,
        option(
            "--try ID",
            "For testing, print a token that acts as this practitioner. It works only on this machine.",
            parser=identity_id,
        ),
    ] = None,
    custodian: options.Custodian = None,
    workers: Annotated[
        int | None,
        option(
            "--workers N",
            "The number of processes that answer requests, such as one for each core. Default: `[gateway] workers`.",
            min=1,
            max=GATEWAY_WORKERS_MAX,
        ),
    ] = None,
    stop_on_eof: Annotated[
        bool, option("--stop-on-eof", "Stop when standard input closes. For supervising programs.")
    ] = False,
) -> None:
    """Run a node's FHIR gateway until SIGTERM or Ctrl-C. It logs to standard error.

    The hospital's systems and SMART apps can then read, over HTTP, the records that their users may access.
    `[gateway]` in the node's configuration sets the listening address.
    """
    with fast_imports():
        from consilium.config.hybrid_tls import enforce_hybrid_tls
        from consilium.gateway.app.endpoint_process import run_in_foreground
        from consilium.gateway.app.sidecar import SidecarConfig

    def print_fields(fields: dict[str, Any]) -> None:
        report.answer(Answer(fields, "\n".join(f"{name}: {value}" for name, value in fields.items())))

    config = node_config(node) if is_dir(node) else target(str(node)).config
    if config is None:
        raise Refused(
            "cli.bad_value",
            f"{node}: give the node's folder instead, because this command needs the institution's wallet",
        )
    enforce_hybrid_tls(config)
    with ExitStack() as stack:
        node_target = None if config.node.is_remote else target(str(node))
        genesis = ceremony.read_genesis(config.genesis_path)
        wallet = gateway_wallet(config)
        if node_target is None:
            from consilium.node.remote.process import serving_in_thread

            stack.enter_context(serving_in_thread(config, wallet))
            node_target = target(str(node))
        sidecar_config = SidecarConfig(
            replace(config, gateway=replace(config.gateway, workers=workers or config.gateway.workers)),
            genesis,
            wallet,
            node_target,
            custodian_targets(custodian),
            institution_targets(None, node_target),
            {known_name.id: known_name.name for known_name in known_peers.of_folder(config)[0]},
        )
        tune_garbage_collector()
        run_in_foreground(sidecar_config, practitioner, print_fields, stop_on_eof=stop_on_eof)


@app.command("replace-key", epilog=example("consilium gateway replace-key --node demo/node-1"))
@reported
def replace_key(node: options.NodeFolder) -> Answer:
    """Replace the key that signs ID tokens, for example after it has leaked. Then restart every gateway."""
    from consilium.gateway.protocols.smart.signing_key import replace_signing_key

    with database_of(node) as database:
        key = replace_signing_key(database)
    return Answer(
        {"kid": key.kid}, f"The new key is {key.kid}. Restart every gateway, so that it uses the key."
    )
