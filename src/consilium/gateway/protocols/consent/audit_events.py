"""Convert an accounting of disclosures to FHIR R4 AuditEvents, following IHE Basic Audit Log Patterns.

Access decisions use the authorisation pattern, releases the privacy disclosure pattern, and consultations the
patient query pattern. Data without a standard element (entry number, digest, receipt, category, automation flag)
goes into the patient entity's details. Data that the ledger lacks is omitted.

Source: IHE ITI BALP 1.1.4, IHE.BasicAudit.AuthZconsent, .PrivacyDisclosure.Source, .PatientQuery.
"""

from __future__ import annotations

import base64
from typing import Any, Final
from uuid import UUID

import msgspec

from consilium.client.operations.charts.accounting_export import (
    NO_NAMES,
    SUMMARY,
    Names,
    category_of,
    instant,
    receipt_file,
)
from consilium.client.operations.charts.disclosures import Accounting, Entry
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.access.accounting import (
    Consulted,
    Decided,
    Line,
    Opened,
    Released,
)
from consilium.contracts.access.emergency import EMERGENCY_PURPOSE
from consilium.contracts.descriptions import BASES
from consilium.formats.fhir.builders import coded, coding

PROFILES: Final = "https://profiles.ihe.net/ITI/BALP/StructureDefinition/"
_DCM: Final = "http://dicom.nema.org/resources/ontology/DCM"
_TERMS: Final = "http://terminology.hl7.org/CodeSystem/"


def to_fhir(found: Accounting, names: Names = NO_NAMES) -> bytes:
    """Return a JSON Bundle with an AuditEvent for each visible log entry, oldest first."""
    bundle = {
        "resourceType": "Bundle",
        "type": "collection",
        "timestamp": instant(found.time_ms),
        "entry": [
            {"fullUrl": _uuid(entry.digest), "resource": audit_event(entry, entry.line, found, names)}
            for entry in found.entries
            if entry.line is not None
        ],
    }
    if not bundle["entry"]:
        del bundle["entry"]
    return msgspec.json.format(msgspec.json.encode(bundle), indent=1)


def audit_event(entry: Entry, line: Line, accounting: Accounting, names: Names = NO_NAMES) -> dict[str, Any]:
    """Convert one access log entry to an AuditEvent."""
    match line.content:
        case Decided() as content:
            event = _decision(content, accounting, names)
        case Released() as content:
            event = _disclosure(content, accounting, names)
        case Opened() as content:
            event = _emergency_access(content, accounting, names)
        case Consulted() as content:
            event = _query(content, accounting, names)
    patient = {
        "what": _identity_reference(accounting.patient, "Patient", names),
        "type": coding(_TERMS + "audit-entity-type", "1", "Person"),
        "role": coding(_TERMS + "object-role", "1", "Patient"),
        "detail": [
            {"type": name, "valueString": text} for name, text in _details(entry, line, accounting) if text
        ],
    }
    event["entity"] = [patient, *event["entity"]]
    return {
        "resourceType": "AuditEvent",
        "id": entry.digest.hex(),
        **event,
        "recorded": instant(line.time_ms),
    }


def _details(entry: Entry, line: Line, accounting: Accounting) -> list[tuple[str, str]]:
    """Return the details for which the IHE patterns have no element."""
    content = line.content
    details = [
        ("line", str(entry.number)),
        ("digest", entry.digest.hex()),
        ("transaction", line.transaction.hex()),
        ("operation", str(line.operation)),
        ("receipt", receipt_file(line.transaction)),
        ("data-category", category_of(line, accounting)),
    ]
    if isinstance(content, Decided):
        details += [
            ("verdict", str(content.verdict)),
            ("basis", content.basis),
            ("records", "all" if content.records is None else str(content.records)),
            ("automated", "automated" if content.automated else "by hand"),
        ]
    elif isinstance(content, Released):
        details += [
            ("request", content.request.hex()),
            ("request-operation", str(content.request_operation)),
            ("verdict", str(content.verdict)),
            ("records", str(content.records)),
            ("released", instant(content.released_ms)),
        ]
    elif isinstance(content, Opened):
        details += [
            ("basis", content.reason),
            ("emergency", content.glass.hex()),
            ("opened", instant(content.opened_ms)),
        ]
    else:
        details += [("basis", content.basis)]
    return details


