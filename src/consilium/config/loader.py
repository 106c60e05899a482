"""Load a node's configuration from a TOML file and environment overrides into a frozen `Config`.

Each key's limits and description are declared once, in its section's Struct. Loading validates them, and
`write_config` prints them in the file that `node init` creates. Unknown keys are rejected, because a misspelt limit
would otherwise have no effect.

`CONSILIUM_<SECTION>_<KEY>` overrides a key; lists are comma-separated. Relative paths start at the file's folder.
Port 0 picks a free port, which the node writes to `ports.json`.

Source: TOML 1.0, toml.io.
"""

from __future__ import annotations

import json
import os
import re
import tomllib
from collections.abc import Callable, Mapping, Sequence
from datetime import date
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from consilium.client.rpc.values import from_json_value
from consilium.config.sections import SECTIONS, TABLE_LISTS, Config
from consilium.config.sections.gateway import roles_by_group
from consilium.config.sections.node import PEERS_MAX, Peer
from consilium.config.sections.values import Port, Section
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import TomlFile, read_toml
from consilium.runtime.files import exists, read_bounded, write_atomically

__all__ = [
    "Config",
    "Peer",
    "load_config",
    "parse_config",
    "read_peers",
    "read_ports",
    "write_config",
    "write_peers",
    "write_ports",
]

CONFIG_BYTES_MAX: Final = 256 * 1024
ENVIRONMENT_PREFIX: Final = "CONSILIUM_"


class _PeersFile(Section, frozen=True):
    peers: Annotated[list[Peer], Meta(max_length=PEERS_MAX)] = msgspec.field(default_factory=list)


def load_config(path: Path, environment: Mapping[str, str] = os.environ) -> Config:
    """Load a node's configuration file and apply the overrides from the environment.

    Raises `Refused` (`config.*`) with the file, key and expected value.
    """
    return parse_config(read_toml(path, CONFIG_BYTES_MAX), path.resolve().parent, environment)


def parse_config(file: TomlFile, folder: Path, environment: Mapping[str, str]) -> Config:
    """Build the configuration of a folder, which need not exist, from a parsed file. Raises as `load_config`."""
    path, document = file.path, file.document
    unknown_sections = sorted(document.keys() - SECTIONS.keys())
    if unknown_sections:
        section_names = ", ".join(f"[{section_name}]" for section_name in SECTIONS)
        raise Refused(
            "config.unknown_key",
            f"{file.place(unknown_sections[0])}: {unknown_sections[0]}: expected one of {section_names}",
        )
    values_by_section: dict[str, dict[str, Any]] = {}
    for section_name in SECTIONS:
        section = document.get(section_name, {})
        if not isinstance(section, dict):
            raise Refused(
                "config.invalid_value",
                f"{file.place(section_name)}: {section_name}: expected a table, [{section_name}]",
            )
        values_by_section[section_name] = dict(section)
    overrides = {name: environment[name] for name in list(environment) if name.startswith(ENVIRONMENT_PREFIX)}
    sections = {
        section_name: _section(file, section_name, section_type, values_by_section[section_name], overrides)
        for section_name, section_type in SECTIONS.items()
    }
    _reject_unknown_variables(overrides)
    config = Config(folder=folder, **sections)
    _check_constraints(file, config)
    file_peers = read_peers(config.peers_path) if exists(config.peers_path) else []
    peers = _deduplicate(path, config.peers_path, [*config.p2p.peers, *file_peers])
    rpc = config.rpc
    if rpc.tls_certificate:
        certificate, key = (
            str(config.folder / section_name) for section_name in (rpc.tls_certificate, rpc.tls_key)
        )
        rpc = msgspec.structs.replace(rpc, tls_certificate=certificate, tls_key=key)
    return msgspec.structs.replace(config, p2p=msgspec.structs.replace(config.p2p, peers=peers), rpc=rpc)


def read_peers(path: Path) -> list[Peer]:
    """Return the peers in a peers file. Raises `Refused` (`config.*`)."""
    file = read_toml(path, CONFIG_BYTES_MAX)
    return _convert(file.place, "", file.document, _PeersFile).peers


