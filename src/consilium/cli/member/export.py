"""Generate a member's file from an existing member, and the JSON schemas of both files."""

from __future__ import annotations

import json
import os
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import msgspec

from consilium.appkit.policy.roles import shipped_roles
from consilium.cli.gateway.clients import Registration
from consilium.cli.gateway.roles import application_roles
from consilium.cli.member.founders_file import FoundersDocument
from consilium.cli.member.member_file import (
    PASSWORD,
    KeysTable,
    MemberDocument,
    NetworkTable,
    OfflineKeyTable,
    Settings,
    StaffTable,
    TableEntry,
    is_path,
    stored_settings,
)
from consilium.cli.member.presets import PILOT_SETTINGS
from consilium.cli.member.run import Access
from consilium.cli.member.staff_file import StaffEntry
from consilium.cli.member.steps.keys import is_earlier_key
from consilium.cli.member.steps.operators import PROTOCOL_VERSION_MIN
from consilium.cli.member.steps.staff import identities_of, stored_people
from consilium.cli.member.steps.tables import loaded_tables
from consilium.client.operations.identity import managed, offline_keys
from consilium.client.operations.network import operators, rules
from consilium.client.rpc.values import json_schema
from consilium.client.session import Session
from consilium.config.layout import CARD_FILE, PASSPHRASE_FILE, WALLET_FILE
from consilium.config.loader import CONFIG_BYTES_MAX, toml_document
from consilium.config.sections import SECTIONS
from consilium.contracts.kernel.settings import Settings as NetworkSettings
from consilium.formats.decision_support import built_in
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.applications.settings import SETTINGS_FILE
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import RETRIEVING_ARCHIVE_SCOPE, Client
from consilium.node.membership.genesis import ceremony
from consilium.runtime.edited_files import read_toml
from consilium.runtime.files import exists


def export_member(folder: Path) -> tuple[str, list[str]]:
    """Return the file that describes a running member, and notes about what the member cannot tell.

    Raises:
        Refused: `rpc.unreachable` if the node is not running, `config.*`, `wallet.*` or `database.*`.
    """
    with ExitStack() as stack:
        access = Access(folder.resolve(), stack)
        config, card = access.config, ceremony.read_card(folder / CARD_FILE)
        keys, applications_path = access.on_ledger(_keys), folder / SETTINGS_FILE
        tables = list(loaded_tables(access.database).values())
        clients = Clients(access.database).all()
        document = MemberDocument(
            name=card.name,
            address=card.address,
            folder=str(access.folder),
            preset="pilot" if access.record.preset else "",
            tables=[TableEntry(name=table.name) for table in tables if table != built_in.TURNED_OFF],
            built_in_rules=False if built_in.TURNED_OFF in tables else None,
            network=NetworkTable(genesis=str(config.genesis_path)),
            keys=keys,
            staff=StaffTable(people=_people(access)),
            roles=StaffRoles(access.database).definitions(),
            clients={client_id: _registration(client) for client_id, client in sorted(clients.items())},
            applications=read_toml(applications_path, CONFIG_BYTES_MAX).document
            if exists(applications_path)
            else {},
        )
    settings, notes = _settings(access.folder, is_pilot=bool(document.preset))
    if document.tables:
        notes.append("The member keeps no table's file. Add `file` to each table to set up another node.")
    if any(client.secret_digest for client in clients.values()):
        notes.append(
            "The member keeps no client's secret. A missing `secret_file` leaves the secret as it is."
        )
    return toml_document(msgspec.to_builtins(document) | settings), notes


def _settings(folder: Path, *, is_pilot: bool) -> tuple[Settings, list[str]]:
    settings: Settings = {}
    notes = []
    for section, table in stored_settings(folder).items():
        for key, value in table.items():
            if section == "custodian" and value in ("", WALLET_FILE, PASSPHRASE_FILE):
                continue
            exported_value = os.path.abspath(folder / value) if is_path(section, key, value) else value
            if isinstance(value, str) and PASSWORD.search(value):
                exported_value = PASSWORD.sub(lambda match: match[1] or "", value).rstrip("?& ")
                notes.append(
                    f"The file omits the password in {section}.{key}. Move it to a file before you apply."
                )
            settings.setdefault(section, {})[key] = exported_value
    for section, table in PILOT_SETTINGS.items() if is_pilot else ():
        defaults = SECTIONS[section]()
        settings[section] = {key: getattr(defaults, key) for key in table} | settings.get(section, {})
    return settings, notes


def _people(access: Access) -> list[StaffEntry]:
    people, roles = stored_people(access), StaffRoles(access.database)
    identities = identities_of(access, [person.practitioner for person in people.values()])
    # A person can still hold a role that is no longer defined. It allows nothing, and a file cannot name it.
    defined_roles = {*shipped_roles(), *application_roles(), *roles.definitions()} - roles.directory_roles
    return [
        StaffEntry(
            login,
            " ".join(person.name.split()),
            tuple(sorted(defined_roles.intersection(roles.of(person.practitioner)))),
            (identity := identities[person.practitioner]) is None or identity.status == "active",
            "" if person.sealed else person.practitioner.hex(),
        )
        for login, person in people.items()
    ]


def _registration(client: Client) -> Registration:
    shared_fields = set(Registration.__struct_fields__) & set(Client.__struct_fields__) - {"scope"}
    return Registration(
        **{name: getattr(client, name) for name in shared_fields},
        scope="" if client.archive else client.scope,
        keys=client.jwks or client.jwks_url,
        opens=client.starts,
        secret_file=f"{client.id}.secret" if client.secret_digest else "",
        retrieves=client.archive and client.scope == RETRIEVING_ARCHIVE_SCOPE,
    )


async def _keys(session: Session) -> KeysTable:
    if await rules.shared_version(session) < PROTOCOL_VERSION_MIN:
        return KeysTable()
    operator_list = await operators.declared(session, session.identity)
    key_set, now_ms, offline = await offline_keys.key_set(session), await session.tip_ms(), None
    if key_set is not None:
        lasting_keys = [
            key for key in key_set.online if now_ms < key.not_after and not is_earlier_key(key, now_ms)
        ]
        uses = tuple(sorted({",".join(key.uses) for key in lasting_keys}))
        offline = OfflineKeyTable(key_set.offline_key.hex(), uses or OfflineKeyTable().online)
    return KeysTable(
        operators=[operator.key.hex() for operator in operator_list.operators] if operator_list else [],
        protect_patients=await managed.has_opted_in(session),
        offline=offline,
    )


def member_schema() -> dict[str, Any]:
    """Return the JSON Schema of a member's file, with the sections of `consilium.toml`."""
    sections = [(name, section_type, section_type()) for name, section_type in SECTIONS.items()]
    return _with_dialect(
        json_schema(msgspec.defstruct("Member", sections, bases=(MemberDocument,), frozen=True))
    )


def founders_schema() -> dict[str, Any]:
    """Return the JSON Schema of the founders' file."""
    schema = json_schema(FoundersDocument)
    settings = schema["$defs"][FoundersDocument.__name__]["properties"]["settings"]
    settings["propertyNames"] = {"enum": list(NetworkSettings.__struct_fields__)}
    return _with_dialect(schema)


def _with_dialect(schema: dict[str, Any]) -> dict[str, Any]:
    """Name the dialect, and replace the anchors that only Python's regular expressions have."""
    text = json.dumps(schema).replace(r"\\A", "^").replace(r"\\Z", "$")
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **json.loads(text)}