def _decision(content: Decided, accounting: Accounting, names: Names) -> dict[str, Any]:
    purpose = coded(_TERMS + "v3-ActReason", content.purpose)
    client = (
        _identity_reference(content.application, "Device", names)
        if content.application is not None
        else {"display": "not stated"}
    )
    organisation = (
        _identity_reference(content.institution, "Organization", names)
        if content.institution is not None
        else _identity_reference(content.reader, "Organization", names)
    )
    event: dict[str, Any] = {
        "meta": {"profile": [PROFILES + "IHE.BasicAudit.AuthZconsent"]},
        "type": coding(_DCM, "110113", "Security Alert"),
        "subtype": [coding("https://profiles.ihe.net/ITI/BALP/CodeSystem/AuthZsubType", "AuthZ-Consent")],
        "action": "E",
        "outcome": "0" if content.allow else "8",
        "outcomeDesc": BASES.get(content.basis, content.basis),
        "purposeOfEvent": [purpose],
        "agent": [
            _agent(_DCM, "110150", "Application", client, requestor=False, network=_network(accounting)),
            {
                **_agent(
                    _TERMS + "v3-ParticipationType",
                    "IRCP",
                    "information recipient",
                    _identity_reference(content.reader, None, names),
                    requestor=True,
                ),
                "purposeOfUse": [purpose],
            },
            _agent(_TERMS + "v3-RoleClass", "PROV", "healthcare provider", organisation, requestor=False),
            _agent(
                _TERMS + "extra-security-role-type",
                "authserver",
                "authorization server",
                _ledger(accounting),
                requestor=False,
            ),
        ],
        "source": _source(_ledger(accounting)),
    }
    ground = (
        {"display": content.basis}
        if content.ground is None
        else {"identifier": {"system": "urn:consilium:ground", "value": content.ground.hex()}}
    )
    event["entity"] = [
        {"what": ground, "type": coding("http://hl7.org/fhir/resource-types", "Consent", "Consent")}
    ]
    return event


def _disclosure(content: Released, accounting: Accounting, names: Names) -> dict[str, Any]:
    compartment_ids = "; ".join(compartment.hex() for compartment in (content.compartment, *content.also))
    data_reference = {"identifier": {"system": "urn:consilium:compartment", "value": compartment_ids}}
    custodian = _identity_reference(content.custodian, "Organization", names)
    reader = _identity_reference(content.reader, None, names)
    return _export(custodian, reader, content.released_ms, data_reference, accounting, names)


def _emergency_access(content: Opened, accounting: Accounting, names: Names) -> dict[str, Any]:
    """Convert an offline emergency access to an AuditEvent. Its source is the institution that held the emergency
    summary, and the second person is listed as a witness.
    """
    data_reference = {"display": SUMMARY}
    institution = _identity_reference(content.institution, "Organization", names)
    opener = _identity_reference(content.opener, None, names)
    event = _export(institution, opener, content.opened_ms, data_reference, accounting, names)
    witness = _identity_reference(content.second, None, names)
    event["agent"].append(_agent(_TERMS + "v3-ParticipationType", "WIT", "witness", witness, requestor=False))
    purpose = coded(_TERMS + "v3-ActReason", EMERGENCY_PURPOSE)
    return {**event, "purposeOfEvent": [purpose]}


