"""Documents of any size are listed at two hospitals, streamed on request, and erased with their content."""

from __future__ import annotations

import asyncio
import base64
import io
import json
import os
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import urlsplit

import pytest

from consilium import sdk
from consilium.client.content_ids import is_content, is_listing
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.documents import listings
from consilium.client.operations.charts import erasure, files
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import Payload, import_records
from consilium.client.wallet import Wallet
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import Endpoint, endpoint_of
from tests.cluster.fhir_endpoint_fixtures import DAY_MS, HOSPITAL, Ward, until_status

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(300)]

FHIR = "application/fhir+json"
MIB = 2**20
CLINIC = 3
LISTING_POLL = Retry(first_s=0.1, max_s=1.0, within_s=20.0)
NORMAL = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}]}


class Hospitals:
    """The author's gateway, and that of a clinic which has the default consent and stores no copy."""

    def __init__(self, ward: Ward, own: Endpoint, other: Endpoint, consent_id: bytes) -> None:
        self.ward, self.own, self.other, self.consent_id = ward, own, other, consent_id
        self.subject = f"Patient/{ward.who}"

    async def listed(self, endpoint: Endpoint, title: str) -> Any:
        """Wait until a complete search lists a document, and return it."""

        def is_listed(body: bytes) -> bool:
            return (
                f'"description":"{title}"'.encode() in body and len(body) < MIB and b"incomplete" not in body
            )

        path = f"DocumentReference?patient={self.ward.who}"
        body = await LISTING_POLL.poll(lambda: call(endpoint, "GET", path), is_listed)
        assert is_listed(body), (title, endpoint is self.own, body[-1_500:])
        resources = [entry["resource"] for entry in json.loads(body)["entry"]]
        (document,) = (resource for resource in resources if resource.get("description") == title)
        return document

    async def upload(self, body: Any, name: str, **headers: str) -> Any:
        headers = {
            "Content-Type": "video/mp4",
            "X-Security-Context": self.subject,
            "Content-Disposition": f'attachment; filename="{name}"',
            **headers,
        }
        return json.loads(await call(self.own, "POST", "Binary", 201, body, headers))

    def document(self, title: str, *contents: bytes) -> dict[str, Any]:
        attachments = [
            {
                "contentType": "application/pdf",
                "data": base64.b64encode(content).decode(),
                "title": f"{title}.pdf",
            }
            for content in contents
        ]
        return {
            "resourceType": "DocumentReference",
            "meta": NORMAL,
            "status": "current",
            "subject": {"reference": self.subject},
            "description": title,
            "content": [{"attachment": attachment} for attachment in attachments],
        }

    async def parts(self) -> list[bytes]:
        await self.ward.cluster.wait_level()
        lines = await records_of(self.ward.hospital.rpc, self.ward.patient.identity, with_parts=True)
        return [
            line.record
            for line in lines
            if not line.erased and (is_content(line.record) or is_listing(line.record))
        ]

    async def erase(self, resource_id: str) -> None:
        await erasure.request(self.ward.patient, "consent-withdrawn", record_ids=[bytes.fromhex(resource_id)])


@asynccontextmanager
async def two_hospitals():
    async with LocalCluster(4) as cluster:
        ward, doctor = Ward(cluster, CLINIC), Wallet.create("Kim", "practitioner")
        await ward.admit(20)
        await sdk.records.enrol(ward.hospital, "practitioner", doctor)
        until_ms = ward.patient.clock_ms + DAY_MS
        consent_id, _ = await sdk.consent.grant(
            ward.patient, ward.clinic.identity, ["TREAT"], not_after_ms=until_ms
        )
        await cluster.wait_level()
        async with (
            endpoint_of(cluster, HOSPITAL, doctor.identity) as own,
            endpoint_of(cluster, CLINIC, ward.lee.identity) as other,
        ):
            yield Hospitals(ward, own, other, consent_id)


