"""Fixtures and sample data that `test_export.py` shares with other test modules."""

import asyncio
import json
import random
import subprocess

from consilium import sdk
from consilium.client import Disclosure
from consilium.client.wallet import Wallet, save
from consilium.contracts.kernel.classes import GENETICS
from tests.cluster.own_records_fixtures import PASSPHRASE

CLINIC, LABORATORY, INSURER = 0, 1, 3
PATIENT = (
    b'{"resourceType": "Patient", "id": "1", "name": [{"family": "Example"}], "birthDate": "1980-01-02"}'
)
WEIGHT, RESULT = (
    b'{"resourceType": "Observation", "id": "7", "status": "final", "code": {"text": "%b"},'
    b' "subject": {"reference": "Patient/1"}, "valueQuantity": {"value": 70.50}}' % name
    for name in (b"Weight", b"Panel")
)
SCAN = random.Random(1).randbytes(sdk.charts.WHOLE_BYTES_MAX + 1)


def payload(raw, *classes):
    resource = json.loads(raw)
    header = sdk.records.HeaderFields(resource["resourceType"], resource["id"], "application/fhir+json")
    return sdk.records.Payload(raw, header, classes or (sdk.records.GENERAL,))


async def fill_chart(cluster, desk):
    """Give Ada records from two authors, a large file, a consent, a coverage and a disclosure."""
    clinic, laboratory, insurer = map(cluster.session, (CLINIC, LABORATORY, INSURER))
    ada = Wallet.create("Ada", "patient")
    patient = cluster.session(CLINIC, ada)
    await sdk.records.enrol(clinic, "patient", ada)
    ada = await sdk.records.open_compartments(patient, ada, clinic.identity, lambda wallet: None)
    await asyncio.to_thread(save, ada, desk.folder / "ada.wallet", PASSPHRASE)
    for author in (clinic, laboratory):
        await sdk.writing.invite(patient, author.identity)
    class_map = await sdk.records.class_map_from(patient, ada)
    await sdk.records.import_records(clinic, ada.identity, [payload(PATIENT), payload(WEIGHT)])
    await cluster.wait_level()
    await sdk.records.import_records(
        laboratory, ada.identity, [payload(RESULT, GENETICS)], class_map=class_map
    )
    (desk.folder / "scan.dcm").write_bytes(SCAN)
    await sdk.files.send(clinic, ada.identity, desk.folder / "scan.dcm")
    await sdk.consent.grant(
        patient, insurer.identity, ["HPAYMT"], not_before_ms=0, not_after_ms=sdk.consent.FOREVER
    )
    await desk.run("claims", "plan", "employer", "--node", desk.node(INSURER))
    cover = ("--patient", ada.identity.hex(), "--plan", "north-silver", "--name", "Ada Example")
    await desk.run("claims", "cover", *cover, "--node", desk.node(INSURER))
    sale = Disclosure("datasets", b"order", insurer.identity, "HRESCH")
    await sdk.patient_data.log_disclosure(laboratory, sale, [ada.identity])


def check_manifests(folder):
    """Check the manifests with an independent program. The `bagit` package has no wheel, so it is not in the lock."""
    subprocess.run(
        ["sha256sum", "-c", "manifest-sha256.txt", "tagmanifest-sha256.txt"], cwd=folder, check=True
    )
