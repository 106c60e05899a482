"""Fictional charts and documents for the browser tests, and the steps that several of those tests share."""

from __future__ import annotations

import json
import struct
import uuid
import zlib
from base64 import b64encode
from typing import Any

from playwright.async_api import Locator, Page

from consilium import sdk
from consilium.client.operations.records import records
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.wallet import Wallet

PATIENT = {"reference": "urn:uuid:00000000-0000-4000-8000-000000000001"}
RELEASED = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}]}


def allergy(substance: str) -> dict[str, Any]:
    return {"resourceType": "AllergyIntolerance", "patient": PATIENT, "code": {"text": substance}}


def medication(name: str) -> dict[str, Any]:
    return {
        "resourceType": "MedicationRequest",
        "status": "active",
        "intent": "order",
        "subject": PATIENT,
        "medicationCodeableConcept": {"text": name},
    }


def document(title: str, content_type: str, content: bytes, *, released: bool = True) -> dict[str, Any]:
    return {
        "resourceType": "DocumentReference",
        **({"meta": RELEASED} if released else {}),
        "status": "current",
        "subject": PATIENT,
        "type": {"text": title},
        "content": [{"attachment": {"contentType": content_type, "data": b64encode(content).decode()}}],
    }


def pdf(*pages: str, catalog: str = "") -> bytes:
    """Return a PDF with one line of text on each page. `catalog` adds entries to its root object."""
    kids = " ".join(f"{4 + 2 * number} 0 R" for number in range(len(pages)))
    objects = [
        f"<</Type/Catalog/Pages 2 0 R{catalog}>>",
        f"<</Type/Pages/Kids[{kids}]/Count {len(pages)}>>",
        "<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>",
    ]
    for text in pages:
        stream = f"BT /F1 18 Tf 50 250 Td ({text}) Tj ET"
        objects += [
            f"<</Type/Page/Parent 2 0 R/MediaBox[0 0 595 300]/Contents {len(objects) + 2} 0 R"
            "/Resources<</Font<</F1 3 0 R>>>>>>",
            f"<</Length {len(stream)}>>\nstream\n{stream}\nendstream",
        ]
    body, table = "%PDF-1.4\n", f"xref\n0 {len(objects) + 1}\n0000000000 65535 f \n"
    for number, one in enumerate(objects, 1):
        table += f"{len(body):010} 00000 n \n"
        body += f"{number} 0 obj\n{one}\nendobj\n"
    return (
        f"{body}{table}trailer<</Size {len(objects) + 1}/Root 1 0 R>>\nstartxref\n{len(body)}\n%%EOF".encode()
    )


def png(size: int) -> bytes:
    """Return a square grey gradient."""

    def chunk(content: bytes) -> bytes:
        return struct.pack(">I", len(content) - 4) + content + struct.pack(">I", zlib.crc32(content))

    header = struct.pack(">IIBBBBB", size, size, 8, 0, 0, 0, 0)
    pixels = zlib.compress(bytes([0, *range(size)]) * size)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR" + header) + chunk(b"IDAT" + pixels) + chunk(b"IEND")


async def import_chart(cluster: Any, *resources: dict[str, Any]) -> None:
    """Import resources about the cluster's patient at the institution that enrolled her."""
    person = {"resourceType": "Patient", "name": [{"text": "Ada Byron"}], "birthDate": "1966-02-01"}
    entries = [{"fullUrl": PATIENT["reference"], "resource": person}]
    entries += [
        {"fullUrl": f"urn:uuid:{one.get('id') or uuid.uuid4()}", "resource": one} for one in resources
    ]
    bundle = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
    await sdk.fhir.import_bundle(cluster.session(0), cluster.patient.wallet, bundle, cluster.clients)


async def write_record(
    cluster: Any, node: int, resource: dict[str, Any], author: Wallet | None = None
) -> None:
    """Add one general record through a node, by default as its institution. Only the first has a basis for writing."""
    payload = Payload(
        json.dumps(resource).encode(), HeaderFields(resource["resourceType"], "", "application/fhir+json")
    )
    await records.import_records(cluster.session(node, author), cluster.patient.identity, [payload])


async def open_section(page: Page, tab: str) -> None:
    """Open a section of a chart, such as "medications". On a phone, a clinician first opens the drawer."""
    button = page.locator(f"#tab-{tab}")
    await button.wait_for(state="attached")
    if not await button.is_visible():
        await page.locator(".open-sections").click()
    await button.click()


async def choose_in_more(page: Page, action: str) -> None:
    """Choose one of the actions that the banner keeps in its menu."""
    await page.locator(".chart-actions summary").click()
    await page.locator(".chart-actions").get_by_role("button", name=action).click()


async def request_general_records(page: Page) -> None:
    """Ask the patient for the records of a chart that has no consent."""
    await page.get_by_role("button", name="Request records").click()
    await page.get_by_role("button", name="Request the general records").click()


async def open_document(page: Page, title: str) -> Locator:
    """Expand a document in the Documents tab, and return its line."""
    await open_section(page, "documents")
    line = page.locator("[data-section=documents] cs-entry", has=page.locator("summary", has_text=title))
    await line.locator("summary").first.get_by_text(title).click()
    return line
