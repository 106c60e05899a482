"""Build VXU messages, and read their acknowledgments with the `hl7` library."""

from __future__ import annotations

import secrets
from typing import Any

import hl7

AUTHORITY = "1.2.276.0.99999.7"


def rxa(order: str = "", **changes: str) -> str:
    """Return the ORC and RXA segments of a COVID-19 dose. A keyword such as `f20` sets a field of RXA."""
    fields = {"f1": "0", "f2": "1", "f3": "20240301", "f5": "208^Comirnaty^CVX", "f6": "0.3", "f7": "mL"}
    fields |= {"f9": "00^New record^NIP001", "f15": "FF8871", "f20": "CP", "f21": "A", **changes}
    values = (fields.get(f"f{number}", "") for number in range(1, 22))
    return f"ORC|RE||{order or secrets.token_hex(4)}^EHR\rRXA|{'|'.join(values)}"


def vxu(
    number: str, *doses: str, name: str = "Lovelace^Ada", born: str = "19800517", kind: str = "VXU^V04"
) -> str:
    """Return a message with a new control id about the patient with this record number."""
    header = (
        f"MSH|^~\\&|EHR|Clinic|Consilium|North|20240401120000+0000||{kind}|{secrets.token_hex(6)}|P|2.5.1"
    )
    patient = f"PID|1||{number}^^^KH&{AUTHORITY}&ISO^MR||{name}^^^^^L||{born}|F"
    return "\r".join((header, patient, *doses)) + "\r"


def verdict(acknowledgment: str) -> tuple[str, list[tuple[str, str]]]:
    """Return MSA-1, and the severity and location of each error or warning."""
    parsed: Any = hl7.parse(acknowledgment)
    errors = [(str(one[4]), str(one[2])) for one in parsed if str(one[0]) == "ERR"]
    return str(parsed.segment("MSA")[1]), [one for one in errors if one[0] != "I"]
