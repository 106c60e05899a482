"""A member's file: its format, and the checks that need no access to the member."""

# ruff: noqa: RUF012 (msgspec copies an empty default for each instance)

from __future__ import annotations

import os
import re
import ssl
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta

from consilium.appkit import plugins
from consilium.appkit.cli.inputs import duration
from consilium.appkit.policy.roles import RoleDefinition, parse_roles, shipped_roles
from consilium.cli.gateway.clients import Registration
from consilium.cli.gateway.folder import NODE_URL_PATTERN
from consilium.cli.gateway.roles import application_roles
from consilium.cli.identity.protect import SOURCE_KEYS
from consilium.cli.member import presets
from consilium.cli.member.documents import FILE_BYTES_MAX, Table, convert, invalid, path_in
from consilium.cli.member.staff_file import StaffEntry, read_spreadsheet
from consilium.config.layout import CONFIG_FILE, WALLET_FILE
from consilium.config.loader import CONFIG_BYTES_MAX, Config, parse_config
from consilium.config.safeguards import missing_safeguards
from consilium.config.sections import SECTIONS
from consilium.config.sections.gateway import roles_by_group
from consilium.config.strict import folder_problems
from consilium.contracts.kernel.key_uses import USES
from consilium.contracts.network.ballot import OPERATORS_MAX
from consilium.contracts.network.offline_key import LIFETIME_MS_MAX
from consilium.contracts.people.online_keys import ONLINE_KEYS_MAX, Uses
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.runtime.edited_files import TomlFile, read_toml
from consilium.runtime.files import exists
from consilium.runtime.net.key_exchange import offers_hybrid

Settings = dict[str, dict[str, Any]]
"""The values of `consilium.toml` by section and key."""

UNUSED_ADDRESS: Final = "localhost:7100"
"""The address on the card of a remote member, which nobody dials."""
PATH_KEYS: Final = frozenset(
    {
        "data_dir",
        "tls_certificate",
        "tls_key",
        "mllp_clients",
        "client_secret",
        "audit_certificate",
        "audit_key",
    }
)
"""The settings that name a path, besides `target` and those that end in `_file`."""
PASSWORD: Final = re.compile(
    r"(?<=://)([^/@:\s\[]*):(?:[^/\s]*|(?![0-9]+[/,])\S*)(?=@)"
    r"|(?<![\w/])(?:ssl)?password *= *('[^']*'|[^&\s]*)&?",
    re.IGNORECASE,
)
"""A password in a URL or in a PostgreSQL connection string. Generated passwords often contain a slash."""


class NetworkTable(Table, frozen=True):
    """How the member joins its network. Give at most one of `founders`, `genesis` and `invitation`."""

    founders: Annotated[str, Meta(description="The founders' file.")] = ""
    genesis: Annotated[str, Meta(description="An existing genesis file.")] = ""
    cards: Annotated[list[str], Meta(description="Other nodes' cards, which give their addresses.")] = []
    newcomer: Annotated[bool, Meta(description="Whether the member is not a founder in `genesis`.")] = False
    invitation: Annotated[str, Meta(description="The file from `consilium network invite`.")] = ""

    def __post_init__(self) -> None:
        if sum(map(bool, (self.founders, self.genesis, self.invitation))) > 1:
            raise ValueError("expected only one of founders, genesis and invitation")


class StaffTable(Table, frozen=True):
    """The staff. Without this table, `apply` leaves all staff as they are."""

    file: Annotated[str, Meta(description="A CSV file with the columns login, name, roles and active.")] = ""
    people: list[StaffEntry] = []


class TableEntry(Table, frozen=True):
    """A table for `consilium terminology load`. An entry without a file keeps the loaded table of that name."""

    file: str = ""
    name: str = ""
    system: str = ""


class GatewayEntry(Table, frozen=True):
    """The folder of a gateway on another machine, with the options of `consilium gateway init`."""

    folder: str
    node_url: Annotated[str, Meta(pattern=f"^{NODE_URL_PATTERN}$")]
    node_ca: str = ""