def _export(
    source: dict[str, Any],
    recipient: dict[str, Any],
    at_ms: int,
    data_reference: dict[str, Any],
    accounting: Accounting,
    names: Names,
) -> dict[str, Any]:
    """Build an IHE PrivacyDisclosure.Source event."""
    patient = _identity_reference(accounting.patient, "Patient", names)
    network = _network(accounting)
    return {
        "meta": {"profile": [PROFILES + "IHE.BasicAudit.PrivacyDisclosure.Source"]},
        "type": coding(_DCM, "110106", "Export"),
        "subtype": [coding(_TERMS + "iso-21089-lifecycle", "disclose", "Disclose Record Lifecycle Event")],
        "action": "R",
        "period": {"end": instant(at_ms)},
        "outcome": "0",
        "agent": [
            _agent(_DCM, "110153", "Source Role ID", source, requestor=False, network=network),
            _agent(_DCM, "110152", "Destination Role ID", recipient, requestor=True, network=network),
            _agent(
                "http://snomed.info/sct",
                "159541003",
                "Record keeping/library clerk",
                source,
                requestor=False,
            ),
            _agent("http://snomed.info/sct", "429577009", "Patient Advocate", patient, requestor=False),
        ],
        "source": _source(source),
        "entity": [
            {
                "what": data_reference,
                "type": coding(_TERMS + "audit-entity-type", "2", "System Object"),
                "role": coding(_TERMS + "object-role", "3", "Report"),
            }
        ],
    }


def _query(content: Consulted, accounting: Accounting, names: Names) -> dict[str, Any]:
    """Convert a request to view the accounting of disclosures to an AuditEvent.

    A denied request claims no IHE profile, because the audit pattern covers only success.
    """
    reader, network = _identity_reference(content.reader, None, names), _network(accounting)
    encoded_query = base64.b64encode(
        f"disclosure.consult?patient={accounting.patient.hex()}".encode()
    ).decode("ascii")
    profile = {"meta": {"profile": [PROFILES + "IHE.BasicAudit.PatientQuery"]}} if content.allow else {}
    return {
        **profile,
        "type": coding(_TERMS + "audit-event-type", "rest", "Restful Operation"),
        "subtype": [coding("http://hl7.org/fhir/restful-interaction", "search-type", "search-type")],
        "action": "E",
        "outcome": "0" if content.allow else "8",
        "agent": [
            _agent(_DCM, "110153", "Source Role ID", reader, requestor=False, network=network),
            _agent(
                _DCM, "110152", "Destination Role ID", _ledger(accounting), requestor=False, network=network
            ),
            _agent(_TERMS + "v3-ParticipationType", "IRCP", "information recipient", reader, requestor=True),
        ],
        "source": _source(_ledger(accounting)),
        "entity": [
            {
                "type": coding(_TERMS + "audit-entity-type", "2", "System Object"),
                "role": coding(_TERMS + "object-role", "24", "Query"),
                "query": encoded_query,
            }
        ],
    }


def _identity_reference(identity: bytes, resource_type: str | None, names: Names) -> dict[str, Any]:
    reference: dict[str, Any] = {} if resource_type is None else {"type": resource_type}
    reference["identifier"] = {"system": IDENTITY_SYSTEM, "value": identity.hex()}
    if identity in names:
        reference["display"] = names[identity]
    return reference


def _ledger(accounting: Accounting) -> dict[str, Any]:
    identifier = {"system": "urn:consilium:network", "value": accounting.chain_id.hex()}
    return {"type": "Device", "identifier": identifier, "display": "Consilium ledger"}


def _network(accounting: Accounting) -> dict[str, str]:
    return {"address": f"urn:consilium:network:{accounting.chain_id.hex()}", "type": "5"}


def _source(observer: dict[str, Any]) -> dict[str, Any]:
    return {
        "observer": observer,
        "type": [coding(_TERMS + "security-source-type", "4", "Application Server")],
    }


def _agent(
    system: str,
    code: str,
    display: str,
    reference: dict[str, Any],
    *,
    requestor: bool,
    network: dict[str, str] | None = None,
) -> dict[str, Any]:
    agent: dict[str, Any] = {
        "type": coded(system, code, display=display),
        "who": reference,
        "requestor": requestor,
    }
    return agent if network is None else {**agent, "network": network}


def _uuid(digest: bytes) -> str:
    """Derive a UUID URN from an entry's digest (RFC 9562, version 8)."""
    raw = bytearray(digest[:16])
    raw[6] = 0x80 | raw[6] & 0x0F
    raw[8] = 0x80 | raw[8] & 0x3F
    return UUID(bytes=bytes(raw)).urn