def write_peers(path: Path, peers: Sequence[Peer]) -> None:
    """Write a peers file atomically."""
    lines = [
        "# The other nodes of the network. Written by consilium; edits are kept until it is written again."
    ]
    for peer in peers:
        lines += ["", "[[peers]]", *_peer_lines(peer)]
    write_atomically(path, ("\n".join(lines) + "\n").encode())


def write_config(
    path: Path, values_by_section: Mapping[str, Mapping[str, Any]], peers: Sequence[Peer] = ()
) -> None:
    """Write a new, commented configuration file with the given values. Other keys appear as comments with their
    defaults.

    Raises:
        Refused: `config.*` if the values are invalid.
        FileExistsError: If the file exists.
    """
    if exists(path):
        raise FileExistsError(f"{path} exists")
    for section_name, values in values_by_section.items():
        if section_name not in SECTIONS:
            raise Refused("config.unknown_key", f"{path}: {section_name}")
        _convert(lambda key: str(path), section_name, dict(values), SECTIONS[section_name])
    lines = [
        "# A Consilium node. Lines that start with # show the defaults.",
        f"# {ENVIRONMENT_PREFIX}<SECTION>_<KEY> in the environment overrides a key.",
    ]
    for section_name, section_type in SECTIONS.items():
        lines += ["", f"# {' '.join((section_type.__doc__ or '').split())}", f"[{section_name}]"]
        values = values_by_section.get(section_name, {})
        lines += [*_section_lines(section_type, values), *_table_lines(section_name, values)]
    for peer in peers:
        lines += ["", "[[p2p.peers]]", *_peer_lines(peer)]
    write_atomically(path, ("\n".join(lines) + "\n").encode())


def write_ports(config: Config, ports: Mapping[str, int]) -> None:
    """Publish the node's actual ports for other local programs, such as `{"p2p": 40123, "rpc": 40124}`."""
    write_atomically(config.ports_path, json.dumps(dict(ports)).encode() + b"\n")


def with_ports(config: Config, p2p: int, rpc: int) -> Config:
    """Return the configuration with fixed ports, so that a restarted node listens where it did before."""
    replace = msgspec.structs.replace
    return replace(config, p2p=replace(config.p2p, port=p2p), rpc=replace(config.rpc, port=rpc))


def read_ports(path: Path) -> dict[str, int]:
    """Return the ports that a node published. Raises `Refused` (`config.missing`) if it has not started yet."""
    raw = read_bounded(path, CONFIG_BYTES_MAX)
    try:
        return msgspec.json.decode(raw, type=dict[str, Port])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("config.malformed", f"{path}: {error}") from None


@cache
def fields_of(section_type: type[Section]) -> tuple[msgspec.structs.FieldInfo, ...]:
    """Return a section's fields.

    The result is cached, because it takes milliseconds and a command may load many files.
    """
    return msgspec.structs.fields(section_type)


def _section(
    file: TomlFile,
    section_name: str,
    section_type: type[Section],
    values: dict[str, Any],
    environment: Mapping[str, str],
) -> Any:
    """Build one section. The file's values are validated before the overrides, so that an error names the right
    source.
    """
    section = _convert(file.place, section_name, values, section_type) if values else section_type()
    if not any(variable.startswith(variable_of(section_name, "")) for variable in environment):
        return section  # Inspecting the fields' types takes a millisecond for each section.
    for field in fields_of(section_type):
        variable = variable_of(section_name, field.name)
        if variable not in environment or field.name in TABLE_LISTS:
            continue
        try:
            values[field.name] = value_of(field, environment[variable])
        except msgspec.ValidationError as error:
            raise Refused("config.invalid_value", f"environment: {variable}: {_message_of(error)}") from None
    return _convert(lambda key: "environment", section_name, values, section_type)


def value_of(field: msgspec.structs.FieldInfo, text: str) -> Any:
    """Parse a key's value from text, with commas between list items. Raises msgspec.ValidationError."""
    is_list = isinstance(field.default_factory, type) and issubclass(field.default_factory, list)
    return msgspec.convert(_items_of(text) if is_list else text, field.type, strict=False)


