"""What a node is told before it starts: one TOML file, single values overridden by the environment, one frozen Config.

Each key's bounds and its sentence stand once, in the section's Struct: reading checks them, `write_config` prints
them into the file that `node init` makes. A key that nobody knows is refused rather than ignored: a misspelt limit
would be no limit. `CONSILIUM_<SECTION>_<KEY>` overrides a key (lists with commas); relative paths start at the file's
own folder. A port of 0 is asked from the system, and the node writes what it got to `ports.json`.

Source: TOML 1.0, toml.io.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Final, TypeVar, get_type_hints

import msgspec
from msgspec import Meta

from consilium.client.rpc.values import from_json_value
from consilium.config.sections import PEERS_MAX, SECTIONS, Config, Peer, Port, Section
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import TomlFile, read_toml
from consilium.runtime.files import read_bounded, write_atomically

__all__ = [
    "Config",
    "Peer",
    "load_config",
    "read_peers",
    "read_ports",
    "write_config",
    "write_peers",
    "write_ports",
]

CONFIG_BYTES_MAX: Final = 256 * 1024
ENVIRONMENT_PREFIX: Final = "CONSILIUM_"

_T = TypeVar("_T", bound=Section)


class _PeersFile(Section, frozen=True):
    peers: Annotated[list[Peer], Meta(max_length=PEERS_MAX)] = msgspec.field(default_factory=list)


def load_config(path: Path, environment: Mapping[str, str] = os.environ) -> Config:
    """Read the file, then the environment. Raises Refused `config.*`: file, key and what was expected."""
    file = read_toml(path, CONFIG_BYTES_MAX)
    document = file.document
    unknown = sorted(document.keys() - SECTIONS.keys())
    if unknown:
        known = ", ".join(f"[{name}]" for name in SECTIONS)
        raise Refused(
            "config.unknown_key", f"{file.place(unknown[0])}: {unknown[0]}: expected one of {known}"
        )
    given: dict[str, dict[str, Any]] = {}
    for name in SECTIONS:
        section = document.get(name, {})
        if not isinstance(section, dict):
            raise Refused("config.invalid_value", f"{file.place(name)}: {name}: expected a table, [{name}]")
        given[name] = dict(section)
    sections = {name: _section(file, name, kind, given[name], environment) for name, kind in SECTIONS.items()}
    _refuse_strays(environment)
    config = Config(folder=path.resolve().parent, **sections)
    _check_whole(file, config)
    extra = read_peers(config.peers_path) if config.peers_path.exists() else []
    peers = _without_repetition(path, [*config.p2p.peers, *extra])
    rpc = config.rpc
    if rpc.tls_certificate:
        certificate, key = (str(config.folder / name) for name in (rpc.tls_certificate, rpc.tls_key))
        rpc = msgspec.structs.replace(rpc, tls_certificate=certificate, tls_key=key)
    return msgspec.structs.replace(config, p2p=msgspec.structs.replace(config.p2p, peers=peers), rpc=rpc)


def read_peers(path: Path) -> list[Peer]:
    """The peers of a peers file. Raises Refused `config.*`."""
    file = read_toml(path, CONFIG_BYTES_MAX)
    return _convert(file.place, "", file.document, _PeersFile).peers


def write_peers(path: Path, peers: Sequence[Peer]) -> None:
    """Write a peers file in one step: a reader sees the old one or the new one."""
    lines = [
        "# The other nodes of the network. Written by consilium; edits are kept until it is written again."
    ]
    for peer in peers:
        lines += ["", "[[peers]]", *_peer_lines(peer)]
    write_atomically(path, ("\n".join(lines) + "\n").encode())


def write_config(path: Path, given: Mapping[str, Mapping[str, Any]], peers: Sequence[Peer] = ()) -> None:
    """Write a commented file: the given values as they are, every other key as a comment with its default.

    Raises Refused `config.*` where the values would not load, and FileExistsError where there is a file already.
    """
    if path.exists():
        raise FileExistsError(f"{path} exists")
    for name, values in given.items():
        if name not in SECTIONS:
            raise Refused("config.unknown_key", f"{path}: {name}")
        _convert(lambda key: str(path), name, dict(values), SECTIONS[name])
    lines = [
        "# A Consilium node. Lines that start with # show the defaults.",
        f"# {ENVIRONMENT_PREFIX}<SECTION>_<KEY> in the environment overrides a key.",
    ]
    for name, kind in SECTIONS.items():
        lines += ["", f"# {(kind.__doc__ or '').strip()}", f"[{name}]"]
        lines += _section_lines(kind, given.get(name, {}))
    for peer in peers:
        lines += ["", "[[p2p.peers]]", *_peer_lines(peer)]
    write_atomically(path, ("\n".join(lines) + "\n").encode())


def write_ports(config: Config, ports: Mapping[str, int]) -> None:
    """Tell other programs of this machine which ports the node got, e.g. `{"p2p": 40123, "rpc": 40124}`."""
    write_atomically(config.ports_path, json.dumps(dict(ports)).encode() + b"\n")


def with_ports(config: Config, p2p: int, rpc: int) -> Config:
    """The configuration of a node that is to listen where it did before."""
    replace = msgspec.structs.replace
    return replace(config, p2p=replace(config.p2p, port=p2p), rpc=replace(config.rpc, port=rpc))


def read_ports(path: Path) -> dict[str, int]:
    """The ports that a node wrote. Raises Refused `config.missing` while it has not started yet."""
    raw = read_bounded(path, CONFIG_BYTES_MAX)
    try:
        return msgspec.json.decode(raw, type=dict[str, Port])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("config.malformed", f"{path}: {error}") from None


@cache
def fields_of(kind: type[Section]) -> tuple[msgspec.structs.FieldInfo, ...]:
    """A section's keys. To find them takes milliseconds, and one command may read many configurations."""
    return msgspec.structs.fields(kind)


