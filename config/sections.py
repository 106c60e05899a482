"""The sections of a node's configuration: every key with its type, its bounds, its default and its sentence.

`config.py` reads files into these and refuses what does not fit; the file that `node init` writes is printed from
them.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from consilium.client.rpc.values import Hex32

PEERS_MAX: Final = 256
PORTS_FILE: Final = "ports.json"

_ADDRESS: Final = re.compile(r"(?:\[([0-9a-fA-F:.]{2,45})\]|([A-Za-z0-9._-]{1,253})):([0-9]{1,5})")
_RELAY: Final = re.compile(
    r"(turns?|stuns?):([A-Za-z0-9.-]{1,253}|\[[0-9a-fA-F:.]{2,45}\])(:[0-9]{1,5})?(\?transport=(udp|tcp))?"
)
_URL: Final = re.compile(r"https?://[^\s/?#]+(/[^\s?#]*)?")

Port = Annotated[int, Meta(ge=0, le=65_535)]
Text = Annotated[str, Meta(min_length=1, max_length=1_024)]
Host = Annotated[str, Meta(min_length=1, max_length=253)]


class Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A table of the file."""


class Peer(Section, frozen=True):
    """Another node: its public key, and where it listens."""

    key: Annotated[Hex32, Meta(description="The node's public key, 64 hexadecimal digits.")]
    address: Annotated[str, Meta(max_length=300, description='"host:port", or "[IPv6]:port".')]
    name: Annotated[str, Meta(max_length=64, description="A name for people.")] = ""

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
    """Who this node is, and where its files are."""

    name: Annotated[
        str, Meta(min_length=1, max_length=64, description="A name for people: logs, status.")
    ] = "node"
    role: Annotated[
        Literal["validator", "observer"],
        Meta(description="A validator votes; an observer follows and serves."),
    ] = "validator"
    data_dir: Annotated[Text, Meta(description="Chain, promise, vault and ports.json.")] = "data"
    key_file: Annotated[Text, Meta(description="The node's Ed25519 seed in hexadecimal; mode 0600.")] = (
        "node.key"
    )
    genesis_file: Annotated[Text, Meta(description="The network's genesis document.")] = "genesis.json"
    checking_processes: Annotated[
        int, Meta(ge=0, le=64, description="Processes that check clients' signatures. 0: threads do it.")
    ] = 1


class P2pSection(Section, frozen=True):
    """How nodes reach this one, and whom it dials."""

    host: Annotated[
        Host,
        Meta(
            description='The address to listen on for nodes. "::" is all, of IPv4 and IPv6; "0.0.0.0" all of IPv4.'
        ),
    ] = "localhost"
    port: Annotated[Port, Meta(description="0 asks the system for a free port.")] = 0
    peers_file: Annotated[Text, Meta(description="More peers, as [[peers]]; it may be missing.")] = (
        "peers.toml"
    )
    peers: Annotated[list[Peer], Meta(max_length=PEERS_MAX, description="The other nodes.")] = []


class RpcSection(Section, frozen=True):
    """JSON-RPC, for the institution's own programs."""

    host: Annotated[
        Host,
        Meta(description="The address to listen on, as for nodes. Beyond localhost, set tls_certificate."),
    ] = "localhost"
    port: Annotated[Port, Meta(description="0 asks the system for a free port.")] = 0
    token_file: Annotated[Text, Meta(description="The bearer token of privileged methods; mode 0600.")] = (
        "rpc.token"
    )
    tls_certificate: Annotated[str, Meta(max_length=1_024, description="PEM chain; empty: plain HTTP.")] = ""
    tls_key: Annotated[str, Meta(max_length=1_024, description="PEM key of the certificate.")] = ""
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
    connections_max: Annotated[int, Meta(ge=1, le=65_536, description="Connections open at a time.")] = 512
    in_flight_max: Annotated[
        int, Meta(ge=1, le=65_536, description="Calls running at a time, of all connections.")
    ] = 1_024
    connection_in_flight_max: Annotated[
        int, Meta(ge=1, le=4_096, description="Unanswered requests of one WebSocket.")
    ] = 64
    batch_requests_max: Annotated[int, Meta(ge=1, le=1_000, description="Requests in one batch.")] = 50
    body_bytes_max: Annotated[
        int, Meta(ge=1_024, le=256 * 1024 * 1024, description="Bytes of one body or WebSocket message.")
    ] = 16 * 1024 * 1024
    subscriptions_max: Annotated[int, Meta(ge=1, le=256, description="Subscriptions of one WebSocket.")] = 16
    slow_subscriber_timeout_ms: Annotated[
        int, Meta(ge=10, le=600_000, description="A subscriber to whom a write takes longer is dropped.")
    ] = 10_000


