"""Format the results of `consilium erasure` as JSON and as text."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.appkit import plugins
from consilium.appkit.cli.inputs import when
from consilium.client.operations.records.erasure_certificate import Certified
from consilium.contracts.erasure.erasure_types import Erasure, ErasureVerdict, KeptBack
from consilium.contracts.erasure.retention_rules import rule_id


def verdict_value(verdict: ErasureVerdict, transaction_id: bytes, height: int) -> dict[str, Any]:
    """Return the ledger's decision on an erasure order as JSON."""
    return {
        "erasure": verdict.erasure.hex(),
        "outcome": verdict.outcome,
        "due_ms": verdict.due_ms,
        "kept": [held_item_value(held_item) for held_item in verdict.kept],
        "holders": [holder.hex() for holder in verdict.holders],
        "transaction": transaction_id.hex(),
        "height": height,
    }


def held_item_value(held_item: KeptBack) -> dict[str, Any]:
    """Return an item that a legal hold protects from erasure as JSON. A retention rule adds `application`."""
    application = next((name for name in plugins.names() if rule_id(name) == held_item.hold), None)
    return {
        **({} if application is None else {"application": application}),
        "record": None if held_item.record is None else held_item.record.hex(),
        "hold": held_item.hold.hex(),
        "holder": held_item.holder.hex(),
        "basis": held_item.basis,
        "not_after_ms": held_item.not_after,
    }


def unlinked_data() -> dict[str, str]:
    """Return, for each installed application, a description of the data that an erasure cannot find.

    An erasure cannot find such data because it is not linked to a patient's account.
    """
    return {
        name: plugin.manifest.unlinked
        for name, plugin in plugins.installed().items()
        if plugin.manifest.unlinked
    }


def describe_unlinked(unlinked: dict[str, str]) -> list[str]:
    """Format the result of `unlinked_data` as lines for the terminal."""
    lines = [f"  {name}: {text}" for name, text in unlinked.items()]
    return ["The erasure does not cover data that is not linked to an account:", *lines] if lines else []


def erasure_value(erasure_id: bytes, erasure: Erasure) -> dict[str, Any]:
    """Return an erasure's current state as JSON."""
    return {
        "erasure": erasure_id.hex(),
        "patient": erasure.patient.hex(),
        "requested_by": erasure.requested_by.hex(),
        "records": None if erasure.records is None else [record_id.hex() for record_id in erasure.records],
        "compartment": None if erasure.compartment is None else erasure.compartment.hex(),
        "epoch": erasure.epoch,
        "basis": erasure.basis,
        "outcome": erasure.outcome,
        "requested_ms": erasure.requested_ms,
        "due_ms": erasure.due_ms,
        "carried_out_ms": erasure.carried_out_ms,
        "kept": [held_item_value(held_item) for held_item in erasure.kept],
        "attested": [holder.hex() for holder in erasure.attested],
        "missing": [holder.hex() for holder in erasure.missing],
        "complete": erasure.complete,
    }


def remaining_value(remaining: Mapping[bytes, bytes | None]) -> list[dict[str, str | None]]:
    """Return the parts that an erasure has left as JSON, each with the pending erasure that will take it."""
    return [
        {"record": part_id.hex(), "erasure": None if follow_up_id is None else follow_up_id.hex()}
        for part_id, follow_up_id in remaining.items()
    ]


def describe_remaining(remaining: list[dict[str, str | None]]) -> list[str]:
    """Format the result of `remaining_value` as lines for the terminal."""
    lines = [
        f"remaining: record {part['record']}"
        + (f", for which erasure {part['erasure']} waits" if part["erasure"] else "")
        for part in remaining
    ]
    return [*lines, "The patient can erase these parts now by repeating the request."] if lines else []


def describe_summaries(holders: list[str]) -> list[str]:
    """Return a warning for each institution whose emergency summary an erasure does not change."""
    return [
        f"The emergency summary at {holder} stays. If it mentions an erased fact, replace it with "
        "`consilium summaries place`, or withdraw it."
        for holder in holders
    ]


def certified_value(certificate: Certified) -> dict[str, Any]:
    """Return a verified erasure certificate as JSON. `recipients` is reported by the issuing node and is not proved."""
    is_whole_patient = certificate.records is None and certificate.compartment is None
    return {
        "erasure": certificate.erasure.hex(),
        "patient": certificate.patient.hex(),
        "ordered_by": certificate.ordered_by.hex(),
        "records": None
        if certificate.records is None
        else [record_id.hex() for record_id in certificate.records],
        "compartment": None if certificate.compartment is None else certificate.compartment.hex(),
        "epoch": certificate.epoch,
        "basis": certificate.basis,
        "outcome": certificate.outcome,
        "kept": [held_item_value(held_item) for held_item in certificate.kept],
        "unlinked": unlinked_data() if is_whole_patient else {},
        "unaffected": [] if is_whole_patient else _applications_with_personal_data(),
        "ordered_ms": certificate.ordered_ms,
        "attested": {holder.hex(): time_ms for holder, time_ms in certificate.attested.items()},
        "missing": [holder.hex() for holder in certificate.missing],
        "complete": certificate.complete,
        "keys": [
            {
                "compartment": key.compartment.hex(),
                "epoch": key.epoch,
                "custodians": len(key.custodians),
                "threshold": key.threshold,
                "attested": len(key.attested),
                "suffice": key.suffice,
                "destroyed": key.destroyed,
                "former_custodians": [custodian.hex() for custodian in key.former],
            }
            for key in certificate.keys
        ],
        "recipients": [
            {
                "reader": recipient.reader.hex(),
                "institution": None if recipient.institution is None else recipient.institution.hex(),
                "requests": recipient.requests,
                "last_ms": recipient.last_ms,
                "transaction": recipient.transaction.hex(),
            }
            for recipient in certificate.recipients
        ],
    }


