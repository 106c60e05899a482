"""The type of each RPC method's result, from which `openrpc` derives its schema.

Most handlers return these Structs. The TypedDicts below describe the results that handlers build as dictionaries.
"""

from collections.abc import Mapping
from typing import Any, Final, NotRequired, TypedDict

from consilium.client.rpc import (
    deposit_calls,
    disclosure_log,
    emergency,
    enrolment_tags,
    patient_requests,
    patients,
    readings,
    remote_members,
    signaling_calls,
    values,
)
from consilium.client.rpc.dependencies import DependenciesResult
from consilium.client.rpc.durability import DurabilityResult
from consilium.client.rpc.exposure import ExposedPage
from consilium.client.rpc.patient_call_format import CallValue
from consilium.client.rpc.private_data_calls import LetterValue
from consilium.client.rpc.secret_calls import SecretsValue
from consilium.client.rpc.staff import NamesValue
from consilium.client.rpc.values import Hex16, Hex32
from consilium.node.rpc import chain_values
from consilium.node.rpc.institutions import SealedValue
from consilium.node.services.staff_access.custodian import Readable


class EmptyResult(TypedDict):
    """The result of a method that only reports success."""


class MethodSummary(TypedDict):
    """A method as `rpc.discover` lists it. `params` is a JSON Schema."""

    name: str
    summary: str
    privileged: bool
    websocket: bool
    params: dict[str, Any]


class MethodList(TypedDict):
    """The methods that a listener offers."""

    methods: list[MethodSummary]


class ValidatorStatus(TypedDict):
    """A validator as this node sees it. The validator itself reports its `height`."""

    name: str
    key: Hex32
    institution: Hex16
    connected: bool
    away_s: NotRequired[int]
    height: int


class PeerSummary(TypedDict):
    """Another node, and whether this node is connected to it."""

    name: str
    key: Hex32
    connected: bool
    program: str
    prunes: bool


class MempoolSize(TypedDict):
    """The number of transactions and batches that wait for a block."""

    pending: int
    batches: int
    transactions: int


class MissingVote(TypedDict):
    """A validator whose votes do not reach this node."""

    name: str
    key: Hex32
    reason: str


class FaultTolerance(TypedDict):
    """How many more validators may fail before the chain halts. Only a validator can tell."""

    failures_tolerated: int | None
    failures_tolerated_max: NotRequired[int]
    missing_votes: list[MissingVote]
    broken_links: list[list[str]]
    risk: str


class Status(TypedDict):
    """The node's identity and progress. The result also has one section for each component of the node."""

    node_id: Hex32
    name: str
    role: str
    institution: Hex16 | None
    network: str
    chain_id: Hex32
    version: str
    height: int
    tip_hash: Hex32
    tip_time_ms: int
    certified_height: int
    tip_is_empty: bool
    outage_since_ms: int | None
    view: int
    phase: str
    primary: Hex32
    validators: list[ValidatorStatus]
    peers: list[PeerSummary]
    shared_capabilities: list[str]
    mempool: MempoolSize
    fault_tolerance: FaultTolerance
    clock_ahead_ms: int
    uptime_s: int
    healthy: bool
    reason: str


class Tip(TypedDict):
    """The node's newest block. The result also has the section `recovery` of the node's status."""

    height: int
    tip_hash: Hex32
    tip_time_ms: int
    certified_height: int
    tip_is_empty: bool
    outage_since_ms: int | None


class HistoryPoint(TypedDict):
    """The worst values of a few samples. `lags` is by validator key, and null means disconnected."""

    time_ms: int
    height: int
    block_age_ms: int
    pending: int
    under_replicated: int
    connected: int
    lags: dict[str, int | None]
    follows_gap: bool


class History(TypedDict):
    """The node's progress over time, oldest first."""

    points: list[HistoryPoint]


class BlockHeight(TypedDict):
    """The height of a block, or null if the node does not know the hash."""

    height: int | None


class DidResolution(TypedDict):
    """A result of W3C DID Resolution."""

    didDocument: dict[str, Any]
    didDocumentMetadata: dict[str, Any]
    didResolutionMetadata: dict[str, Any]


class WriteReason(TypedDict):
    """The reason why a record was written. An unknown record has only `record` and a null `author`."""

    record: Hex16
    author: Hex16 | None
    confirmed: NotRequired[bool | None]
    hidden: NotRequired[bool]
    reason: NotRequired[str | None]
    why: NotRequired[str]


class WriteReasons(TypedDict):
    """The reasons for records, in the order of the request."""

    records: list[WriteReason]


class Unsubscribed(TypedDict):
    """The end of a subscription. `ended` is false if it did not exist."""

    ended: bool


class StaffLogin(TypedDict):
    """A login at the gateway, and the practitioner to whom it belongs."""

    subject: str
    practitioner: Hex16
    name: str


