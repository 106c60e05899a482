"""`consilium gateway clients`: manage the client applications that are registered with the FHIR gateway."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported, reported_lookup
from consilium.cli.gateway.database import database_of, listing_of, require_in_backup
from consilium.gateway.protocols.smart.clients import (
    ARCHIVE_SCOPE,
    PATIENT_APP_SCOPE,
    PATIENT_REQUEST,
    RETRIEVING_ARCHIVE_SCOPE,
    SERVICE_SCOPE,
    STANDARD_SCOPE,
    Client,
    describe_client,
    digest_secret,
)
from consilium.gateway.protocols.smart.keysets import JSON_BYTES_MAX, key_set
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded, read_secret

if TYPE_CHECKING:
    from consilium.gateway.protocols.smart.client_registry import Clients

app = group()

IdArgument = Annotated[str, argument("ID", "The application's OAuth client_id.")]


class Registration(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A client application, with the options of `consilium gateway clients add`.

    `keys` is a file, a URL or a JWK set.
    """

    name: str
    redirects: tuple[str, ...] = ()
    launch: str = ""
    keys: str | dict[str, Any] = ""
    answers: str = ""
    application: str = ""
    scope: str = ""
    purposes: tuple[str, ...] = ()
    opens: bool = False
    checks: bool = False
    for_patients: bool = False
    secret_file: str = ""
    offline: bool = False
    outcome_as_tag: bool = False
    cds_issuer: str = ""
    strict_search: bool = False
    archive: bool = False
    retrieves: bool = False

    def client(self, client_id: str, folder: Path) -> Client:
        """Build the client, and read its files relative to a folder. Raises Refused `smart.*` or `config.*`."""
        if (self.retrieves and not self.archive) or (self.archive and self.scope):
            raise Refused("smart.bad_client", "--retrieves needs --archive, and an archive takes no --scope")
        scope = PATIENT_APP_SCOPE if self.for_patients else SERVICE_SCOPE if self.answers else STANDARD_SCOPE
        if self.archive:
            scope = RETRIEVING_ARCHIVE_SCOPE if self.retrieves else ARCHIVE_SCOPE
        jwks, jwks_url = None, ""
        if isinstance(self.keys, dict):
            key_set(jwks := self.keys, client_id)
        elif self.keys.startswith(("http://", "https://")):
            jwks_url = self.keys
        elif self.keys:
            jwks = _public_keys(folder / self.keys)
        return Client(
            id=client_id,
            name=self.name,
            redirects=self.redirects,
            launch=self.launch,
            scope=self.scope or scope,
            purposes=self.purposes or (PATIENT_REQUEST if self.for_patients else "TREAT",),
            jwks=jwks,
            jwks_url=jwks_url,
            answers=self.answers,
            application=self.application,
            starts=self.opens,
            checks=self.checks,
            for_patients=self.for_patients,
            secret_digest=digest_secret(read_secret(folder / self.secret_file)) if self.secret_file else "",
            offline=self.offline,
            outcome_as_tag=self.outcome_as_tag,
            cds_issuer=self.cds_issuer,
            strict_search=self.strict_search,
            archive=self.archive,
        )


