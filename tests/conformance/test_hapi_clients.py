"""HAPI's FHIR client and HL7 v2 sender work with the gateway without special settings."""

import asyncio
from pathlib import Path

import pytest

from consilium.gateway.protocols.mllp.listener import Listener
from tests.conformance.gateway import TOKEN, flag
from tests.unit.gateway.protocols.mllp.conftest import Desk

pytestmark = pytest.mark.extended

HERE = Path(__file__).parent
CALLS = 4 * 30 - 1
"""The client repeats its calls with default settings, JSON, XML and compressed requests."""
PID = "PID|1||12^^^NORTH^MR||Udall^Nora||19610412|F"


async def lines_of(command):
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        output, errors = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode == 0, errors.decode()
    return output.decode().splitlines()


def message(kind, number, *segments):
    header = f"MSH|^~\\&|LAB|NORTH|CONSILIUM|NORTH|20240502080000+0000||{kind}|{number}|P|2.5.1"
    return "\r".join((header, *segments))


async def test_the_generic_fhir_client_passes_ordinary_calls(gateway, java_command):
    await gateway.send("POST", "Flag", flag(gateway.patient), 201)
    await gateway.record()
    lines = await lines_of(java_command(HERE / "HapiClient.java", gateway.url, TOKEN, gateway.patient))
    failures = [line for line in lines if not line.startswith("ok ")]
    assert not failures, "\n".join(failures)
    assert len(lines) == CALLS


async def test_the_hl7v2_sender_parses_positive_and_negative_acknowledgements(database, java_command):
    desk = Desk(database)
    result = (
        "OBR|1|P1|F1|57021-8^CBC^LN|||202405020700",
        "OBX|1|NM|718-7^Hemoglobin^LN||13.2|g/dL^^UCUM|||||F",
    )
    messages = [
        message("ADT^A04^ADT_A01", 1, "EVN|A04|20240502080000", PID, "PV1|1|O"),
        message("ORU^R01^ORU_R01", 2, PID, *result),
        message("ORU^R01^ORU_R01", 3, *result),
        message("NMQ^N01^NMQ_N01", 4),
    ]
    listener = Listener("127.0.0.1", 0, (), lambda: None, desk.taking.answer)
    try:
        lines = await lines_of(java_command(HERE / "HapiSender.java", listener.port, *messages))
    finally:
        await listener.close()
    # The listener rejects a message of an unsupported type.
    assert lines == ["ACK AA 1 null", "ACK AA 2 null", "ACK AE 3 100", "ACK AR 4 200"]
    assert desk.road.one("Observation")["valueQuantity"]["value"] == 13.2
