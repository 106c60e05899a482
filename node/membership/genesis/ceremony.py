"""The genesis ceremony. Each institution generates its own keys and shares only a public founding card.

A *founding card* holds the node's key and address and the wallet's public keys. Both keys sign it, which proves
possession. From the same cards, name, time and applications, every founder builds the same genesis and compares its
chain id. Each then adds the genesis and peer addresses to its node folder and creates the stores. Founders also
agree on `terms`: credential issuers, authorities and network settings.

A node's folder holds `consilium.toml`, `node.key`, `institution.wallet`, `rpc.token` and `card.json`. After
joining, it also holds `genesis.json`, `peers.toml` and the stores under `data`.
"""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit import plugins
from consilium.client import wallet as wallets
from consilium.client.crypto import group
from consilium.client.format_version import refuse_newer
from consilium.client.rpc.values import (
    Hex32,
    Hex64,
    decode_json,
    encode_json,
)
from consilium.config.layout import CARD_FILE, CONFIG_FILE, WALLET_FILE
from consilium.config.loader import Config, Peer, load_config, read_peers, write_config, write_peers
from consilium.config.sections.values import host_and_port
from consilium.contracts.kernel.settings import DEFAULTS
from consilium.contracts.network import rules
from consilium.contracts.people import identity
from consilium.contracts.registry import SHARED, operation
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import (
    GENESIS_BYTES_MAX,
    GENESIS_VERSION,
    Genesis,
    genesis_from_json,
    genesis_to_json,
)
from consilium.ledger.transaction import Operation, identity_of
from consilium.ledger.validators import VALIDATORS_MAX, Validator
from consilium.node.membership.genesis.terms import NO_CHANGES, NO_TERMS, Terms
from consilium.runtime import files
from consilium.runtime.edited_files import json_fault, read_edited

CARD_FORMAT: Final = "consilium-card/1"
CARD_BYTES_MAX: Final = 16 * 1024
NAME_CHARS_MAX: Final = 64
INSTITUTION_ROLE: Final = "institution"

_CARD_TAG: Final = Tag("consilium/founding-card/1")


class FoundingCard(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An institution's signed public keys and node address. `node_proof` and `proof` are signatures over `digest`."""

    format: str
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX)]
    address: Annotated[str, msgspec.Meta(max_length=300)]
    node_key: Hex32
    key: Hex32
    encryption_key: Hex32
    author_point: Hex32
    node_proof: Hex64
    proof: Hex64

    @property
    def institution(self) -> bytes:
        """The institution's identity (16 bytes)."""
        return identity_of(self.key)

    @property
    def digest(self) -> Digest:
        """The digest that both keys sign."""
        return _card_digest(
            self.name, self.address, self.node_key, self.key, self.encryption_key, self.author_point
        )

    @property
    def peer(self) -> Peer:
        """The peer entry with which other nodes connect to this one."""
        return Peer(key=self.node_key, address=self.address, name=self.name)


@dataclass(frozen=True, slots=True)
class NodeEndpoints:
    """A node's listening addresses, advertised address and role."""

    address: str
    p2p: tuple[str, int]
    rpc: tuple[str, int] = ("127.0.0.1", 0)
    role: str = "validator"
    settings: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """Further keys for the configuration, by section."""


def make_folder(
    folder: Path,
    name: str,
    endpoints: NodeEndpoints,
    passphrase: str,
    *,
    passphrase_file: str = "",
    cost: wallets.Cost = wallets.STANDARD,
    root: bytes | None = None,
) -> FoundingCard:
    """Create an institution's keys, wallet, token, configuration and founding card in a new or empty folder.

    `passphrase_file` is relative to the folder; if it is empty, the node reads the passphrase from the environment.
    `root` is the wallet's secret root, and None generates one.

    Raises Refused `founding.folder_taken`, `founding.bad_address`, `wallet.*`, `config.*`.
    """
    check_address(endpoints.address)
    if not 1 <= len(name) <= NAME_CHARS_MAX:
        raise Refused("config.invalid_value", f"a name must have 1 to {NAME_CHARS_MAX} characters")
    make_empty(folder)
    node_key = files.create_node_key(folder / "node.key")
    if root is None:
        wallet = wallets.Wallet.create(name, INSTITUTION_ROLE)
    else:
        wallet = wallets.Wallet.of_root(root, name, INSTITUTION_ROLE)
    wallets.save(wallet, folder / WALLET_FILE, passphrase, cost)
    files.create_token(folder / "rpc.token")
    config_sections: dict[str, dict[str, Any]] = {
        "node": {"name": name, "role": endpoints.role},
        "p2p": {"host": endpoints.p2p[0], "port": endpoints.p2p[1]},
        "rpc": {"host": endpoints.rpc[0], "port": endpoints.rpc[1]},
        "custodian": {"wallet_file": WALLET_FILE, "passphrase_file": passphrase_file},
    }
    for section, values in endpoints.settings.items():
        config_sections.setdefault(section, {}).update(values)
    write_config(folder / CONFIG_FILE, config_sections)
    card = make_card(name, endpoints.address, node_key, wallet)
    files.write_atomically(folder / CARD_FILE, card_to_json(card))
    return card


