"""What the hospital of the main job receives, and what another hospital must then find in each chart."""

import json
import os
from dataclasses import dataclass
from pathlib import Path

from consilium.testkit.synthetic.patients import generate_bundle
from tests.support.suites import PROJECT
from tests.unit.ingest.readers.cda import documents

HEADER = (
    "MSH|^~\\&|EHR|KH|CONSILIUM|KH|20240502080000+0200||{}|{}|P|2.5.1\r"
    "PID|1||4711^^^KH^MR||Miller^Ada||19580303|F\r"
)
ADMISSION = HEADER.format("ADT^A01^ADT_A01", 1) + "PV1|1|I|||||||||||||||||V1^^^KH^VN\r"
RESULT = (
    HEADER.format("ORU^R01^ORU_R01", 2) + "OBR|1||F1|57021-8^CBC^LN|||202405020700+0200||||||||||||||||||F\r"
    "OBX|1|NM|718-7^Hemoglobin^LN||13.2|g/dL^^UCUM|12-16|N|||F\r"
)


@dataclass(frozen=True)
class Delivery:
    """One patient's files, her record number as `system|value`, and a measurement that the files contain."""

    files: tuple[Path, ...]
    record_number: str
    loinc_code: str
    value: float


def public_deliveries():
    """Return unchanged third-party files, or nothing if their folder is absent."""
    data = Path(os.environ.get("CONSILIUM_TEST_DATA") or PROJECT.parent / "shared" / "data")
    if not data.is_dir():
        return []
    (bundle,) = (data / "synthea").glob("María_Luisa_Razo_*.json")
    messages = tuple(data / "hl7v2" / name for name in ("ADT01-23.hl7", "LAB-ORU-2.hl7"))
    document = data / "ccda" / "Cerner-Transition_of_Care_Referral_Summary.xml"
    return [
        _bundle_delivery(bundle),
        Delivery((document,), "urn:oid:2.16.840.1.113883.1.13.99999.1|106", "8480-6", 150),
        Delivery(messages, "urn:hl7v2:1|10006579", "20509-6", 13.4),
    ]


def generated_deliveries(folder):
    def write(name, content):
        (folder / name).write_bytes(content)
        return folder / name

    document = write("summary.xml", documents.document().encode())
    messages = (write("admission.hl7", ADMISSION.encode()), write("result.hl7", RESULT.encode()))
    return [
        _bundle_delivery(write("bundle.json", generate_bundle(seed=1))),
        Delivery((document,), f"urn:oid:{documents.HOSPITAL}|K-4711", "718-7", 13.2),
        Delivery(messages, "urn:hl7v2:KH|4711", "718-7", 13.2),
    ]


def _bundle_delivery(path):
    resources = [entry["resource"] for entry in json.loads(path.read_bytes())["entry"]]
    (patient,) = (resource for resource in resources if resource["resourceType"] == "Patient")
    number = next(
        identifier
        for identifier in patient["identifier"]
        if any(coding["code"] == "MR" for coding in identifier.get("type", {}).get("coding", ()))
    )
    measurement = next(resource for resource in resources if "valueQuantity" in resource)
    return Delivery(
        (path,),
        f"{number['system']}|{number['value']}",
        measurement["code"]["coding"][0]["code"],
        measurement["valueQuantity"]["value"],
    )