class OfflineKeyTable(Table, frozen=True):
    """The offline key, and the online keys that it must authorise."""

    public_key: Annotated[
        str, Meta(pattern="^([0-9a-f]{64})?$", description="The key that `keys offline sign` printed.")
    ] = ""
    online: Annotated[
        tuple[str, ...],
        Meta(min_length=1, max_length=ONLINE_KEYS_MAX, description="Each key's uses, separated by commas."),
    ] = USES
    lifetime: Annotated[str, Meta(description="How long a new online key is valid, at most 400d.")] = "1y"
    folder: Annotated[str, Meta(description="The folder for request-N.json and signed-N.json.")] = "."

    def __post_init__(self) -> None:
        try:
            msgspec.convert(self.key_uses, list[Uses])
        except msgspec.ValidationError:
            raise ValueError(f"the uses in online are {', '.join(USES)} and application:NAME") from None

    @property
    def key_uses(self) -> list[tuple[str, ...]]:
        """The sorted uses of each online key."""
        return sorted({tuple(sorted({use.strip() for use in uses.split(",")})) for uses in self.online})


class KeysTable(Table, frozen=True):
    """The institution's keys and operators. Use [custodian] to protect its wallet with a token or a program."""

    recovery_key: Annotated[str, Meta(description="Where to write the key that decrypts backups.")] = (
        "recovery.key"
    )
    operators: Annotated[
        list[str],
        Meta(
            max_length=OPERATORS_MAX, description="Files from `operators accept`, or current operators' keys."
        ),
    ] = []
    protect_patients: Annotated[bool, Meta(description="As `consilium keys protect-patients`.")] = False
    offline: OfflineKeyTable | None = None

    def __post_init__(self) -> None:
        if len(set(self.operators)) == 1:
            raise ValueError("expected at least two operators")


class MemberDocument(Table, frozen=True):
    """A member of a Consilium network. The file may also have every section of consilium.toml."""

    name: Annotated[str, Meta(min_length=1, max_length=64, description="The institution's name.")]
    address: Annotated[str, Meta(description="The host and port at which other nodes reach this one.")] = ""
    ledger: Annotated[
        Literal["local", "remote"], Meta(description="A remote member has no node and no copy of the ledger.")
    ] = "local"
    listeners: Annotated[
        list[str], Meta(description="For a remote member, the portal listeners of at least two validators.")
    ] = []
    folder: Annotated[str, Meta(description="The node's folder. All paths start at this file's.")] = "node"
    preset: Annotated[presets.Preset, Meta(description="A set of defaults and checks.")] = ""
    tables: Annotated[list[str | TableEntry], Meta(description="Drug tables, value sets and rules.")] = []
    built_in_rules: Annotated[bool, Meta(description="As `consilium terminology built-in`.")] | None = None
    network: NetworkTable = NetworkTable()
    keys: KeysTable = KeysTable()
    staff: StaffTable | None = None
    roles: Annotated[dict[str, RoleDefinition], Meta(description="The institution's own roles.")] = {}
    clients: Annotated[dict[str, Registration], Meta(description="The gateway's clients, by id.")] = {}
    applications: Annotated[
        dict[str, dict[str, Any]], Meta(description="The tables of applications.toml, copied as they are.")
    ] = {}
    gateways: Annotated[dict[str, GatewayEntry], Meta(description="Gateways on other machines.")] = {}


@dataclass(frozen=True, slots=True)
class Member:
    """A valid member's file.

    Attributes:
        settings: The settings that the file and its preset choose, with absolute paths.
        config: The configuration that these settings and the environment give.
        notes: Remarks about input that has no effect.
    """

    file: TomlFile
    document: MemberDocument
    settings: Settings
    config: Config
    roles: dict[str, RoleDefinition]
    directory_roles: frozenset[str]
    people: list[StaffEntry]
    notes: list[str]

    @property
    def folder(self) -> Path:
        """The node's folder."""
        return self.config.folder

    def path(self, name: str) -> Path:
        """Return the absolute path of a file that the member's file names."""
        return path_in(self.file, name)