def _items_of(text: str) -> Any:
    """Parse a TOML array, or items with commas between them. Only an IPv6 address may begin with a bracket."""
    if not re.match(r"\s*\[(?![0-9a-fA-F.]*:[0-9a-fA-F.]*:)", text):
        return [part.strip() for part in text.split(",") if part.strip()]
    try:
        return tomllib.loads(f"items = {text}")["items"]
    except tomllib.TOMLDecodeError, RecursionError:
        raise msgspec.ValidationError('Expected a list such as a,b or ["a", "b"]') from None


def _convert[T: Section](
    locate: Callable[[str], str], section: str, values: dict[str, Any], section_type: type[T]
) -> T:
    """Validate a table as a section. `locate` maps a key's full path to its location, for error messages."""
    known_keys = set(section_type.__struct_fields__)
    prefix = f"[{section}] " if section else ""
    for key in values:
        if key not in known_keys:
            key_names = ", ".join(sorted(known_keys))
            raise Refused(
                "config.unknown_key",
                f"{locate(_path(section, key))}: {prefix}{key}: expected one of {key_names}",
            )
    try:
        return from_json_value(values, section_type)
    except msgspec.ValidationError as error:
        message = str(error)
        path_match = re.search(r" - at `\$\.?(.*)`$", message)
        key = path_match[1] if path_match else ""
        location = locate(_path(section, key))
        raise Refused("config.invalid_value", f"{location}: {prefix}{key}: {_message_of(error)}") from None


def _path(section: str, key: str) -> str:
    return f"{section}.{key}".strip(".")


def _message_of(error: msgspec.ValidationError) -> str:
    return str(error).split(" - at `", 1)[0]


def variable_of(section: str, key: str) -> str:
    """Return the name of the environment variable that overrides a key."""
    return f"{ENVIRONMENT_PREFIX}{section}_{key}".upper()


def _reject_unknown_variables(environment: Mapping[str, str]) -> None:
    """Reject environment variables that start with a section's prefix but match none of its keys."""
    prefixes = tuple(variable_of(section_name, "") for section_name in SECTIONS)
    for variable in sorted(environment):
        if variable.startswith(prefixes) and variable not in _known_variables():
            raise Refused("config.unknown_key", f"environment: {variable}: no such key")


@cache
def _known_variables() -> frozenset[str]:
    return frozenset(
        variable_of(section_name, field)
        for section_name, section_type in SECTIONS.items()
        for field in section_type.__struct_fields__
        if field not in TABLE_LISTS
    )


def _check_constraints(file: TomlFile, config: Config) -> None:
    """Validate the constraints that involve several keys."""
    if config.consensus.view_timeout_max_ms < config.consensus.view_timeout_ms:
        raise Refused(
            "config.invalid_value",
            f"{file.place('consensus.view_timeout_max_ms')}: [consensus] view_timeout_max_ms: expected at least "
            f"view_timeout_ms, {config.consensus.view_timeout_ms}",
        )
    custodian = config.custodian
    sources = [
        source
        for source in (custodian.passphrase_file, custodian.passphrase_command, custodian.pkcs11_module)
        if source
    ]
    if len(sources) > 1 or bool(custodian.pkcs11_module) != bool(custodian.pkcs11_token):
        raise Refused(
            "config.invalid_value",
            f"{file.place('custodian')}: [custodian]: expected at most one of passphrase_file, passphrase_command, "
            "and pkcs11_module with pkcs11_token",
        )
    directory_roles = set().union(*roles_by_group(config.login.group_roles).values())
    for key, role in (("reviewers", "console.reviewer"), ("privacy_officers", "privacy-officer")):
        if getattr(config.gateway, key) and role in directory_roles:
            raise Refused(
                "config.invalid_value",
                f"{file.place(f'gateway.{key}')}: [gateway] {key}: expected none, because a group gives {role}",
            )
    if bool(config.rpc.tls_certificate) != bool(config.rpc.tls_key):
        raise Refused(
            "config.invalid_value",
            f"{file.place('rpc.tls_certificate')}: [rpc] tls_certificate and tls_key: expected both, or neither",
        )