class ConsensusSection(Section, frozen=True):
    """Timers of agreement. They may differ between nodes; safety never depends on them."""

    view_timeout_ms: Annotated[
        int,
        Meta(
            ge=20, le=60_000, description="How long a primary may take before this node demands another view."
        ),
    ] = 600
    view_timeout_max_ms: Annotated[
        int,
        Meta(
            ge=20,
            le=600_000,
            description="The most that this timer grows to: how slow a sound network may be.",
        ),
    ] = 10_000
    clock_skew_max_ms: Annotated[
        int,
        Meta(
            ge=10, le=600_000, description="How far the time of a new proposal may be off this node's clock."
        ),
    ] = 2_000


class StorageSection(Section, frozen=True):
    """What is kept on disk, and the memory that serves it."""

    keep_blocks: Annotated[int, Meta(ge=0, description="How many blocks are kept below the tip. 0: all.")] = 0
    snapshot_every_s: Annotated[
        int,
        Meta(
            ge=0,
            le=86_400,
            description="How often, by block time, a snapshot is kept for newcomers. 0: never.",
        ),
    ] = 600
    unanchored_grace_s: Annotated[
        int, Meta(ge=60, description="How long an envelope may wait for its anchor before it is forgotten.")
    ] = 86_400
    write_buffer_bytes: Annotated[
        int,
        Meta(
            ge=64 * 1024,
            le=2**30,
            description="LevelDB's write buffer; a node takes 75 to 100 % of it. "
            "The larger, the less it merges; two may be in memory.",
        ),
    ] = 256 * 1024 * 1024
    cache_bytes: Annotated[int, Meta(ge=64 * 1024, le=2**34, description="LevelDB's block cache.")] = (
        32 * 1024 * 1024
    )
    trie_cache_bytes: Annotated[
        int,
        Meta(
            ge=1024 * 1024,
            le=2**40,
            description="For the state trie's nodes. What does not fit is read from the disk.",
        ),
    ] = 512 * 1024 * 1024


class SyncSection(Section, frozen=True):
    """How a node that is far behind catches up: by every block, or with a snapshot of the state
    (docs/internals/snapshots.md)."""

    mode: Annotated[
        Literal["auto", "blocks"],
        Meta(description="auto: begin with a snapshot where the chain is long or pruned. blocks: never."),
    ] = "auto"
    snapshot_gap: Annotated[
        int, Meta(ge=0, description="A node without blocks takes a snapshot if it is more heights behind.")
    ] = 10_000
    trusted_header: Annotated[
        str,
        Meta(
            pattern="^([0-9a-f]{64})?$",
            description="Hash of a header that a snapshot's chain must contain. Empty: genesis is enough.",
        ),
    ] = ""


class S3Section(Section, frozen=True):
    """An S3-compatible bucket for the envelopes, in place of this node's disk. It should keep no versions."""

    bucket: Annotated[str, Meta(max_length=255, description="Its name. Empty: envelopes are on disk.")] = ""
    endpoint: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The store's URL. Empty: Amazon's.",
        ),
    ] = ""
    region: Annotated[
        str,
        Meta(
            max_length=64,
            description="Its region. Stores of one's own often have a name of their own for it.",
        ),
    ] = "us-east-1"
    addressing: Annotated[
        Literal["path", "virtual"],
        Meta(description="Where the bucket's name stands: in the path of a URL, or before its host."),
    ] = "path"
    ca_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="PEM certificates of who signs the store's, such as the hospital's own authority. "
            "Empty: the public ones.",
        ),
    ] = ""
    prefix: Annotated[
        str,
        Meta(
            max_length=255,
            description='Put before the name of every object, such as "clinic/"; each node needs its own.',
        ),
    ] = ""
    access_key_id: Annotated[str, Meta(max_length=255, description="This node's access key id.")] = ""
    secret_file: Annotated[Text, Meta(description="The secret access key; mode 0600.")] = "s3.secret"

    def __post_init__(self) -> None:
        if self.endpoint and not _URL.fullmatch(self.endpoint):
            raise ValueError('Expected a URL as endpoint, such as "https://s3.hospital.example:9000"')


