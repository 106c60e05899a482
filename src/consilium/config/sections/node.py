"""The sections that configure a node's connections and its part in the ledger."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from consilium.client.rpc.values import Hex32
from consilium.config.sections.values import (
    GATEWAY_WORKERS_MAX,
    HTTP_URL,
    Host,
    Port,
    Section,
    Text,
    host_and_port,
    time_zone_of,
)

PEERS_MAX: Final = 256
LISTENERS_MIN: Final = 2
LISTENERS_MAX: Final = 8


class Peer(Section, frozen=True):
    """Another node's public key and address."""

    key: Annotated[Hex32, Meta(description="The node's public key, 64 hexadecimal digits.")]
    address: Annotated[str, Meta(max_length=300, description='"host:port", or "[IPv6]:port".')]
    name: Annotated[str, Meta(max_length=64, description="A display name.")] = ""

    def __post_init__(self) -> None:
        host_and_port(self.address)

    @property
    def host(self) -> str:
        """The address's host."""
        return host_and_port(self.address)[0]

    @property
    def port(self) -> int:
        """The address's port."""
        return host_and_port(self.address)[1]


class NodeSection(Section, frozen=True):
    """The node's name, role and file locations."""

    name: Annotated[
        str, Meta(min_length=1, max_length=64, description="The display name in logs and status output.")
    ] = "node"
    role: Annotated[
        Literal["validator", "observer", "remote"],
        Meta(
            description="A validator votes. An observer follows the chain and serves requests. A remote member has "
            "no copy of the ledger, and runs only a gateway (docs/guides/operators/remote-member.md)."
        ),
    ] = "validator"
    listeners: Annotated[
        list[Annotated[str, Meta(max_length=300, pattern="^https?://[^/@?#]+/?$")]],
        Meta(
            max_length=LISTENERS_MAX,
            description="For a remote member, the URLs of the portal listeners of at least two validators.",
        ),
    ] = []
    listeners_ca_file: Annotated[
        str, Meta(description="The PEM certificates that verify those listeners. Empty: the public CAs.")
    ] = ""
    erasure_check_s: Annotated[
        int,
        Meta(ge=1, le=86_400, description="How often a remote member asks whether its patients are erased."),
    ] = 600
    data_dir: Annotated[
        Text, Meta(description="The folder for the chain, vote log, vault and ports.json.")
    ] = "data"
    key_file: Annotated[Text, Meta(description="The node's Ed25519 key; mode 0600.")] = "node.key"
    encrypt_key: Annotated[
        bool, Meta(description="Whether the node encrypts its key file with the wallet when it starts.")
    ] = False
    genesis_file: Annotated[Text, Meta(description="The network's genesis document.")] = "genesis.json"
    checking_processes: Annotated[
        int,
        Meta(
            ge=0,
            le=GATEWAY_WORKERS_MAX,
            description="The number of processes that verify client signatures. 0 uses threads instead.",
        ),
    ] = 1
    time_zone: Annotated[
        str,
        Meta(
            max_length=64,
            description='The institution\'s time zone, such as "Europe/Berlin". It applies to times that arrive '
            "without one. Empty: unknown, so such times keep only their date.",
        ),
    ] = ""
    strict: Annotated[
        bool,
        Meta(
            description="Whether the node and its gateways refuse to start with unsafe settings, and apply the rules "
            "for production (docs/guides/operators/strict-mode.md)."
        ),
    ] = False
    require_hybrid_calls: Annotated[
        bool,
        Meta(
            description="Whether the node refuses relayed calls and requests for private data that lack post-quantum "
            "encryption, which programs before version 0.5.0 send."
        ),
    ] = False
    require_hybrid_tls: Annotated[
        bool,
        Meta(
            description="Whether the node, gateway and connector refuse every TLS connection that lacks the "
            "post-quantum key exchange X25519MLKEM768. This needs OpenSSL 3.5 or newer."
        ),
    ] = False

    def __post_init__(self) -> None:
        time_zone_of(self.time_zone)
        if self.is_remote and len({url.rstrip("/").lower() for url in self.listeners}) < LISTENERS_MIN:
            raise ValueError("a remote member needs the listeners of at least two validators")

    @property
    def is_remote(self) -> bool:
        """Whether the member works without a copy of the ledger."""
        return self.role == "remote"


