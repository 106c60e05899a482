"""`consilium gateway clients`: the applications that may ask the FHIR endpoint."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import msgspec

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported, reported_lookup
from consilium.cli.context.nodes import node_config
from consilium.gateway.core.settings import FOLDER
from consilium.gateway.smart.clients import SERVICE_SCOPE, STANDARD_SCOPE, Client, Clients
from consilium.gateway.smart.keysets import JSON_BYTES_MAX, key_set
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded

app = group()

IdArgument = Annotated[str, argument("ID", "What it calls itself (client_id).")]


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
@reported
def add(
    identifier: IdArgument,
    node: options.NodeFolder,
    name: Annotated[str, option("--name", "What people call it.")],
    redirect: Annotated[
        list[str] | None, option("--redirect URL", "Where people come back to. May be repeated.")
    ] = None,
    launch: Annotated[str, option("--launch URL", "Where an EHR opens it.")] = "",
    keys: Annotated[
        str,
        option(
            "--keys FILE|URL",
            "Its public keys, a JWK set. Without them it runs where it can keep no key, as in a browser.",
        ),
    ] = "",
    answers: Annotated[
        bytes | None,
        option(
            "--answers ID",
            "Of a service that nobody sits at: the practitioner in whose name it reads.",
            parser=identity_id,
        ),
    ] = None,
    application: Annotated[
        bytes | None,
        option(
            "--application ID",
            "Its identity on the ledger, to be named in the access log.",
            parser=identity_id,
        ),
    ] = None,
    scope: Annotated[
        str,
        option(
            "--scope",
            "What it may ask for at most, in SMART's words. Without this: to read, and to draft consents.",
        ),
    ] = "",
    purpose: Annotated[
        list[str] | None,
        option(
            "--purpose", "For what it reads, HL7's code; the first is the usual one. Without this: TREAT."
        ),
    ] = None,
    opens: Annotated[
        bool, option("--opens", "It may open other applications for a patient, as an EHR does.")
    ] = False,
    checks: Annotated[
        bool, option("--checks", "It may ask what anybody's token is good for, as a proxy does.")
    ] = False,
) -> Answer:
    """Register an application at a node's FHIR endpoint. A running endpoint knows it at once."""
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
    return Answer(_told(client), f"{client.name} may ask, as {client.id}")


@app.command("list", epilog=example("consilium gateway clients list --node demo/node-1"))
@reported_lookup
def list_(node: options.NodeFolder) -> Answer:
    """List the applications that may ask a node's FHIR endpoint."""
    found = sorted(_clients(node).all().values(), key=lambda one: one.id)
    rows = [(one.id, one.name, _kind(one), one.scope) for one in found]
    shown = table(f"{len(found)} applications", ("id", "name", "kind", "may ask for"), rows)
    return Answer([_told(one) for one in found], shown)


@app.command("remove", epilog=example("consilium gateway clients remove growth --node demo/node-1"))
@reported
def remove(identifier: IdArgument, node: options.NodeFolder) -> Answer:
    """Take an application out. Its tokens are worth nothing from then on."""
    _clients(node).remove(identifier)
    return Answer({"id": identifier}, f"{identifier} may ask no more")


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