class StaffLogins(TypedDict):
    """Logins at the gateway, ordered by subject."""

    staff: list[StaffLogin]


class GatewayClient(TypedDict):
    """An application that is registered with the gateway. The result also has the settings of its registration."""

    id: str
    kind: str


class GatewayClients(TypedDict):
    """The gateway's applications, ordered by id."""

    clients: list[GatewayClient]


_METHODS_BY_RESULT: Final[Mapping[Any, tuple[str, ...]]] = {
    EmptyResult: (
        *("custodian.conditions", "custodian.deposit", "letters.check", "letters.leave", "members.answer"),
        *("patients.install", "patients.leave", "patients.register", "summary.deposit", "tags.store"),
    ),
    MethodList: ("rpc.discover",),
    Status: ("node.status",),
    Tip: ("node.tip",),
    History: ("node.history",),
    BlockHeight: ("block.find",),
    DidResolution: ("identity.resolve",),
    WriteReasons: ("records.reasons",),
    Unsubscribed: ("events.unsubscribe",),
    StaffLogins: ("gateway.staff", "staff.unassigned"),
    GatewayClients: ("gateway.clients",),
    list[Hex16]: ("institutions.list", "staff.programmes"),
    values.AccountingResult: ("accounting.list",),
    values.BlockValue: ("block.get",),
    values.CommitResult: ("transaction.commit",),
    values.CommittedValue: ("acts.carry", "transaction.get", "transaction.wait"),
    values.DigestsResult: ("vault.put",),
    values.DocumentsResult: ("documents.list",),
    values.EnvelopeValue: ("vault.get",),
    values.ErasureBacklogResult: ("erasures.backlog",),
    values.EventsResult: ("events.list",),
    values.GenesisValue: ("node.genesis",),
    values.NewestResult: ("node.newest",),
    values.PackedEvents: ("events.packed",),
    values.PackedStates: ("state.packed",),
    values.PieceValue: ("custodian.piece",),
    values.ReceiptValue: ("receipt.extend", "receipt.get"),
    values.ReleaseValue: ("custodian.release",),
    values.StateValue: ("state.get",),
    values.SubmitResult: ("transaction.submit",),
    values.SubscribeResult: ("events.subscribe",),
    CallValue: ("patients.call",),
    DependenciesResult: ("custody.dependencies",),
    DurabilityResult: ("records.durability",),
    ExposedPage: ("keys.exposed",),
    LetterValue: ("letters.fetch",),
    NamesValue: ("staff.names",),
    Readable: ("staff.access",),
    SealedValue: ("institutions.ask",),
    SecretsValue: ("patients.secrets",),
    chain_values.BlockDetails: ("chain.block",),
    chain_values.BlockList: ("chain.blocks",),
    chain_values.EventList: ("chain.events",),
    chain_values.PeerList: ("chain.peers",),
    chain_values.PendingList: ("chain.mempool",),
    chain_values.TransactionDetails: ("chain.transaction",),
    chain_values.ValidatorList: ("chain.validators",),
    deposit_calls.DepositedValue: ("patients.deposited",),
    deposit_calls.DepositValue: ("patients.deposit",),
    disclosure_log.LoggedValue: ("disclosures.log",),
    disclosure_log.PageValue: ("patients.data",),
    emergency.AlarmsValue: ("emergency.alarms",),
    emergency.OpenedValue: ("summary.open",),
    enrolment_tags.LinksValue: ("tags.lookups", "tags.unlink"),
    enrolment_tags.TagValue: ("tags.find",),
    patient_requests.Accepted: ("notices.send", "notifications.notify", "records.upload"),
    patient_requests.CorrectionRequests: ("corrections.list", "corrections.request"),
    patient_requests.NotificationSettings: ("notifications.configure",),
    patients.CallResult: ("discovery.call",),
    patients.CardValue: ("patients.take",),
    patients.CountValue: ("patients.forget", "patients.withdraw"),
    patients.FoundValue: ("patients.look",),
    patients.KeyValue: ("patients.key",),
    patients.PartValue: ("patients.part",),
    patients.SeenValue: ("patients.seen",),
    readings.LinesValue: ("readings.lines",),
    readings.OwnPageValue: ("readings.page",),
    readings.ReadsPage: ("readings.list",),
    readings.SealedKeysValue: ("readings.open",),
    remote_members.BlocksValue: ("members.blocks",),
    remote_members.CallsValue: ("members.calls",),
    remote_members.CheckValue: ("members.check_key",),
    remote_members.EntriesValue: ("members.entries",),
    signaling_calls.HeardValue: ("rooms.hear",),
    signaling_calls.RelaysValue: ("rooms.relays",),
    signaling_calls.SayValue: ("rooms.say",),
}
RESULT_TYPES: Final = {method: kind for kind, methods in _METHODS_BY_RESULT.items() for method in methods}