class P2pSection(Section, frozen=True):
    """The peer-to-peer listener and the peers that this node connects to."""

    host: Annotated[
        Host,
        Meta(
            description='The address to listen on for peers. "::" means all IPv4 and IPv6 addresses, and "0.0.0.0" '
            "all IPv4 addresses."
        ),
    ] = "localhost"
    port: Annotated[Port, Meta(description="0 asks the system for a free port.")] = 0
    peers_file: Annotated[
        Text, Meta(description="An optional file with more peers, as [[peers]] tables.")
    ] = "peers.toml"
    peers: Annotated[list[Peer], Meta(max_length=PEERS_MAX, description="The other nodes.")] = []


class RpcSection(Section, frozen=True):
    """The JSON-RPC server for the institution's own programs."""

    host: Annotated[
        Host,
        Meta(
            description="The address to listen on, as in [p2p]. Set tls_certificate unless it is localhost."
        ),
    ] = "localhost"
    port: Annotated[Port, Meta(description="0 asks the system for a free port.")] = 0
    portal_host: Annotated[Host, Meta(description="The address on which the portal listener listens.")] = (
        "localhost"
    )
    portal_port: Annotated[
        Port,
        Meta(
            description="The port of the portal listener, which is safe to expose to the internet "
            "(docs/guides/operators/portal-listener.md). 0: disabled."
        ),
    ] = 0
    token_file: Annotated[
        Text, Meta(description="The file with the bearer token for privileged methods; mode 0600.")
    ] = "rpc.token"
    require_token: Annotated[
        bool,
        Meta(
            description="Show the whole ledger and the metrics only to callers with the token. Others get the portal "
            "listener's answers (docs/guides/operators/portal-listener.md)."
        ),
    ] = False
    tls_certificate: Annotated[
        str, Meta(max_length=1_024, description="The PEM certificate chain. Empty: plain HTTP.")
    ] = ""
    tls_key: Annotated[str, Meta(max_length=1_024, description="The certificate's PEM private key.")] = ""
    hosts: Annotated[
        list[Host],
        Meta(
            max_length=64,
            description="Host names by which clients may call this node. Loopback and IPs always work.",
        ),
    ] = []
    cors_origins: Annotated[
        list[Host],
        Meta(
            max_length=64,
            description='Web origins whose pages may call this node, such as "https://portal.example".',
        ),
    ] = []
    connections_max: Annotated[int, Meta(ge=1, le=65_536, description="The most concurrent connections.")] = (
        512
    )
    in_flight_max: Annotated[
        int, Meta(ge=1, le=65_536, description="The most concurrent calls across all connections.")
    ] = 1_024
    connection_in_flight_max: Annotated[
        int, Meta(ge=1, le=4_096, description="The most pending requests per WebSocket.")
    ] = 64
    batch_requests_max: Annotated[
        int, Meta(ge=1, le=1_000, description="The most requests in one batch.")
    ] = 50
    body_bytes_max: Annotated[
        int,
        Meta(
            ge=1_024,
            le=256 * 1024 * 1024,
            description="The largest request body or WebSocket message, in bytes.",
        ),
    ] = 16 * 1024 * 1024
    subscriptions_max: Annotated[
        int, Meta(ge=1, le=256, description="The most subscriptions per WebSocket.")
    ] = 16
    slow_subscriber_timeout_ms: Annotated[
        int,
        Meta(
            ge=10,
            le=600_000,
            description="A subscriber is disconnected if a write to it takes longer than this.",
        ),
    ] = 10_000


class ConsensusSection(Section, frozen=True):
    """Consensus timeouts. They may differ between nodes, and safety never depends on them."""

    view_timeout_ms: Annotated[
        int,
        Meta(
            ge=20,
            le=60_000,
            description="How long this node waits for the primary before requesting a view change.",
        ),
    ] = 600
    view_timeout_max_ms: Annotated[
        int,
        Meta(
            ge=20,
            le=600_000,
            description="The limit to which the view timeout can grow on a slow network.",
        ),
    ] = 10_000
    clock_skew_max_ms: Annotated[
        int,
        Meta(
            ge=10,
            le=600_000,
            description="How far a block proposal's time may differ from this node's clock.",
        ),
    ] = 2_000