async def call(endpoint: Endpoint, method: str, path: str, status=200, body=None, headers=None) -> bytes:
    body = json.dumps(body).encode() if isinstance(body, dict) else body
    headers = {"Authorization": f"Bearer {endpoint.token}", "Content-Type": FHIR, **(headers or {})}
    data = io.BytesIO(body) if isinstance(body, bytes) else body
    async with endpoint.http.request(
        method, f"{endpoint.url}/{path}", data=data, headers=headers
    ) as response:
        content = await response.read()
        assert response.status == status, content[:1_000]
        return content


async def downloads(endpoint: Endpoint, document: Any) -> list[bytes]:
    return [await call(endpoint, "GET", content["attachment"]["url"]) for content in document["content"]]


async def exported_document(hospitals: Hospitals, endpoint: Endpoint) -> Any:
    headers = {"Authorization": f"Bearer {endpoint.token}", "Prefer": "respond-async"}
    group = {
        "resourceType": "Group",
        "type": "person",
        "actual": True,
        "member": [{"entity": {"reference": hospitals.subject}}],
    }
    await call(endpoint, "PUT", "Group/ward", 201, {**group, "id": "ward"})
    async with endpoint.http.get(
        f"{endpoint.url}/Group/ward/$export?_type=DocumentReference", headers=headers
    ) as response:
        status_path = response.headers["Content-Location"].removeprefix(f"{endpoint.url}/")
    await until_status(endpoint, status_path, 200, 60)
    (file,) = (await endpoint.get(status_path))["output"]
    lines = (await call(endpoint, "GET", file["url"].removeprefix(f"{endpoint.url}/"))).splitlines()
    return next(json.loads(line) for line in lines if b'"Scan"' in line)


async def test_an_inline_document_is_listed_and_keeps_its_files_through_updates():
    async with two_hospitals() as hospitals:
        contents = [b"%PDF-1.4\n%" + os.urandom(size) for size in (int(3.4 * MIB), 100_000)]
        sent = hospitals.document("Scan", *contents)
        created = json.loads(await call(hospitals.own, "POST", "DocumentReference", 201, sent))
        path = f"DocumentReference/{created['id']}"
        for endpoint in (hospitals.other, hospitals.own):
            document = await hospitals.listed(endpoint, "Scan")
            attachments = [content["attachment"] for content in document["content"]]
            assert [(file["title"], file["size"]) for file in attachments] == [
                ("Scan.pdf", len(pdf)) for pdf in contents
            ]
            assert await downloads(endpoint, document) == contents
            assert (await endpoint.get(path))["content"] == sent["content"]
            assert await call(endpoint, "GET", f"Binary/{created['id']}") == json.dumps(sent).encode()
            for operation in (
                f"{hospitals.subject}/$everything",
                f"DocumentReference/$docref?patient={hospitals.ward.who}",
            ):
                assert attachments[0]["url"].encode() in await call(endpoint, "GET", operation)

        assert (await exported_document(hospitals, hospitals.own))["content"] == sent["content"]
        assert (await exported_document(hospitals, hospitals.other))["content"] == document["content"]

        for method, body in (("PUT", document), ("PATCH", {})):
            await call(hospitals.own, method, path, 200, {**body, "description": method})
            await hospitals.listed(hospitals.other, method)
            await hospitals.listed(hospitals.own, method)
            assert (await hospitals.other.get(path))["content"] == sent["content"]
        await call(hospitals.own, "PUT", path, 409, document)
        assert len(await hospitals.parts()) == 3
        await hospitals.erase(created["id"])
        assert await hospitals.parts() == []