class MempoolSection(Section, frozen=True):
    """The transactions that wait for a block at this node."""

    transactions_max: Annotated[int, Meta(ge=1, le=1_000_000, description="How many may wait.")] = 4_096
    bytes_max: Annotated[
        int, Meta(ge=1024 * 1024, le=2**32, description="How many bytes they may have together.")
    ] = 64 * 1024 * 1024
    batch_delay_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=10_000,
            description="How long, after a batch, the next one waits to fill up; longer under load.",
        ),
    ] = 5


class CustodianSection(Section, frozen=True):
    """The institution's wallet, with which this node keeps shares and obeys decisions. Empty: it keeps none."""

    wallet_file: Annotated[str, Meta(max_length=1_024, description="The institution's wallet.")] = ""
    passphrase_file: Annotated[
        str,
        Meta(max_length=1_024, description="Its passphrase; mode 0600. Empty: CONSILIUM_WALLET_PASSPHRASE."),
    ] = ""
    release_staleness_max_ms: Annotated[
        int,
        Meta(
            ge=1_000,
            le=3_600_000,
            description="How long a release may rest on a quorum's word that this node has every block.",
        ),
    ] = 60_000


class PatientsSection(Section, frozen=True):
    """Finding patients by official numbers (docs/adr/0050)."""

    institutions: Annotated[
        list[Host],
        Meta(
            max_length=64,
            description="RPC addresses of institutions to ask directly. Empty: all are asked through this node.",
        ),
    ] = []
    questions_per_day: Annotated[
        int,
        Meta(
            ge=0,
            le=10_000_000,
            description="How many questions of a kind this node answers an institution within a day.",
        ),
    ] = 1_000


class CarryingSection(Section, frozen=True):
    """What people sign at home, such as the booking of a visit, and this node hands in (docs/adr/0075)."""

    hands_in: Annotated[
        bool,
        Meta(description="Whether it does so, in the institution's name. It takes the institution's wallet."),
    ] = True
    acts_per_minute: Annotated[
        int,
        Meta(ge=1, le=1_000_000, description="How many acts it hands in within a minute, of all together."),
    ] = 600
    key_acts_per_minute: Annotated[
        int, Meta(ge=8, le=1_000_000, description="How many acts of one key it looks at within a minute.")
    ] = 60


class RoomsSection(Section, frozen=True):
    """Where patients and clinicians find each other before they talk, and TURN servers that help them
    (docs/reference/rpc.md)."""

    relay_urls: Annotated[
        list[Text],
        Meta(
            max_length=8,
            description="TURN servers of the institution for browsers that cannot reach each other, such as "
            '"turn:turn.clinic.example:3478". Empty: none.',
        ),
    ] = []
    relay_secret_file: Annotated[
        Text,
        Meta(
            description="The secret that they share with this node, coturn's static-auth-secret; mode 0600."
        ),
    ] = "relay.secret"
    relay_only: Annotated[
        bool,
        Meta(
            description="Whether people talk by these servers alone. Then neither side learns the other's address."
        ),
    ] = False
    rooms_max: Annotated[
        int, Meta(ge=1, le=100_000, description="Rooms in use at a time. Each takes some 80 KiB at most.")
    ] = 1_000

    def __post_init__(self) -> None:
        wrong = next((one for one in self.relay_urls if not _RELAY.fullmatch(one)), None)
        if wrong is not None:
            raise ValueError(f'Expected a TURN server such as "turn:turn.clinic.example:3478", not {wrong!r}')
        if self.relay_only and not any(one.startswith("turn") for one in self.relay_urls):
            raise ValueError("relay_only needs a TURN server in relay_urls")