def _section(
    file: TomlFile, name: str, kind: type[Section], given: dict[str, Any], environment: Mapping[str, str]
) -> Any:
    """One section: the file's values checked first, so that an error names where it stands."""
    _convert(file.place, name, given, kind)
    for field in fields_of(kind):
        variable = variable_of(name, field.name)
        if variable not in environment or field.name == "peers":
            continue
        try:
            given[field.name] = value_of(field, environment[variable])
        except msgspec.ValidationError as error:
            raise Refused("config.invalid_value", f"environment: {variable}: {_sentence(error)}") from None
    return _convert(lambda key: "environment", name, given, kind)


def value_of(field: msgspec.structs.FieldInfo, text: str) -> Any:
    """A key's value from plain text; a list has commas. Raises msgspec.ValidationError."""
    is_list = isinstance(field.default_factory, type) and issubclass(field.default_factory, list)
    value: Any = [item.strip() for item in text.split(",") if item.strip()] if is_list else text
    return msgspec.convert(value, field.type, strict=False)


def _convert(place: Callable[[str], str], section: str, given: dict[str, Any], kind: type[_T]) -> _T:
    """`place` says where a key stands, by its whole path."""
    known = set(kind.__struct_fields__)
    prefix = f"[{section}] " if section else ""
    for key in given:
        if key not in known:
            expected = ", ".join(sorted(known))
            raise Refused(
                "config.unknown_key",
                f"{place(_path(section, key))}: {prefix}{key}: expected one of {expected}",
            )
    try:
        return from_json_value(given, kind)
    except msgspec.ValidationError as error:
        sentence = str(error)
        where = re.search(r" - at `\$\.?(.*)`$", sentence)
        key = where[1] if where else ""
        at = place(_path(section, key))
        raise Refused("config.invalid_value", f"{at}: {prefix}{key}: {_sentence(error)}") from None


