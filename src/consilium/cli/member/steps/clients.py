"""Register the gateway's client applications that the member's file lists."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.cli.gateway.clients import Registration
from consilium.cli.member.documents import invalid
from consilium.cli.member.run import Run
from consilium.cli.member.steps.staff import stored_people
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import PORTAL, Client, validate_client
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists

PLANNED_PRACTITIONER: Final = "00" * 16
"""Stands for the id of a person whom a dry run would add."""


def update_clients(run: Run) -> None:
    """Register new clients, and replace those that have changed."""
    stored = Clients(run.database).all() if run.has_database else {}
    ids_by_login = {
        entry.login: PLANNED_PRACTITIONER
        for entry in run.member.people
        if run.is_dry and entry.active and entry.login not in run.record.logins
    }
    ids_by_login |= {entry.login: entry.id for entry in run.member.people if entry.id}
    ids_by_login |= {login: person.practitioner.hex() for login, person in stored_people(run).items()}
    wanted = {
        client_id: _client(run, client_id, registration, stored.get(client_id), ids_by_login)
        for client_id, registration in run.member.document.clients.items()
    }
    for client_id in stored:
        if client_id not in wanted and run.may_remove(f"the client {client_id}"):
            run.change(
                f"Remove the client {client_id}, and end its tokens.", partial(_replace, run, client_id, None)
            )
    for client_id, client in wanted.items():
        if client_id not in stored:
            run.change(f"Register the client {client_id} ({client.name}).", partial(_add, run, client))
        elif client != stored[client_id]:
            sentence = f"Change the client {client_id}, and end its tokens."
            run.change(sentence, partial(_replace, run, client_id, client))


def _client(
    run: Run,
    client_id: str,
    registration: Registration,
    stored: Client | None,
    ids_by_login: Mapping[str, str],
) -> Client:
    file, key = run.member.file, f"clients.{client_id}"
    answers = ids_by_login.get(registration.answers, registration.answers)
    if not re.fullmatch(r"([0-9a-f]{32})?", answers):
        raise invalid(file, f"{key}.answers", f"{answers!r} is neither a staff member's login nor an id")
    if client_id == PORTAL:
        raise invalid(file, key, "the portal has this id")
    registration = replace(registration, answers=answers)
    # Only a digest of the secret is stored, so its file need not stay on the server.
    secret_digest = stored.secret_digest if stored else ""
    keeps_secret = (
        secret_digest and registration.secret_file and not exists(run.member.path(registration.secret_file))
    )
    try:
        if keeps_secret:
            client = replace(registration, secret_file="").client(client_id, file.path.parent)
            client = replace(client, secret_digest=secret_digest)
        else:
            client = registration.client(client_id, file.path.parent)
        validate_client(client)
    except Refused as refusal:
        raise invalid(file, key, refusal.detail) from None
    return client


def _add(run: Run, client: Client) -> None:
    Clients(run.database).add(client)


def _replace(run: Run, client_id: str, client: Client | None) -> None:
    clients = Clients(run.database)
    with run.database.write():
        clients.remove(client_id)
        if client is not None:
            clients.add(client)
    run.has_reduced_access = True
