"""The class of operation of each RPC method. A test fails for a method that has none."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.appkit.policy.operations import OperationClass

_METHODS_BY_CLASS: Final[Mapping[OperationClass, tuple[str, ...]]] = {
    OperationClass.PUBLIC: (
        *("rpc.discover", "node.status", "node.tip", "node.history", "node.genesis", "node.newest"),
        *("documents.list", "institutions.list", "patients.key", "staff.access", "staff.programmes"),
    ),
    OperationClass.LEDGER: (
        *("block.find", "block.get", "transaction.get", "transaction.wait", "state.get"),
        *("events.list", "events.subscribe", "events.unsubscribe", "receipt.extend", "receipt.get"),
        *("events.packed", "state.packed", "chain.block", "chain.blocks", "chain.events", "chain.mempool"),
        *("chain.peers", "chain.transaction", "chain.validators"),
        *(
            "emergency.alarms",
            "erasures.backlog",
            "identity.resolve",
            "records.durability",
            "records.reasons",
        ),
    ),
    OperationClass.SUBMIT: ("acts.carry", "transaction.commit", "transaction.submit"),
    OperationClass.READ: ("custodian.piece", "custodian.release", "readings.open", "readings.page"),
    OperationClass.AUDIT: ("accounting.list",),
    OperationClass.LOOKUP: ("discovery.call", "patients.look", "patients.part", "patients.take", "tags.find"),
    OperationClass.EMERGENCY: ("summary.open",),
    OperationClass.CUSTODY: (
        *("custodian.conditions", "custodian.deposit", "institutions.ask", "summary.deposit", "tags.store"),
        *("letters.fetch", "letters.leave", "rooms.hear", "rooms.relays", "rooms.say"),
        *("letters.check", "disclosures.log", "notices.send", "notifications.notify", "patients.secrets"),
    ),
    OperationClass.PATIENT: (
        *("patients.call", "patients.data", "patients.deposit", "patients.deposited", "patients.leave"),
        *("patients.seen", "patients.withdraw", "readings.lines", "records.upload", "staff.names"),
        *(
            "corrections.list",
            "corrections.request",
            "notifications.configure",
            "tags.lookups",
            "tags.unlink",
        ),
    ),
    OperationClass.OPERATOR: (
        *("custody.dependencies", "gateway.clients", "gateway.staff", "keys.exposed", "readings.list"),
        *(
            "patients.forget",
            "patients.install",
            "patients.register",
            "staff.unassigned",
            "vault.get",
            "vault.put",
        ),
    ),
}
METHOD_CLASSES: Final = {method: kind for kind, methods in _METHODS_BY_CLASS.items() for method in methods}
