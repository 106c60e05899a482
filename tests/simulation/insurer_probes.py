"""Everything that an insurer can ask a validator. A method or route that no table names fails the test."""

import base64
import itertools
import re

import msgspec

from consilium.appkit import plugins
from consilium.contracts.registry import SHARED
from consilium.ledger.receipt_format import SignedStateStatement, decode_receipt

QUERIES = ("state.get", "receipt.get", "events.list", "events.subscribe", "institutions.ask")
"""These get every state key and every subject that the insurer can form from the ids that it knows."""
OWN_TRANSACTIONS = (
    *("transaction.submit", "transaction.commit", "transaction.wait", "receipt.extend"),
    *("custodian.release", "accounting.list", "patients.data"),
)
"""These also get requests that the insurer has signed: for each patient's compartments, accounting and log."""
BY_SCHEMA = (
    "node.tip",
    *("rpc.discover", "node.status", "node.genesis", "node.newest", "documents.list", "institutions.list"),
    *("events.unsubscribe", "events.packed", "state.packed", "acts.carry", "staff.names", "summary.deposit"),
    *("custodian.deposit", "custodian.conditions", "custodian.piece", "readings.lines", "disclosures.log"),
    *(
        "discovery.call",
        "patients.key",
        "patients.part",
        "patients.look",
        "patients.seen",
        "patients.withdraw",
    ),
    *("patients.leave", "patients.take", "patients.secrets", "patients.call", "patients.deposit"),
    *("patients.deposited", "tags.find", "tags.store", "tags.lookups", "tags.unlink", "records.upload"),
    *("corrections.request", "corrections.list", "notifications.configure", "notifications.notify"),
    *(
        "notices.send",
        "letters.check",
        "letters.leave",
        "letters.fetch",
        "rooms.say",
        "rooms.hear",
        "rooms.relays",
    ),
)
"""These take nothing, a secret or somebody else's signature. They get the ids that the insurer knows in every field."""
FOR_MEMBERS = ("members.entries", "members.check_key", "members.blocks", "members.calls", "members.answer")
"""These also get each patient's entries and key, and the insurer's clerk."""
COVERED_METHODS = frozenset((*QUERIES, *OWN_TRANSACTIONS, *BY_SCHEMA, *FOR_MEMBERS))

ROUTES = {
    "/rpc": "/rpc",
    "/openrpc.json": "/openrpc.json",
    "/livez": "/livez",
    "/healthz": "/healthz",
    "/metrics": "/metrics",
    "/": "/",
    "/{file}": "/index.html",
    "/genesis.json": "/genesis.json",
    "/portal.json": "/portal.json",
    "/documents/{digest}": f"/documents/{'0' * 64}",
    "/release/{transaction}/{operation}/{record}": f"/release/{'0' * 64}/0/{'0' * 32}",
    "/checkpoint": "/checkpoint",
    "/checkpoints": "/checkpoints",
    "/checkpoints/proof/{height}": "/checkpoints/proof/1",
    "/checkpoints/{size}.txt": "/checkpoints/1.txt",
    "/checkpoints/{size}.tsr": "/checkpoints/1.tsr",
    "/backup": "/backup",
    "/backups": "/backups",
    "/backups/verify": "/backups/verify",
    "/backups/missing": "/backups/missing",
    "/vault": "/vault",
    "/vault/{digest}": f"/vault/{'0' * 64}",
    "/vault/{digest}/received": f"/vault/{'0' * 64}/received",
}
"""A path for each route of a node."""

_CHANGING_NAMES = re.compile(
    r"(.*_)?(height|hash|ms|s)|cursor|next|index|view|phase|primary|transaction|id|answers"
)
"""The fields that hold heights, hashes and times, or a position in consensus."""


def state_keys(parties, compartments):
    """Return the keys of every contract's slots, for the known ids and the first numbers."""
    contracts = [*itertools.chain.from_iterable(SHARED.values()), *plugins.in_every_version()]
    keys = set()
    for slot in (slot for contract in contracts for slot in contract.slots):
        ids = parties if slot.parts.count(16) > 1 else [*parties, *compartments]
        parts = [
            ids if size == 16 else [number.to_bytes(size, "big") for number in (0, 1)] for size in slot.parts
        ]
        keys.update(slot.prefix + b"".join(combination) for combination in itertools.product(*parts))
    return sorted(keys)


def event_filters():
    """Return no filter, each contract's kinds of event, and the kinds that anyone may list under some subjects."""
    contracts = [*itertools.chain.from_iterable(SHARED.values()), *plugins.in_every_version()]
    groups = {tuple(sorted(event.name for event in contract.events)) for contract in contracts}
    return [None, *map(list, sorted(groups - {()})), *([kind] for kind in sorted(plugins.public_events()))]


def example_of(schema, definitions, known_id, time_ms, name=""):
    """Return the smallest value of a JSON schema, with `known_id` in every field that takes an id."""
    while "$ref" in schema or "anyOf" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema["anyOf"][0]
    if "enum" in schema:
        return schema["enum"][0]

    def example(part, part_name=""):
        return example_of(part, definitions, known_id, time_ms, part_name)

    if schema["type"] == "object":
        return {field: example(schema["properties"][field], field) for field in schema.get("required", ())}
    if schema["type"] == "array":
        return [example(part) for part in schema.get("prefixItems") or [schema["items"]]]
    if schema["type"] == "integer":
        return time_ms if name == "asked_ms" else schema.get("minimum", 0)
    if schema["type"] == "boolean":
        return False
    if schema.get("contentEncoding") == "base64":
        return base64.b64encode((known_id * 8)[: max(1, schema.get("minLength", 0) * 3 // 4)]).decode()
    if name == "purpose":
        return "TREAT"
    candidates = (known_id.hex(), known_id.hex() * 2, known_id.hex() * 4, "TREAT", "claims")
    return next(text for text in candidates if re.search(schema.get("pattern", ""), text))


def without_positions(value):
    """Remove the heights, hashes and times from an answer. A receipt becomes the statement that it proves."""
    if isinstance(value, list | tuple):
        return [without_positions(member) for member in value]
    if not isinstance(value, dict):
        return value
    if value.keys() == {"receipt"}:
        statement = decode_receipt(base64.b64decode(value["receipt"])).statement
        if isinstance(statement, SignedStateStatement):
            return {"value": statement.value and statement.value.hex()}
        assert hasattr(statement, "transaction"), "a Merkle proof of state lists other entries"
        return {"statement": type(statement).__name__}
    if {"kind", "subjects", "data"} <= value.keys():
        value = value | {"data": unpacked(base64.b64decode(value["data"]))}
    return {
        name: without_positions(part) for name, part in value.items() if not _CHANGING_NAMES.fullmatch(name)
    }


def unpacked(raw):
    """Decode an event's data or an operation's result, without its times and its 32-byte hashes and one-time keys."""

    def plain(value):
        if isinstance(value, list):
            return list(map(plain, value))
        if isinstance(value, bytes):
            return "hash" if len(value) == 32 else value.hex()
        return "time" if isinstance(value, int) and value > 10**12 else value

    return plain(msgspec.msgpack.decode(raw))
