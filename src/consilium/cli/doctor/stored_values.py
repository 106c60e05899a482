"""Name the stored values that a loader would refuse today. They keep working, so they are warnings, not findings."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, suppress
from typing import TYPE_CHECKING, Final

from consilium.appkit import hooks, plugins
from consilium.cli.doctor.examined import ExaminedNode
from consilium.client.operations.network import documents
from consilium.client.rpc import RpcClient
from consilium.config.addresses import own_tls, own_token, rpc_url
from consilium.config.institution_wallet import open_wallet
from consilium.database.layout import was_created
from consilium.formats import dates
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import exists

if TYPE_CHECKING:
    from consilium.database import Database

RPC_TIMEOUT_S: Final = 10.0


def warnings(node: ExaminedNode) -> list[str]:
    """Return a message for each doubtful value in the institution's plans, tables, roles and settings."""
    from consilium.database import open_database

    messages: list[str] = []
    # A finding already reports a configuration or a database that cannot be read.
    with suppress(Refused, OSError), ExitStack() as stack:
        messages += _in_files(node)
        database = None
        try:
            if was_created(node.config):
                database = stack.enter_context(open_database(node.config, open_wallet(node.config)))
                messages += _in_database(database)
        except Refused as refusal:
            messages.append(f"The stored tables and roles were not checked ({refusal.code}).")
        messages += asyncio.run(_in_applications(node, database, node.status is not None))
    return ["".join(filter(str.isprintable, message)) for message in messages]


def _in_files(node: ExaminedNode) -> Iterator[str]:
    from consilium.gateway.protocols.applications.settings import SETTINGS_FILE, ApplicationSettings
    from consilium.gateway.workflows.care_plans.library import FOLDER, Library
    from consilium.gateway.workflows.oversight.routes import with_built_in

    folder = node.config.folder
    if exists(folder / FOLDER):
        yield from Library(folder).doubtful_values(dates.day_of(wall_ms()))
    if exists(folder / SETTINGS_FILE):
        try:
            yield from ApplicationSettings(folder, with_built_in(plugins.routes())).doubtful_values()
        except Refused as refusal:
            yield f"The gateway cannot read its settings: {refusal.detail}"


def _in_database(database: Database) -> Iterator[str]:
    from consilium.appkit.policy import roles
    from consilium.cli.gateway.roles import application_roles
    from consilium.database import terminology
    from consilium.formats.decision_support import rule_files
    from consilium.formats.terminology import table_files
    from consilium.gateway.protocols.applications.roles import StaffRoles

    database.prepare(terminology.SCHEMA)
    with database.read() as transaction:
        tables = terminology.load(transaction)
    yield from rule_files.doubtful_values(tables)
    yield from table_files.doubtful_values(tables)
    for name, definition in StaffRoles(database).definitions().items():
        try:
            roles.require_known_names(definition, application_roles())
        except ValueError as error:
            yield f"The role {name}: {error}"


async def in_documents(database: Database | None, rpc: RpcClient | None, institution: bytes) -> list[str]:
    """Name the doubtful values in the institution's published documents, such as prescription rules."""
    if rpc is None:
        return []
    messages = []
    for published in await documents.find(rpc, institution):
        for find_reviewer in hooks.DOCUMENT_REVIEWER.providers():
            if published.about.withdrawn_ms is None and (review := find_reviewer(published.about.name)):
                _, content = await documents.fetch(rpc, published.digest)
                try:
                    review(content)
                except Refused as refusal:
                    messages.append(f"The document {published.about.name}, {refusal.detail}")
    return messages


async def _in_applications(node: ExaminedNode, database: Database | None, is_running: bool) -> list[str]:
    institution = bytes.fromhex((node.status or {}).get("institution") or "")
    config = node.config
    messages: list[str] = []
    async with AsyncExitStack() as stack:
        rpc = (
            await stack.enter_async_context(
                RpcClient(rpc_url(config), own_token(config), timeout_s=RPC_TIMEOUT_S, tls=own_tls(config))
            )
            if is_running and institution
            else None
        )
        for find in (in_documents, *hooks.DOUBTFUL_VALUES.providers()):
            try:
                messages += await find(database, rpc, institution)
            except Refused as refusal:
                messages.append(f"The stored values of {find.__module__} were not checked ({refusal.code}).")
    return messages