async def test_sent_files_and_the_records_of_earlier_releases_are_listed(tmp_path, monkeypatch):
    async with two_hospitals() as hospitals:
        author, patient = hospitals.ward.hospital, hospitals.ward.patient.identity
        contents = {
            name: os.urandom(size)
            for name, size in (("small.dcm", 999), ("new.dcm", 16 * MIB), ("old.dcm", 66 * MIB))
        }
        for name, content in contents.items():
            if name == "old.dcm":
                monkeypatch.setattr(files, "LISTED_BYTES_MIN", files.FILE_BYTES_MAX)
            (tmp_path / name).write_bytes(content)
            await files.send(author, patient, tmp_path / name)
            for endpoint in (hospitals.own, hospitals.other):
                document = await hospitals.listed(endpoint, name)
                attachment = document["content"][0]["attachment"]
                assert (attachment["contentType"], attachment["size"]) == ("application/dicom", len(content))
                assert await downloads(endpoint, document) == [content]

        monkeypatch.setattr(listings, "is_large", lambda size: False)
        scan = os.urandom(5 * MIB)
        letter = hospitals.document("Old letter", scan)
        await import_records(
            author,
            patient,
            [Payload(json.dumps(letter).encode(), HeaderFields("DocumentReference", "", FHIR))],
        )
        document = await hospitals.listed(hospitals.other, "Old letter")
        assert await downloads(hospitals.other, document) == [scan]
        assert b"Old letter.pdf" in await call(
            hospitals.own, "GET", f"DocumentReference?patient={patient.hex()}"
        )
        assert (await hospitals.other.get(f"DocumentReference/{document['id']}"))["content"] == letter[
            "content"
        ]


async def test_a_raw_binary_follows_consent_and_erasure():
    async with two_hospitals() as hospitals:
        own, other, video = hospitals.own, hospitals.other, os.urandom(9 * MIB + 1)

        async def without_length():
            for start in range(0, len(video), 300_000):
                yield video[start : start + 300_000]

        restricted = await hospitals.upload(video, "restricted.mp4")
        for name, body, content in (
            ("short.mp4", video[:999], video[:999]),
            ("gait.mp4", without_length(), video),
        ):
            binary = await hospitals.upload(body, name, **{"X-Security-Label": "N"})
            path = f"Binary/{binary['id']}"
            for endpoint in (own, other):
                assert await downloads(endpoint, await hospitals.listed(endpoint, name)) == [content]
                assert base64.b64decode((await endpoint.get(path, Accept=FHIR))["data"]) == content
        decision_count = await hospitals.ward.decisions()
        assert await call(other, "GET", path) == video
        assert await hospitals.ward.decisions() == decision_count
        await other.get(f"Binary/{restricted['id']}", 404)

        described = {**hospitals.document("Gait"), "content": [{"attachment": {"url": path}}]}
        await call(own, "POST", "DocumentReference", 201, described)
        document = await hospitals.listed(other, "Gait")
        assert await downloads(other, document) == [video]
        await other.get(f"DocumentReference/file-{binary['id']}", 404)
        await sdk.consent.revoke(hospitals.ward.patient, hospitals.consent_id)
        await until_status(other, path, 404, 30)
        assert len(await hospitals.parts()) == 2
        await hospitals.erase(document["id"])
        assert len(await hospitals.parts()) == 1
        await until_status(own, path, 404, 30)


async def test_a_refused_or_interrupted_upload_leaves_nothing_and_delays_nothing():
    async with two_hospitals() as hospitals:
        own, address = hospitals.own, urlsplit(hospitals.own.url)

        async def begin(size: int, context: str):
            reader, writer = await asyncio.open_connection(address.hostname, address.port)
            writer.write(
                f"POST /fhir/Binary HTTP/1.1\r\nHost: {address.netloc}\r\nAuthorization: Bearer {own.token}\r\n"
                f"Content-Type: video/mp4\r\nX-Security-Context: {context}\r\nContent-Length: {size}\r\n\r\n".encode()
            )
            return reader, writer

        for size, context, status in (
            (60 * 2**30 + 1, hospitals.subject, b"413"),
            (MIB, "Patient/nobody", b"400"),
        ):
            reader, writer = await begin(size, context)
            assert status in await reader.readline()
            writer.close()
        _, writer = await begin(30 * MIB, hospitals.subject)
        writer.write(bytes(20 * MIB))
        await writer.drain()
        await call(own, "POST", "DocumentReference", 201, hospitals.document("Meanwhile", b"%PDF-1.4"))
        await hospitals.listed(hospitals.other, "Meanwhile")
        writer.close()
        await hospitals.upload(bytes(30 * MIB), "again.mp4")
        await hospitals.listed(own, "again.mp4")
        assert len(await hospitals.parts()) == 1