def describe_erasure_verdict(verdict: dict[str, Any]) -> str:
    """Describe the ledger's decision on an erasure order."""
    lines = [f"erasure {verdict['erasure']}: {verdict['outcome']}"]
    if verdict["outcome"] == "pending":
        lines.append(f"the patient may contest it until {when(verdict['due_ms'])}")
    return "\n".join([*lines, *_describe_holds(verdict)])


def describe_status(status: dict[str, Any]) -> str:
    """Describe an erasure's current status."""
    lines = [
        f"erasure {status['erasure']} of patient {status['patient']}: {status['outcome']} ({status['basis']})",
        f"of {_describe_scope(status)}, ordered by {status['requested_by']} on {when(status['requested_ms'])}",
        *_describe_holds(status),
        *describe_remaining(status.get("remaining", [])),
        *(
            f"The records of erasure {follow_up_id} may be unrelated, so they stay readable until the patient decides. "
            "She should read them first, and can contest that erasure to keep them."
            for follow_up_id in status.get("suspected", [])
        ),
        *describe_summaries(status.get("summaries", [])),
        f"{len(status['attested'])} of {len(status['attested']) + len(status['missing'])} holders attested",
    ]
    for holder in status["missing"]:
        departure_note = " (it has left the network, and must run `consilium erasure attest`)"
        lines.append(f"missing: {holder}{departure_note if holder in status['departed'] else ''}")
    return "\n".join(lines)


def describe_certificate(certificate: dict[str, Any]) -> str:
    """Describe what an erasure certificate proves."""
    lines = [
        f"Erasure {certificate['erasure']} of patient {certificate['patient']}: "
        f"{certificate['outcome']} ({certificate['basis']}).",
        f"Of {_describe_scope(certificate)}, "
        f"ordered by {certificate['ordered_by']} on {when(certificate['ordered_ms'])}.",
        *_describe_holds(certificate),
        *(
            f"Attested by {holder} on {when(attested_ms)}."
            for holder, attested_ms in certificate["attested"].items()
        ),
        *(f"MISSING: {holder} has not attested." for holder in certificate["missing"]),
        *(
            f"Key of compartment {key['compartment']}, epoch {key['epoch']}: {key['attested']} of "
            f"{key['custodians']} custodians attested, {key['suffice']} suffice."
            for key in certificate["keys"]
        ),
        *(
            f"Former custodian: {custodian}."
            for custodian in sorted(
                {custodian for key in certificate["keys"] for custodian in key["former_custodians"]}
            )
        ),
        f"According to the node, {len(certificate['recipients'])} readers had access before the erasure:",
        *(
            f"  {recipient['reader']}, last on {when(recipient['last_ms'])}"
            for recipient in certificate["recipients"]
        ),
        *describe_unlinked(certificate["unlinked"]),
        *_describe_unaffected(certificate["unaffected"]),
        "Complete." if certificate["complete"] else "Not complete.",
    ]
    return "\n".join(lines)


def _applications_with_personal_data() -> list[str]:
    return [
        name
        for name, plugin in plugins.installed().items()
        if any(store.personal for store in plugin.manifest.stores)
    ]


def _describe_unaffected(applications: list[str]) -> list[str]:
    if not applications:
        return []
    return [
        "The erasure covers only chart records. These applications keep any entries of their own on the same subject "
        f"until the whole patient is erased: {', '.join(applications)}."
    ]


def _describe_scope(erasure: dict[str, Any]) -> str:
    if erasure["records"] is not None:
        return f"{len(erasure['records'])} records"
    if erasure["compartment"] is not None:
        last_epoch = "" if erasure["epoch"] is None else f" through epoch {erasure['epoch']}"
        return f"compartment {erasure['compartment']}{last_epoch}"
    return "everything"


def _describe_holds(erasure: dict[str, Any]) -> list[str]:
    lines = [
        f"kept by {held_item['holder']} ({held_item['basis']}) until {when(held_item['not_after_ms'])}"
        + ("" if held_item["record"] is None else f": record {held_item['record']}")
        + (f": its data in {held_item['application']}, if it has any" if "application" in held_item else "")
        for held_item in erasure["kept"]
    ]
    if any("application" in held_item for held_item in erasure["kept"]):
        lines.append("The patient can ask what was actually kept with `consilium erasure kept`.")
    return lines