def _path(section: str, key: str) -> str:
    return f"{section}.{key}".strip(".")


def _sentence(error: msgspec.ValidationError) -> str:
    return str(error).split(" - at `", 1)[0]


def variable_of(section: str, key: str) -> str:
    """What overrides a key in the environment."""
    return f"{ENVIRONMENT_PREFIX}{section}_{key}".upper()


def _refuse_strays(environment: Mapping[str, str]) -> None:
    """A variable that names a section but none of its keys is a misspelling."""
    known = {
        variable_of(name, field)
        for name, kind in SECTIONS.items()
        for field in kind.__struct_fields__
        if field != "peers"
    }
    prefixes = tuple(f"{ENVIRONMENT_PREFIX}{name}_".upper() for name in SECTIONS)
    for variable in sorted(environment):
        if variable.startswith(prefixes) and variable not in known:
            raise Refused("config.unknown_key", f"environment: {variable}: no such key")


def _check_whole(file: TomlFile, config: Config) -> None:
    """What concerns several keys."""
    if config.consensus.view_timeout_max_ms < config.consensus.view_timeout_ms:
        raise Refused(
            "config.invalid_value",
            f"{file.place('consensus.view_timeout_max_ms')}: [consensus] view_timeout_max_ms: expected at least "
            f"view_timeout_ms, {config.consensus.view_timeout_ms}",
        )
    if bool(config.rpc.tls_certificate) != bool(config.rpc.tls_key):
        raise Refused(
            "config.invalid_value",
            f"{file.place('rpc.tls_certificate')}: [rpc] tls_certificate and tls_key: expected both, or neither",
        )


def _without_repetition(path: Path, peers: list[Peer]) -> list[Peer]:
    """One entry per key, PEERS_MAX in all; two that contradict each other are refused."""
    by_key: dict[bytes, Peer] = {}
    for peer in peers:
        known = by_key.setdefault(peer.key, peer)
        if known.address != peer.address:
            raise Refused(
                "config.invalid_value",
                f"{path}: [p2p] peers: {peer.key.hex()[:16]}… has two addresses, {known.address} and {peer.address}",
            )
    if len(by_key) > PEERS_MAX:
        raise Refused(
            "config.invalid_value",
            f"{path}: [p2p] peers and the peers file: {len(by_key)} nodes; expected at most {PEERS_MAX}",
        )
    return list(by_key.values())


def _peer_lines(peer: Peer) -> list[str]:
    lines = [f'key = "{peer.key.hex()}"', f"address = {toml_of(peer.address)}"]
    return [*lines, f"name = {toml_of(peer.name)}"] if peer.name else lines


def _section_lines(kind: type[Section], given: Mapping[str, Any]) -> list[str]:
    hints = get_type_hints(kind, include_extras=True)
    lines: list[str] = []
    for field in fields_of(kind):
        if field.name == "peers":
            continue
        default = field.default_factory() if callable(field.default_factory) else field.default
        lines.append(f"# {_description(hints[field.name])}")
        if field.name in given:
            lines.append(f"{field.name} = {toml_of(given[field.name])}")
        else:
            lines.append(f"# {field.name} = {toml_of(default)}")
    return lines


def _description(hint: Any) -> str:
    """The key's sentence and bounds, from all its annotations."""
    sentence, low, high = "", None, None
    for meta in getattr(hint, "__metadata__", ()):
        sentence = meta.description or sentence
        low = meta.ge if meta.ge is not None else low
        high = meta.le if meta.le is not None else high
    if low is not None and high is not None:
        return f"{sentence} {low} to {high}."
    return sentence if low is None else f"{sentence} At least {low}."


def toml_of(value: Any) -> str:
    """A value as it stands in a file."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    if isinstance(value, list | tuple):
        return "[" + ", ".join(toml_of(item) for item in value) + "]"
    raise TypeError(f"no TOML form for {type(value).__name__}")