def read_member(
    path: Path, folder: Path | None = None, environment: Mapping[str, str] = os.environ
) -> Member:
    """Read and check a member's file. `folder` replaces the folder that it names.

    Raises:
        Refused: `config.*` or `founding.bad_address`.
    """
    file = read_toml(path, FILE_BYTES_MAX)
    _refuse_passwords(file)
    document = _convert_document(file)
    document = _with_checked_location(file, document)
    ceremony.check_address(document.address)
    offline = document.keys.offline
    if offline and not 0 < duration(offline.lifetime) <= LIFETIME_MS_MAX:
        raise invalid(file, "keys.offline.lifetime", "the limit is 400d")
    folder = (folder or path_in(file, document.folder)).resolve()
    settings = _settings(file, document, folder)
    with_wallet = {**settings, "custodian": {"wallet_file": WALLET_FILE, **settings.get("custodian", {})}}
    config = parse_config(TomlFile(path, file.text, with_wallet), folder, environment)
    roles = parse_roles(file.document["roles"], application_roles()) if document.roles else {}
    directory_roles = frozenset[str]().union(*roles_by_group(config.login.group_roles).values())
    people, notes = _people(file, document.staff or StaffTable(), roles, directory_roles)
    _check_applications(file, document, folder)
    member = Member(file, document, settings, config, roles, directory_roles, people, notes)
    if document.preset and (problems := _pilot_problems(member)):
        raise Refused("config.unsafe", f"{path}: the pilot preset refuses this file. {' '.join(problems)}")
    return member


def is_path(section: str, key: str, value: object) -> bool:
    """Return whether a setting's value names a file or a folder."""
    if not isinstance(value, str) or not value:
        return False
    is_folder_target = (section, key) == ("backup", "target") and "://" not in value
    return (
        key.endswith("_file")
        or key in PATH_KEYS
        or is_folder_target
        or (key == "pkcs11_module" and "/" in value)
    )


def stored_settings(folder: Path) -> Settings:
    """Return the values in a folder's `consilium.toml`, without defaults and the environment."""
    path = folder / CONFIG_FILE
    return read_toml(path, CONFIG_BYTES_MAX).document if exists(path) else {}


def _pilot_problems(member: Member) -> list[str]:
    """Return an instruction for each choice in a member's file that a pilot does not allow."""
    config, document = member.config, member.document
    assigned_roles = {
        *(role for person in member.people for role in person.roles),
        *(role for definition in member.roles.values() for role in definition.includes),
        *member.directory_roles,
    }
    patient_login = document.applications.get("recovery", {}).get("patient_login", {})
    conditions = {
        "Leave [node] strict on.": not config.node.strict,
        f"Set [node] require_hybrid_tls = false, because {ssl.OPENSSL_VERSION} has no hybrid key exchange.": (
            config.node.require_hybrid_tls and not offers_hybrid()
        ),
        "Set [login] issuer to the hospital's identity provider.": not config.login.issuer,
        "Set [backup] target to a bucket or to a folder on another disk.": not config.backup.target,
        "Remove [witnesses] origin, because a pilot uses no outside witnesses.": config.witnesses.origin,
        "Remove the clients that have for_patients, because a pilot has no apps for patients.": any(
            client.for_patients for client in document.clients.values()
        ),
        "Remove approves from [applications.recovery.patient_login].": patient_login.get("approves"),
        f"Name [keys] operators, or give nobody {presets.CONSOLE_VOTER}, with which one person could vote alone.": (
            presets.CONSOLE_VOTER in assigned_roles and not document.keys.operators
        ),
    }
    return [
        *(instruction for instruction, applies in conditions.items() if applies),
        *(problem for problem in folder_problems(config) if "backup init" not in problem),
        *missing_safeguards(config),
    ]


def _with_checked_location(file: TomlFile, document: MemberDocument) -> MemberDocument:
    """Check the keys that say where the ledger is, and give a remote member the address that its card needs."""
    if document.ledger == "local":
        if document.listeners:
            raise invalid(file, "listeners", 'only a member with ledger = "remote" uses listeners')
        if not document.address:
            raise invalid(file, "address", "expected the host and port at which other nodes reach this one")
        return document
    if document.network.founders or document.network.invitation or document.gateways:
        raise invalid(file, "ledger", "a remote member joins with [network] genesis, and has no [gateways]")
    return msgspec.structs.replace(document, address=document.address or UNUSED_ADDRESS)