class IntakeSection(Section, frozen=True):
    """The institution's files of patients, and how `consilium records import` takes them in."""

    record_number_systems: Annotated[
        list[Text],
        Meta(
            max_length=64,
            description="Systems of the identifiers that are the institution's record numbers, such as "
            '"https://hospital.example/mrn". Empty: an identifier counts if its type says that it is one.',
        ),
    ] = []
    classification_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The institution's additions to the table by which records are classified, JSON "
            "(docs/concepts/classification.md). Empty: none.",
        ),
    ] = ""
    patients_folder: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="Wallets of patients whose records come in by themselves, as with `records import --patients`; "
            "its passphrase is in the file `passphrase` there. Empty: nobody new is taken in.",
        ),
    ] = "patients"
    waiting_bytes: Annotated[
        int,
        Meta(
            ge=1024 * 1024,
            le=2**40,
            description="What was accepted over FHIR or HL7 v2, and waits to be recorded, may take on disk.",
        ),
    ] = 4 * 1024 * 1024 * 1024


class GatewaySection(Section, frozen=True):
    """The FHIR endpoint beside this node, `consilium gateway start` (docs/guides/integrators/endpoint.md)."""

    host: Annotated[
        Host,
        Meta(description="The address to listen on. Beyond localhost, set tls_certificate."),
    ] = "localhost"
    port: Annotated[Port, Meta(description="0 asks the system for a free port.")] = 0
    url: Annotated[
        str,
        Meta(
            max_length=1_024,
            description='The address by which apps call it, such as "https://fhir.st-anna.example/fhir". Empty: that '
            "of each request.",
        ),
    ] = ""
    tls_certificate: Annotated[str, Meta(max_length=1_024, description="PEM chain; empty: plain HTTP.")] = ""
    tls_key: Annotated[str, Meta(max_length=1_024, description="PEM key of the certificate.")] = ""
    origins: Annotated[
        list[Host],
        Meta(
            max_length=64, description='Web origins whose pages may call it, such as "https://app.example".'
        ),
    ] = []
    hook_networks: Annotated[
        list[Host],
        Meta(
            max_length=64,
            description="Networks of the institution to which subscriptions may send news, such as "
            '"10.20.0.0/16". Without it, to the internet alone.',
        ),
    ] = []
    memory_bytes: Annotated[
        int,
        Meta(
            ge=16 * 1024 * 1024,
            le=2**40,
            description="What open charts may take together. The one that was not used for longest is closed first.",
        ),
    ] = 512 * 1024 * 1024
    mllp_host: Annotated[
        Host,
        Meta(description="The address to listen on for HL7 v2 messages (docs/guides/integrators/hl7.md)."),
    ] = "localhost"
    mllp_port: Annotated[
        Port,
        Meta(
            description="The port for HL7 v2 messages over MLLP, often 2575; with TLS where tls_certificate is set. 0: "
            "none."
        ),
    ] = 0
    mllp_senders: Annotated[
        list[Host],
        Meta(
            max_length=1_024,
            description='Addresses and networks that may send messages, such as "10.2.0.0/24": MLLP has no login. '
            "Needed beyond localhost, or mllp_clients.",
        ),
    ] = []
    mllp_clients: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="PEM file of certificates: only senders that show one of them, or one that they signed, are "
            "let in. Empty: no certificate is asked for.",
        ),
    ] = ""


class FollowSection(Section, frozen=True):
    """The hospital's own FHIR server, which `consilium gateway follow` follows
    (docs/guides/integrators/fhir-connector.md)."""

    url: Annotated[
        str,
        Meta(
            max_length=1_024,
            description='Its address, such as "https://ehr.st-anna.example/fhir". Empty: none is followed.',
        ),
    ] = ""
    client_id: Annotated[
        str, Meta(max_length=255, description="What we are called there. Empty: nobody logs in.")
    ] = ""
    key_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="Our private key there, as JWK or PEM; mode 0600. `--new-key` makes one.",
        ),
    ] = ""
    token_url: Annotated[
        str, Meta(max_length=1_024, description="Where tokens are had. Empty: the server says it.")
    ] = ""
    scope: Annotated[Text, Meta(description="What we ask to read there, in SMART's words.")] = "system/*.rs"
    hosts: Annotated[
        list[Host],
        Meta(
            max_length=64,
            description="Other hosts to which the server may send us, over HTTPS: for tokens, or files of an export.",
        ),
    ] = []
    ca_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="PEM certificates of who signs the server's, such as the hospital's own authority. Empty: the "
            "public ones.",
        ),
    ] = ""
    group: Annotated[
        str, Meta(max_length=255, description='Only patients of this Group are taken in, such as "Group/7".')
    ] = ""
    opted_out: Annotated[
        list[Text],
        Meta(
            max_length=64,
            description='Groups and Lists of patients who opted out at the hospital, such as "Group/8".',
        ),
    ] = []
    types: Annotated[
        list[Text],
        Meta(max_length=256, description="Types of resources to take in. Empty: all about patients."),
    ] = []
    by: Annotated[
        Literal["auto", "export", "search"],
        Meta(
            description="How changes are asked for. auto: by `$export` where the server has it, else by searches."
        ),
    ] = "auto"
    every_s: Annotated[
        int, Meta(ge=1, le=86_400, description="How long to wait after a round before the next one.")
    ] = 60


