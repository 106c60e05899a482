"""The two HL7 v2 messages with which St. Anna admits the demo's patient and reports a critical result.

The roles page imports them when the visitor asks for it, because a notice needs a consent and a recent clinical time.
"""

from __future__ import annotations

import asyncio
from datetime import datetime
from typing import Final

from consilium.appkit import errors  # noqa: F401 (declares `demo.failed`)
from consilium.cli.demo import chart
from consilium.ledger.errors import Refused
from consilium.runtime import files
from consilium.runtime.clock import wall_ms
from consilium.testkit.cluster import processes
from consilium.testkit.cluster.folder import NodeFolder

MESSAGES_FILE: Final = "admission.hl7"
VISIT_NUMBER: Final = "V30117"
"""The number is fixed, so that a visitor who sends the messages again does not start a second stay."""
IMPORT_TIMEOUT_S: Final = 120.0
ERROR_CHARS_MAX: Final = 600


def messages(now: datetime) -> bytes:
    """Return an ADT^A01 message and an ORU^R01 message with a potassium of 6.9 mmol/L, both dated `now`."""
    timestamp, serial_number = f"{now:%Y%m%d%H%M%S%z}", f"{now:%y%m%d%H%M%S}"
    record_number = f"{chart.ST_ANNA_NUMBER['value']}^^^&{chart.ST_ANNA_NUMBER['system']}&URI^MR"
    patient = f"PID|1||{record_number}||{chart.FAMILY}^{chart.GIVEN}^^^^^L||{chart.BORN:%Y%m%d}|F"
    visit = f"PV1|1|I|||||^Demir^^^^Dr.{'|' * 12}{VISIT_NUMBER}^^^STANNA^VN{'|' * 25}{timestamp}"
    segments = (
        rf"MSH|^~\&|ADT|STANNA|CONSILIUM|STANNA|{timestamp}||ADT^A01^ADT_A01|A{serial_number}|P|2.5.1",
        f"EVN|A01|{timestamp}",
        patient,
        visit,
        "PV2|||^Acute kidney injury",
        rf"MSH|^~\&|LAB|STANNA|CONSILIUM|STANNA|{timestamp}||ORU^R01^ORU_R01|R{serial_number}|P|2.5.1",
        patient,
        visit,
        f"OBR|1||L{serial_number}^STANNA|2823-3^Potassium^LN|||{timestamp}{'|' * 15}{timestamp}||CH|F",
        f"OBX|1|NM|2823-3^Potassium^LN||6.9|mmol/L^^UCUM|3.5-5.1|HH|||F|||{timestamp}",
    )
    return "".join(f"{segment}\r" for segment in segments).encode()


async def admit(node: NodeFolder, patient: bytes) -> None:
    """Save the messages in the node's folder, and run `consilium records import` on them as the node's hospital.

    Raises:
        Refused: `demo.failed`, with the command's error message.
    """
    path = node.path / MESSAGES_FILE
    now = datetime.fromtimestamp(wall_ms() / 1000).astimezone()
    await asyncio.to_thread(files.write_atomically, path, messages(now))
    command = ("records", "import", str(path), "--node", str(node.path), "--patient", patient.hex())
    process = await asyncio.create_subprocess_exec(
        *processes.CONSILIUM,
        *command,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        _, error_output = await asyncio.wait_for(process.communicate(), IMPORT_TIMEOUT_S)
    except TimeoutError:
        process.kill()
        await process.wait()
        raise Refused("demo.failed", "the hospital did not import the messages in time") from None
    if process.returncode:
        raise Refused("demo.failed", error_output.decode(errors="replace").strip()[-ERROR_CHARS_MAX:])