def _deduplicate(path: Path, peers_path: Path, peers: list[Peer]) -> list[Peer]:
    """Deduplicate peers by key. Rejects conflicting addresses and more than PEERS_MAX peers."""
    peers_by_key: dict[bytes, Peer] = {}
    for peer in peers:
        first_peer = peers_by_key.setdefault(peer.key, peer)
        if first_peer.address != peer.address:
            raise Refused(
                "config.invalid_value",
                f"{path}: [p2p] peers: {peer.key.hex()[:16]}… has two addresses, "
                f"{first_peer.address} and {peer.address}; keep only one of them in this file and {peers_path}",
            )
    if len(peers_by_key) > PEERS_MAX:
        raise Refused(
            "config.invalid_value",
            f"{path}: [p2p] peers and the peers file: {len(peers_by_key)} nodes; expected at most {PEERS_MAX}",
        )
    return list(peers_by_key.values())


def _peer_lines(peer: Peer) -> list[str]:
    lines = [f'key = "{peer.key.hex()}"', f"address = {toml_of(peer.address)}"]
    return [*lines, f"name = {toml_of(peer.name)}"] if peer.name else lines


def _section_lines(section_type: type[Section], values: Mapping[str, Any]) -> list[str]:
    lines: list[str] = []
    for field in fields_of(section_type):
        if field.name in TABLE_LISTS:
            continue
        default = field.default_factory() if callable(field.default_factory) else field.default
        lines.append(f"# {_description(field.type)}")
        if field.name in values:
            lines.append(f"{field.name} = {toml_of(values[field.name])}")
        else:
            lines.append(f"# {field.name} = {toml_of(default)}")
    return lines


def _table_lines(section_name: str, values: Mapping[str, Any]) -> list[str]:
    """Format a section's lists of tables, such as `[[intake.hl7_senders]]`, which must follow its other keys."""
    lines: list[str] = []
    for list_name in sorted(TABLE_LISTS & values.keys()):
        for table in values[list_name]:
            lines += ["", f"[[{section_name}.{list_name}]]"]
            lines += [f"{key} = {toml_of(value)}" for key, value in table.items()]
    return lines


def _description(type_hint: Any) -> str:
    """Return a key's description and limits from its annotations."""
    sentence, low, high = "", None, None
    for meta in getattr(type_hint, "__metadata__", ()):
        sentence = meta.description or sentence
        low = meta.ge if meta.ge is not None else low
        high = meta.le if meta.le is not None else high
    if low is not None and high is not None:
        return f"{sentence} {low} to {high}."
    return sentence if low is None else f"{sentence} At least {low}."


def toml_of(value: Any) -> str:
    """Format a value as TOML."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    if isinstance(value, list | tuple):
        return "[" + ", ".join(toml_of(item) for item in value) + "]"
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_toml_key(key)} = {toml_of(item)}" for key, item in value.items()) + "}"
    if isinstance(value, float | date):
        return str(value)
    raise TypeError(f"no TOML form for {type(value).__name__}")


def toml_document(table: Mapping[str, Any], keys: Sequence[str] = ()) -> str:
    """Format a document as TOML. `keys` is the path of a nested table."""
    values = {key: value for key, value in table.items() if not isinstance(value, Mapping)}
    lines = [f"\n[{'.'.join(map(_toml_key, keys))}]\n"] if keys and (values or not table) else []
    for key, value in values.items():
        text = toml_of(value)
        if isinstance(value, list | tuple) and any(isinstance(item, Mapping) for item in value):
            text = "[\n" + "".join(f"  {toml_of(item)},\n" for item in value) + "]"
        lines.append(f"{_toml_key(key)} = {text}\n")
    lines += [toml_document(value, [*keys, key]) for key, value in table.items() if key not in values]
    return "".join(lines)


def _toml_key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else toml_of(key)
