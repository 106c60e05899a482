"""Format the results of `consilium erasure` as JSON and as text."""

from __future__ import annotations

from typing import Any

from consilium.appkit import plugins
from consilium.appkit.cli.inputs import when
from consilium.client.operations.records.erasure_certificate import Certified
from consilium.contracts.erasure.erasure_types import Erasure, ErasureVerdict, KeptBack
from consilium.contracts.erasure.retention_rules import rule_id


def verdict_value(verdict: ErasureVerdict, transaction: bytes, height: int) -> dict[str, Any]:
    """Return the ledger's decision on an erasure order as JSON."""
    return {
        "erasure": verdict.erasure.hex(),
        "outcome": verdict.outcome,
        "due_ms": verdict.due_ms,
        "kept": [held_item_value(one) for one in verdict.kept],
        "holders": [one.hex() for one in verdict.holders],
        "transaction": transaction.hex(),
        "height": height,
    }


def held_item_value(one: KeptBack) -> dict[str, Any]:
    """Return an item that a legal hold protects from erasure as JSON. A retention rule adds `application`."""
    application = next((name for name in plugins.names() if rule_id(name) == one.hold), None)
    return {
        **({} if application is None else {"application": application}),
        "record": None if one.record is None else one.record.hex(),
        "hold": one.hold.hex(),
        "holder": one.holder.hex(),
        "basis": one.basis,
        "not_after_ms": one.not_after,
    }


def unlinked_data() -> dict[str, str]:
    """Return what an erasure cannot find in each installed application."""
    return {name: one.manifest.unlinked for name, one in plugins.installed().items() if one.manifest.unlinked}


def describe_unlinked(unlinked: dict[str, str]) -> list[str]:
    """Describe the result of `unlinked_data`."""
    lines = [f"  {name}: {text}" for name, text in unlinked.items()]
    return ["The erasure cannot find data that names no account, if there is any:", *lines] if lines else []


def erasure_value(identifier: bytes, known: Erasure) -> dict[str, Any]:
    """Return an erasure's current state as JSON."""
    return {
        "erasure": identifier.hex(),
        "patient": known.patient.hex(),
        "requested_by": known.requested_by.hex(),
        "records": None if known.records is None else [one.hex() for one in known.records],
        "compartment": None if known.compartment is None else known.compartment.hex(),
        "epoch": known.epoch,
        "basis": known.basis,
        "outcome": known.outcome,
        "requested_ms": known.requested_ms,
        "due_ms": known.due_ms,
        "carried_out_ms": known.carried_out_ms,
        "kept": [held_item_value(one) for one in known.kept],
        "attested": [one.hex() for one in known.attested],
        "missing": [one.hex() for one in known.missing],
        "complete": known.complete,
    }


def certified_value(proved: Certified) -> dict[str, Any]:
    """Return a verified erasure certificate as JSON. `recipients` is reported by the issuing node and is not proved."""
    return {
        "erasure": proved.erasure.hex(),
        "patient": proved.patient.hex(),
        "ordered_by": proved.ordered_by.hex(),
        "records": None if proved.records is None else [one.hex() for one in proved.records],
        "compartment": None if proved.compartment is None else proved.compartment.hex(),
        "epoch": proved.epoch,
        "basis": proved.basis,
        "outcome": proved.outcome,
        "kept": [held_item_value(one) for one in proved.kept],
        "unlinked": unlinked_data() if proved.records is None and proved.compartment is None else {},
        "ordered_ms": proved.ordered_ms,
        "attested": {holder.hex(): time_ms for holder, time_ms in proved.attested.items()},
        "missing": [one.hex() for one in proved.missing],
        "complete": proved.complete,
        "keys": [
            {
                "compartment": key.compartment.hex(),
                "epoch": key.epoch,
                "custodians": len(key.custodians),
                "threshold": key.threshold,
                "attested": len(key.attested),
                "suffice": key.suffice,
                "destroyed": key.destroyed,
                "former_custodians": [one.hex() for one in key.former],
            }
            for key in proved.keys
        ],
        "recipients": [
            {
                "reader": one.reader.hex(),
                "institution": None if one.institution is None else one.institution.hex(),
                "requests": one.requests,
                "last_ms": one.last_ms,
                "transaction": one.transaction.hex(),
            }
            for one in proved.recipients
        ],
    }


def describe_erasure_verdict(value: dict[str, Any]) -> str:
    """Describe the ledger's decision on an erasure order."""
    lines = [f"erasure {value['erasure']}: {value['outcome']}"]
    if value["outcome"] == "pending":
        lines.append(f"the patient may contest it until {when(value['due_ms'])}")
    return "\n".join([*lines, *_kept_words(value)])


def describe_status(value: dict[str, Any]) -> str:
    """Describe an erasure's current status."""
    lines = [
        f"erasure {value['erasure']} of patient {value['patient']}: {value['outcome']} ({value['basis']})",
        f"of {_scope(value)}, ordered by {value['requested_by']} on {when(value['requested_ms'])}",
        *_kept_words(value),
        f"{len(value['attested'])} of {len(value['attested']) + len(value['missing'])} holders attested",
    ]
    for one in value["missing"]:
        hint = " (it has left the network, and must run `consilium erasure attest`)"
        lines.append(f"missing: {one}{hint if one in value['departed'] else ''}")
    return "\n".join(lines)


def describe_certificate(value: dict[str, Any]) -> str:
    """Describe what an erasure certificate proves."""
    lines = [
        f"Erasure {value['erasure']} of patient {value['patient']}: {value['outcome']} ({value['basis']}).",
        f"Of {_scope(value)}, ordered by {value['ordered_by']} on {when(value['ordered_ms'])}.",
        *_kept_words(value),
        *(f"Attested by {holder} on {when(at)}." for holder, at in value["attested"].items()),
        *(f"MISSING: {holder} has not attested." for holder in value["missing"]),
        *(
            f"Key of compartment {key['compartment']}, epoch {key['epoch']}: {key['attested']} of "
            f"{key['custodians']} custodians attested, {key['suffice']} suffice."
            for key in value["keys"]
        ),
        *(
            f"Former custodian: {one}."
            for one in sorted({one for key in value["keys"] for one in key["former_custodians"]})
        ),
        f"According to the node, {len(value['recipients'])} readers had access before the erasure:",
        *(f"  {one['reader']}, last on {when(one['last_ms'])}" for one in value["recipients"]),
        *describe_unlinked(value["unlinked"]),
        "Complete." if value["complete"] else "Not complete.",
    ]
    return "\n".join(lines)


def _scope(value: dict[str, Any]) -> str:
    if value["records"] is not None:
        return f"{len(value['records'])} records"
    if value["compartment"] is not None:
        return f"compartment {value['compartment']} through epoch {value['epoch']}"
    return "everything"


def _kept_words(value: dict[str, Any]) -> list[str]:
    return [
        f"kept by {one['holder']} ({one['basis']}) until {when(one['not_after_ms'])}"
        + ("" if one["record"] is None else f": record {one['record']}")
        + (f": its data in {one['application']}, if it has any" if "application" in one else "")
        for one in value["kept"]
    ]