@contextmanager
def _open_clients(node: Path) -> Iterator[Clients]:
    from consilium.gateway.protocols.smart.client_registry import Clients

    with database_of(node) as database:
        yield Clients(database)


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
    name: Annotated[str, option("--name", "The application's display name.")],
    redirect: Annotated[
        list[str] | None, option("--redirect URL", "An allowed OAuth redirect URL. Repeatable.")
    ] = None,
    launch: Annotated[str, option("--launch URL", "The URL at which an EHR launches it.")] = "",
    keys: Annotated[
        str,
        option(
            "--keys FILE|URL",
            "Its public keys, as a JWK set. Omit this for a public client, such as a browser app.",
        ),
    ] = "",
    answers: Annotated[
        bytes | None,
        option(
            "--answers ID",
            "For a backend service, the practitioner on whose behalf it reads.",
            parser=identity_id,
        ),
    ] = None,
    application: Annotated[
        bytes | None,
        option(
            "--application ID",
            "Its identity on the ledger, which the access log records.",
            parser=identity_id,
        ),
    ] = None,
    scope: Annotated[
        str,
        option(
            "--scope",
            "The SMART scopes that it may request. By default, it may read and draft consents.",
        ),
    ] = "",
    purpose: Annotated[
        list[str] | None,
        option("--purpose", "An allowed HL7 purpose of use; the first is its default. If omitted, TREAT."),
    ] = None,
    opens: Annotated[
        bool, option("--opens", "Allow it to launch other applications for a patient, as an EHR does.")
    ] = False,
    checks: Annotated[
        bool, option("--checks", "Allow it to introspect any access token, as a proxy does.")
    ] = False,
    for_patients: Annotated[
        bool, option("--for-patients", "Let patients, and not staff, authorise it to read their own records.")
    ] = False,
    secret_file: Annotated[
        Path | None,
        option(
            "--secret-file FILE", "A file of mode 0600 with its client secret, for a server app without keys."
        ),
    ] = None,
    offline: Annotated[
        bool, option("--offline", "Allow it offline access, which continues after the staff member logs out.")
    ] = False,
    outcome_as_tag: Annotated[
        bool,
        option(
            "--outcome-as-tag",
            "Put the notice in its search results into Bundle.meta.tag instead of an entry.",
        ),
    ] = False,
    cds_issuer: Annotated[
        str,
        option(
            "--cds-issuer ISS",
            "Accept its CDS Hooks tokens with this issuer, and trust it to name the staff member who reads.",
        ),
    ] = "",
    strict_search: Annotated[
        bool,
        option(
            "--strict-search",
            "Apply IHE PDQm's rules to its Patient searches, and never ignore an unsupported search modifier.",
        ),
    ] = False,
    archive: Annotated[
        bool,
        option(
            "--archive", "Let an image archive store studies by DICOMweb, with its secret as the password."
        ),
    ] = False,
    retrieves: Annotated[
        bool, option("--retrieves", "Also let the archive search for and retrieve studies.")
    ] = False,
) -> Answer:
    """Register a client application with a node's FHIR gateway. The change takes effect without a restart."""
    registration = Registration(
        name=name,
        redirects=tuple(redirect or ()),
        launch=launch,
        keys=keys,
        answers=answers.hex() if answers else "",
        application=application.hex() if application else "",
        scope=scope,
        purposes=tuple(purpose or ()),
        opens=opens,
        checks=checks,
        for_patients=for_patients,
        secret_file=str(secret_file or ""),
        offline=offline,
        outcome_as_tag=outcome_as_tag,
        cds_issuer=cds_issuer,
        strict_search=strict_search,
        archive=archive,
        retrieves=retrieves,
    )
    client = registration.client(identifier, Path())
    with _open_clients(node) as clients:
        clients.add(client)
    return Answer(describe_client(client), f"{client.name} is registered as {client.id}")


@app.command("list", epilog=example("consilium gateway clients list --node demo/node-1"))
@reported_lookup
def list_(node: options.NodeFolder) -> Answer:
    """List the client applications that are registered with a node's FHIR gateway."""
    from consilium.node.services.gateway_registrations import list_clients

    clients = listing_of(node, "clients", list_clients)
    rows = [
        (client["id"], client["name"], client["kind"], client.get("scope", STANDARD_SCOPE))
        for client in clients
    ]
    client_table = table(f"{len(clients)} applications", ("id", "name", "kind", "allowed scopes"), rows)
    return Answer(clients, client_table)


@app.command("remove", epilog=example("consilium gateway clients remove growth --node demo/node-1"))
@reported
def remove(identifier: IdArgument, node: options.NodeFolder) -> Answer:
    """Remove a client application. Its tokens become invalid immediately."""
    from consilium.gateway.protocols.smart.client_registry import Clients

    with database_of(node) as database:
        Clients(database).remove(identifier)
        require_in_backup(database)
    return Answer({"id": identifier}, f"{identifier} is no longer registered")


def _public_keys(path: Path) -> dict[str, Any]:
    """Read and validate a JWK set. Raises `Refused` (`config.*`, `smart.bad_keys`)."""
    try:
        jwk_set = msgspec.json.decode(read_bounded(path, JSON_BYTES_MAX), type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("smart.bad_keys", f"{path}: {error}") from None
    key_set(jwk_set, str(path))
    return jwk_set
