"""`consilium gateway clients`: the applications that may ask the FHIR endpoint."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.output import Answer, example, reporting, table
from consilium.cli.context.nodes import node_config
from consilium.gateway.core.settings import FOLDER
from consilium.gateway.smart.clients import SERVICE_SCOPE, STANDARD_SCOPE, Client, Clients
from consilium.gateway.smart.keysets import JSON_BYTES_MAX, key_set
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded

app = group()

NodeFolder = Annotated[
    Path,
    typer.Option(
        "--node", metavar="DIR", envvar="CONSILIUM_NODE", help="The node's folder.", show_default=False
    ),
]
IdArgument = Annotated[
    str, typer.Argument(metavar="ID", help="What it calls itself (client_id).", show_default=False)
]


def _clients(node: Path) -> Clients:
    return Clients(node_config(node).data_dir / FOLDER)


@app.command(
    "add",
    epilog=example(
        "consilium gateway clients add growth --node demo/node-1 --name 'Growth chart' "
        "--redirect https://growth.example/back",
        "consilium gateway clients add nightly --node demo/node-1 --name 'Nightly report' --keys nightly.json "
        "--answers 9f3e…",
    ),
)
def add(
    identifier: IdArgument,
    node: NodeFolder,
    name: Annotated[str, typer.Option("--name", help="What people call it.", show_default=False)],
    redirect: Annotated[
        list[str] | None,
        typer.Option(
            "--redirect",
            metavar="URL",
            help="Where people come back to. May be repeated.",
            show_default=False,
        ),
    ] = None,
    launch: Annotated[
        str, typer.Option("--launch", metavar="URL", help="Where an EHR opens it.", show_default=False)
    ] = "",
    keys: Annotated[
        str,
        typer.Option(
            "--keys",
            metavar="FILE|URL",
            help="Its public keys, a JWK set. Without them it runs where it can keep no key, as in a browser.",
            show_default=False,
        ),
    ] = "",
    answers: Annotated[
        bytes | None,
        typer.Option(
            "--answers",
            metavar="ID",
            parser=identity_id,
            help="Of a service that nobody sits at: the practitioner in whose name it reads.",
            show_default=False,
        ),
    ] = None,
    application: Annotated[
        bytes | None,
        typer.Option(
            "--application",
            metavar="ID",
            parser=identity_id,
            help="Its identity on the ledger, to be named in the access log.",
            show_default=False,
        ),
    ] = None,
    scope: Annotated[
        str,
        typer.Option(
            "--scope",
            help="What it may ask for at most, in SMART's words. Without this: to read, and to draft consents.",
            show_default=False,
        ),
    ] = "",
    purpose: Annotated[
        list[str] | None,
        typer.Option(
            "--purpose",
            help="For what it reads, HL7's code; the first is the usual one. Without this: TREAT.",
            show_default=False,
        ),
    ] = None,
    opens: Annotated[
        bool, typer.Option("--opens", help="It may open other applications for a patient, as an EHR does.")
    ] = False,
    checks: Annotated[
        bool, typer.Option("--checks", help="It may ask what anybody's token is good for, as a proxy does.")
    ] = False,
    as_json: options.Json = False,
) -> None:
    """Register an application at a node's FHIR endpoint. A running endpoint knows it at once."""
    with reporting(as_json) as report:
        is_address = keys.startswith(("http://", "https://"))
        client = Client(
            id=identifier,
            name=name,
            redirects=tuple(redirect or ()),
            launch=launch,
            scope=scope or (STANDARD_SCOPE if answers is None else SERVICE_SCOPE),
            purposes=tuple(purpose or ("TREAT",)),
            jwks=_public_keys(Path(keys)) if keys and not is_address else None,
            jwks_url=keys if is_address else "",
            answers=answers.hex() if answers else "",
            application=application.hex() if application else "",
            starts=opens,
            checks=checks,
        )
        _clients(node).add(client)
        report.answer(Answer(_told(client), f"{client.name} may ask, as {client.id}"))


@app.command("list", epilog=example("consilium gateway clients list --node demo/node-1"))
def list_(node: NodeFolder, as_json: options.Json = False) -> None:
    """List the applications that may ask a node's FHIR endpoint."""
    with reporting(as_json, is_look_up=True) as report:
        found = sorted(_clients(node).all().values(), key=lambda one: one.id)
        rows = [(one.id, one.name, _kind(one), one.scope) for one in found]
        shown = table(f"{len(found)} applications", ("id", "name", "kind", "may ask for"), rows)
        report.answer(Answer([_told(one) for one in found], shown))


@app.command("remove", epilog=example("consilium gateway clients remove growth --node demo/node-1"))
def remove(identifier: IdArgument, node: NodeFolder, as_json: options.Json = False) -> None:
    """Take an application out. Its tokens are worth nothing from then on."""
    with reporting(as_json) as report:
        _clients(node).remove(identifier)
        report.answer(Answer({"id": identifier}, f"{identifier} may ask no more"))


def _public_keys(path: Path) -> dict[str, Any]:
    """Raises Refused `config.*`, `smart.bad_keys`."""
    try:
        found = msgspec.json.decode(read_bounded(path, JSON_BYTES_MAX), type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("smart.bad_keys", f"{path}: {error}") from None
    key_set(found, str(path))
    return found


def _kind(client: Client) -> str:
    if client.is_service:
        return "service"
    return "public" if client.is_public else "with a key"


def _told(client: Client) -> dict[str, Any]:
    return {**msgspec.to_builtins(client), "id": client.id, "kind": _kind(client)}