def _convert_document(file: TomlFile) -> MemberDocument:
    own_keys = {key: value for key, value in file.document.items() if key not in SECTIONS}
    # The decoder's errors omit the names of entries, so each one is checked alone first.
    for key, entry_type in (("roles", RoleDefinition), ("clients", Registration), ("gateways", GatewayEntry)):
        for name, entry in own_keys[key].items() if isinstance(own_keys.get(key), dict) else ():
            convert(file, entry, entry_type, f"{key}.{name}")
    return convert(file, own_keys, MemberDocument)


def _settings(file: TomlFile, document: MemberDocument, folder: Path) -> Settings:
    given = {name: table for name, table in file.document.items() if name in SECTIONS}
    defaults = presets.PILOT_SETTINGS if document.preset else {}
    settings: Settings = {"node": {"name": document.name}}
    if document.ledger == "remote":
        settings["node"] |= {"role": "remote", "listeners": document.listeners}
    for section in SECTIONS:
        if not isinstance(table := given.get(section, {}), dict):
            raise invalid(file, section, f"expected a table, [{section}]")
        for key, value in {**defaults.get(section, {}), **table}.items():
            is_relative = is_path(section, key, value)
            settings.setdefault(section, {})[key] = str(path_in(file, value)) if is_relative else value
    secret_path = settings.get("login", {}).get("client_secret")
    if isinstance(secret_path, str) and secret_path and not os.path.exists(secret_path):
        raise invalid(file, "login.client_secret", "expected an existing file that holds the secret")
    if not settings.get("custodian", {}).keys().isdisjoint(SOURCE_KEYS):
        sources = {"passphrase_file": "", "passphrase_command": [], "pkcs11_module": "", "pkcs11_token": ""}
        settings["custodian"] = sources | settings["custodian"]
    parse_config(TomlFile(file.path, file.text, settings), folder, {})
    return settings


def _refuse_passwords(file: TomlFile) -> None:
    for key, text in _texts(file.document, ""):
        if PASSWORD.search(text) and not key.startswith(("custodian.passphrase_command", "staff", "roles")):
            raise invalid(file, key, "this file must hold no secret; put the password in a file of its own")


def _texts(value: object, key: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, str):
        yield key, value
    elif isinstance(value, dict):
        for name, item in value.items():
            yield from _texts(item, f"{key}.{name}".removeprefix("."))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _texts(item, f"{key}[{index}]")


def _check_applications(file: TomlFile, document: MemberDocument, folder: Path) -> None:
    if not document.applications:  # Loading every application's routes takes seconds.
        return
    types = {
        name: routes.settings for name, routes in with_built_in(plugins.routes()).items() if routes.settings
    }
    for name, table in document.applications.items():
        if name not in types:
            raise invalid(file, f"applications.{name}", f"expected one of {', '.join(types)}")
        convert(file, table, types[name], f"applications.{name}")
    for key, text in _texts(document.applications, "applications"):
        if key.endswith(".client_secret") and text and not os.path.exists(folder / text):
            raise invalid(file, key, "expected the absolute path of an existing file that holds the secret")


def _people(
    file: TomlFile,
    staff: StaffTable,
    own_roles: Mapping[str, RoleDefinition],
    directory_roles: frozenset[str],
) -> tuple[list[StaffEntry], list[str]]:
    titles_by_role = {name: role.title for name, role in {**shipped_roles(), **own_roles}.items()}
    people_place = file.place("staff.people")
    entries = {f"{people_place}: person {number}": entry for number, entry in enumerate(staff.people, 1)}
    notes = []
    if staff.file:
        rows, unused_columns = read_spreadsheet(path_in(file, staff.file), titles_by_role)
        entries |= rows
        if unused_columns:
            notes.append(f"These columns of {staff.file} have no effect: {', '.join(unused_columns)}.")
    places_by_login: dict[str, str] = {}
    for place, entry in entries.items():
        if (first_place := places_by_login.setdefault(entry.login.casefold(), place)) != place:
            raise Refused("config.invalid_value", f"{place}: {entry.login} is also listed at {first_place}")
        for role in entry.roles:
            if role not in titles_by_role and role not in application_roles():
                problem = f"{role[:80]!r} is not a role; the roles are {', '.join(sorted(titles_by_role))}"
                raise Refused("config.invalid_value", f"{place}: {problem}")
            if role in directory_roles:
                raise Refused(
                    "config.invalid_value", f"{place}: only a group in [login] group_roles gives {role}"
                )
    return list(entries.values()), notes