class SyncSection(Section, frozen=True):
    """How a node catches up: block by block, or from a state snapshot (docs/internals/snapshots.md)."""

    mode: Annotated[
        Literal["auto", "blocks"],
        Meta(
            description="auto: use a snapshot if the peers have pruned or `snapshot_gap` applies. blocks: never."
        ),
    ] = "auto"
    snapshot_gap: Annotated[
        int,
        Meta(
            ge=0,
            description="An empty node without a wallet uses a snapshot if it is more than this many blocks behind.",
        ),
    ] = 10_000
    fetch_events: Annotated[
        bool,
        Meta(description="Whether an observer without a wallet also fetches the events before its snapshot."),
    ] = False
    trusted_header: Annotated[
        str,
        Meta(
            pattern="^([0-9a-f]{64})?$",
            description="The hash of a header that a snapshot's chain must contain. Empty: trust only the genesis.",
        ),
    ] = ""


class MempoolSection(Section, frozen=True):
    """The pool of pending transactions at this node."""

    transactions_max: Annotated[
        int, Meta(ge=1, le=1_000_000, description="The most pending transactions.")
    ] = 4_096
    bytes_max: Annotated[
        int,
        Meta(
            ge=1024 * 1024, le=2**32, description="The largest total size of pending transactions, in bytes."
        ),
    ] = 64 * 1024 * 1024
    batch_delay_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=10_000,
            description="How long a batch waits to fill after the previous one. The delay grows under load.",
        ),
    ] = 5


class WitnessesSection(Section, frozen=True):
    """Checkpoints that outside witnesses cosign and an authority timestamps (docs/guides/operators/witnesses.md)."""

    origin: Annotated[
        str,
        Meta(
            max_length=128,
            pattern=r"^[A-Za-z0-9._/-]*\Z",
            description='The name of this institution\'s log, such as "north.example.org/consilium". The node appends '
            "the chain id. Empty: no checkpoints.",
        ),
    ] = ""
    log_key_file: Annotated[Text, Meta(description="The Ed25519 seed that signs checkpoints; mode 0600.")] = (
        "checkpoint.key"
    )
    policy_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="A C2SP policy with the keys and URLs of the witnesses, and their quorum. Empty: no witnesses.",
        ),
    ] = ""
    interval_ms: Annotated[
        int,
        Meta(ge=100, le=86_400_000, description="The time between checkpoints. Use the same on all nodes."),
    ] = 600_000
    timeout_ms: Annotated[
        int,
        Meta(ge=10, le=120_000, description="The time limit of one request to a witness or the authority."),
    ] = 10_000
    timestamp_url: Annotated[
        str,
        Meta(
            max_length=1_024, description="The URL of an RFC 3161 time-stamp authority. Empty: no timestamps."
        ),
    ] = ""
    timestamp_ca_file: Annotated[
        str, Meta(max_length=1_024, description="A PEM file with the root certificates of that authority.")
    ] = ""
    timestamp_interval_ms: Annotated[
        int, Meta(ge=100, le=31 * 86_400_000, description="The time between timestamps.")
    ] = 86_400_000

    def __post_init__(self) -> None:
        if self.timestamp_url and not (HTTP_URL.fullmatch(self.timestamp_url) and self.timestamp_ca_file):
            raise ValueError(
                "Expected an http or https URL as timestamp_url, together with timestamp_ca_file"
            )
        if (self.policy_file or self.timestamp_url) and not self.origin:
            raise ValueError("Expected an origin, because policy_file or timestamp_url is set")


RPC_RELOADABLE_KEYS: Final = (
    "tls_certificate",
    "tls_key",
    "hosts",
    "cors_origins",
    "connections_max",
    "in_flight_max",
    "connection_in_flight_max",
    "batch_requests_max",
    "subscriptions_max",
    "slow_subscriber_timeout_ms",
)
"""The `[rpc]` keys that a running server can apply without a restart."""