class LoginSection(Section, frozen=True):
    """Who logs in at the FHIR endpoint (docs/guides/integrators/smart-logins.md)."""

    issuer: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The hospital's OpenID Connect provider, an https address. Empty: nobody logs in, only "
            "registered services do.",
        ),
    ] = ""
    client_id: Annotated[str, Meta(max_length=255, description="What the endpoint is called there.")] = (
        "consilium"
    )
    client_secret: Annotated[
        str, Meta(max_length=1_024, description="The file with its secret; mode 0600. Empty: it has none.")
    ] = ""
    person_claim: Annotated[
        str, Meta(max_length=64, description="The claim of an id token that names a person.")
    ] = "sub"
    enrols_staff: Annotated[
        bool, Meta(description="Whether somebody unknown is enrolled as a practitioner at their first login.")
    ] = False
    demo: Annotated[
        bool,
        Meta(description="A page without a password takes the provider's place. On this machine alone."),
    ] = False


class LogSection(Section, frozen=True):
    """Logs go to standard error."""

    level: Annotated[
        Literal["debug", "info", "warning", "error"], Meta(description="The lowest level that is logged.")
    ] = "info"
    format: Annotated[
        Literal["auto", "json", "console"],
        Meta(
            description="One JSON object a line, or lines for people. `auto`: for people on a terminal, JSON in a "
            "pipe or file."
        ),
    ] = "auto"


class Config(Section, frozen=True):
    """Everything. Made by `load_config` alone, which also resolves the paths."""

    folder: Path
    node: NodeSection
    p2p: P2pSection
    rpc: RpcSection
    consensus: ConsensusSection
    storage: StorageSection
    sync: SyncSection
    s3: S3Section
    mempool: MempoolSection
    custodian: CustodianSection
    patients: PatientsSection
    carrying: CarryingSection
    rooms: RoomsSection
    intake: IntakeSection
    gateway: GatewaySection
    follow: FollowSection
    login: LoginSection
    log: LogSection

    @property
    def data_dir(self) -> Path:
        """Where the node keeps what it may not lose."""
        return self.folder / self.node.data_dir

    @property
    def key_path(self) -> Path:
        """The seed file."""
        return self.folder / self.node.key_file

    @property
    def genesis_path(self) -> Path:
        """The genesis file."""
        return self.folder / self.node.genesis_file

    @property
    def token_path(self) -> Path:
        """The RPC token file."""
        return self.folder / self.rpc.token_file

    @property
    def peers_path(self) -> Path:
        """The file of further peers."""
        return self.folder / self.p2p.peers_file

    @property
    def ports_path(self) -> Path:
        """Where the actual ports are written."""
        return self.data_dir / PORTS_FILE


SECTIONS: Final[dict[str, type[Section]]] = {
    "node": NodeSection,
    "p2p": P2pSection,
    "rpc": RpcSection,
    "consensus": ConsensusSection,
    "storage": StorageSection,
    "sync": SyncSection,
    "s3": S3Section,
    "mempool": MempoolSection,
    "custodian": CustodianSection,
    "patients": PatientsSection,
    "carrying": CarryingSection,
    "rooms": RoomsSection,
    "intake": IntakeSection,
    "gateway": GatewaySection,
    "follow": FollowSection,
    "login": LoginSection,
    "log": LogSection,
}


def host_and_port(address: str) -> tuple[str, int]:
    """Split `host:port` or `[IPv6]:port`. Raises ValueError with a sentence."""
    match = _ADDRESS.fullmatch(address)
    if match is None or int(match[3]) > 65_535:
        raise ValueError("Expected an address, `host:port` or `[IPv6]:port`")
    return match[1] or match[2], int(match[3])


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
"""The keys of its section that a running server takes."""