def make_card(name: str, address: str, node_key: SigningKey, wallet: wallets.Wallet) -> FoundingCard:
    """Return a node's founding card, signed by the node key and the wallet's key."""
    public_keys = (
        Hex32(node_key.public),
        Hex32(wallet.signing.public),
        Hex32(wallet.encryption_public),
        Hex32(wallet.point),
    )
    digest = _card_digest(name, address, *public_keys)
    return FoundingCard(
        CARD_FORMAT,
        name,
        address,
        *public_keys,
        node_proof=Hex64(node_key.sign(digest)),
        proof=Hex64(wallet.signing.sign(digest)),
    )


def card_to_json(card: FoundingCard) -> bytes:
    """Encode a founding card as JSON."""
    return msgspec.json.format(encode_json(card), indent=2) + b"\n"


def read_card(path: Path) -> FoundingCard:
    """Read and validate a founding card.

    Raises Refused `config.*` (the file), `founding.bad_card`, `codec.newer_version`.
    """
    raw = read_edited(path, CARD_BYTES_MAX)
    refuse_newer(raw, f"{path}: the card", CARD_FORMAT)
    try:
        card = decode_json(raw, FoundingCard)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("founding.bad_card", f"{path}: {json_fault(raw, error)}") from None
    reason = card_fault(card)
    if reason is not None:
        raise Refused("founding.bad_card", f"{path}: {reason}")
    return card


def build_genesis(
    network_name: str, cards: Sequence[FoundingCard], time_ms: int, terms: Terms = NO_TERMS
) -> Genesis:
    """Build the genesis document for these founders. The order of the cards does not matter.

    Raises Refused `founding.bad_cards` for no cards, too many or duplicate keys, and `founding.bad_terms` for a
    role given to an institution that is not a founder.
    """
    if not 1 <= len(cards) <= VALIDATORS_MAX:
        raise Refused(
            "founding.bad_cards",
            f"got {len(cards)} cards, but a network needs 1 to {VALIDATORS_MAX} founders",
        )
    sorted_cards = sorted(cards, key=lambda card: card.node_key)
    for field_name in ("node_key", "key", "encryption_key", "address"):
        names_by_value: dict[object, str] = {}
        for card in sorted_cards:
            field_value = getattr(card, field_name)
            if field_value in names_by_value:
                raise Refused(
                    "founding.bad_cards",
                    f"{names_by_value[field_value]} and {card.name} have the same {field_name}",
                )
            names_by_value[field_value] = card.name
    founders = {card.institution for card in sorted_cards}
    for institution in (*terms.issuers, *terms.authorities, *(terms.providers or ())):
        if institution not in founders:
            raise Refused("founding.bad_terms", f"{institution.hex()} is not a founder")
    genesis = Genesis(
        GENESIS_VERSION,
        network_name,
        time_ms,
        [Validator(bytes(card.node_key), card.institution) for card in sorted_cards],
        [
            *(operation("identity.found", _founding(card, terms)) for card in sorted_cards),
            *_settings(sorted_cards, terms),
            *first_rules(terms.versions),
            *_sharing(founders, terms),
        ],
    )
    # The round trip enforces the wire limits here, rather than when a node starts.
    return codec.decode(codec.encode(genesis), Genesis, GENESIS_BYTES_MAX)


def join(
    folder: Path,
    genesis: Genesis,
    cards: Sequence[FoundingCard | Peer],
    environment: Mapping[str, str] = os.environ,
    *,
    newcomer: bool = False,
) -> Config:
    """Add the genesis file and peer addresses to a node folder. `init_stores` then creates its stores.

    Joining the same network again adds new cards and updates changed addresses. A `newcomer` joins an existing
    network and follows it until governance accepts its key. Raises Refused `founding.not_a_founder` if any other
    validator is not in the genesis, `founding.already_joined`, `config.*`.
    """
    config = load_config(folder / CONFIG_FILE, environment)
    own_key = files.load_node_public_key(config.key_path)
    has_genesis = files.exists(config.genesis_path)
    if has_genesis:
        existing_genesis = read_genesis(config.genesis_path)
        if existing_genesis.chain_id != genesis.chain_id:
            raise Refused(
                "founding.already_joined", f"{folder} belongs to {existing_genesis.chain_id.hex()[:16]}…"
            )
    # A node that joined earlier may have rotated its key since genesis.
    if (
        config.node.role == "validator"
        and not (newcomer or has_genesis)
        and own_key not in genesis.validator_set
    ):
        raise Refused("founding.not_a_founder", f"node key {own_key.hex()}")
    files.write_atomically(config.genesis_path, genesis_to_json(genesis))
    add_peers(config, [card.peer if isinstance(card, FoundingCard) else card for card in cards])
    return load_config(folder / CONFIG_FILE, environment)


