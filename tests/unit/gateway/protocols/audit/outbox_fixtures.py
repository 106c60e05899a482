"""Sample messages for the audit outbox."""

import json


def message_about(patient, user=b"a practitioner's"):
    """Return a syslog message with the parts of an AuditEvent that decide who owns it."""
    event = {
        "source": {"observer": {"identifier": {"value": "00"}}},
        "agent": [{"requestor": True, "who": {"identifier": {"value": user.hex()}} if user else {}}],
        "entity": [{"role": {"code": "1"}, "what": {"identifier": {"value": patient.hex()}}}],
    }
    return b"<85>1 - - consilium 1 AuditEvent - " + json.dumps(event).encode()