def add_peers(config: Config, new_peers: Sequence[Peer]) -> None:
    """Write addresses to a node's peers file, replacing any entries with the same keys. Raises Refused `config.*`."""
    own_key = files.load_node_public_key(config.key_path)
    with files.exclusive_folder_lock(config.peers_path.parent):
        existing_peers = read_peers(config.peers_path) if files.exists(config.peers_path) else []
        peers = {peer.key: peer for peer in existing_peers} | {peer.key: peer for peer in new_peers}
        write_peers(config.peers_path, [peer for key, peer in peers.items() if key != own_key])


def has_joined(folder: Path, environment: Mapping[str, str] = os.environ) -> bool:
    """Return whether a folder already belongs to a network. Raises Refused `config.*`."""
    return files.exists(load_config(folder / CONFIG_FILE, environment).genesis_path)


def without_address(config: Config, genesis: Genesis) -> list[Validator]:
    """Return the founders whose addresses this node lacks, because their cards were not supplied."""
    known_keys = {
        files.load_node_public_key(config.key_path),
        *(bytes(peer.key) for peer in config.p2p.peers),
    }
    return [validator for validator in genesis.validator_set.validators if validator.key not in known_keys]


def read_genesis(path: Path) -> Genesis:
    """Read a genesis file. Raises Refused `config.*` (the file), `genesis.malformed`."""
    return genesis_from_json(read_edited(path, GENESIS_BYTES_MAX))


def make_empty(folder: Path) -> None:
    """Create the folder, or check that it is empty. Raises Refused `founding.folder_taken`."""
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with os.scandir(folder) as entries:
            has_entries = any(entries)
    except OSError as error:
        raise Refused("founding.folder_taken", f"{folder}: {error.strerror}") from None
    if has_entries:
        raise Refused("founding.folder_taken", f"{folder} is not empty")


def first_rules(chosen_versions: Mapping[str, int] = NO_CHANGES) -> list[Operation]:
    """Return the genesis operation that activates the chosen contract versions, and otherwise the newest ones."""
    versions = {
        contract.name: contract.version
        for contract in plugins.contracts()
        if not plugins.missing_libraries(contract)
    }
    versions |= {rules.SHARED: max(SHARED), **chosen_versions}
    active_rules = [rules.Rules(name, version) for name, version in versions.items() if version]
    return [operation("rules.found", rules.founded(active_rules))]


def _settings(cards: Sequence[FoundingCard], terms: Terms) -> list[Operation]:
    """Return the settings operation.

    A single founder cannot share sensitive compartments, so it needs a threshold of 1.
    """
    if terms.settings is not None:
        return [operation("settings.found", terms.settings)]
    if len(cards) > 1:
        return []
    return [operation("settings.found", msgspec.structs.replace(DEFAULTS, sensitive_threshold_min=1))]


def _sharing(founders: set[bytes], terms: Terms) -> list[Operation]:
    """Return the operation that sets the default for sharing, if the founders have chosen one."""
    rule = terms.sharing_rule(founders)
    if rule is None:
        return []
    if terms.versions.get(rules.SHARED, max(SHARED)) < rules.SHARING_VERSION_MIN:
        raise Refused("founding.bad_terms", f"sharing needs protocol version {rules.SHARING_VERSION_MIN}")
    if not rule.providers:
        raise Refused(
            "founding.bad_terms", "sharing needs a provider, so list the founders that treat patients"
        )
    return [operation("sharing.found", rule)]


def _founding(card: FoundingCard, terms: Terms) -> identity.FoundInstitution:
    return identity.FoundInstitution(
        bytes(card.key), bytes(card.encryption_key), bytes(card.author_point), terms.roles(card.institution)
    )


def _card_digest(
    name: str, address: str, node_key: bytes, key: bytes, encryption_key: bytes, author_point: bytes
) -> Digest:
    parts = (name, address, bytes(node_key), bytes(key), bytes(encryption_key), bytes(author_point))
    return _CARD_TAG.digest(codec.encode(parts))


def card_fault(card: FoundingCard) -> str | None:
    """Return why a founding card is invalid, or None if it is valid."""
    if card.format != CARD_FORMAT:
        return f"its format is not {CARD_FORMAT!r}"
    try:
        host_and_port(card.address)
    except ValueError as error:
        return f"its address: {error}"
    if not group.is_point(card.author_point):
        return "its author_point is not a valid group element"
    digest = card.digest
    if not verify(card.node_key, digest, card.node_proof) or not verify(card.key, digest, card.proof):
        return "a signature does not verify: the card was changed"
    return None


def check_address(address: str) -> None:
    """Raise Refused `founding.bad_address` if other nodes could not connect to the address."""
    try:
        host, port = host_and_port(address)
    except ValueError as error:
        raise Refused("founding.bad_address", f"{address!r}: {error}") from None
    if not _is_dialable(host):
        raise Refused("founding.bad_address", f"{address!r}: this is not a valid host name or IP address")
    if port == 0:
        raise Refused("founding.bad_address", f"{address!r}: other nodes cannot dial port 0")


def _is_dialable(host: str) -> bool:
    try:
        if ":" in host:
            ipaddress.IPv6Address(host)
        else:
            host.encode("idna")  # The resolver does this too, and rejects an empty or an overlong label.
    except ValueError:
        return False
    return True
