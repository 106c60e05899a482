"""Older forms of records on real nodes: read back byte for byte, and a merge that a person carries out."""

from __future__ import annotations

import base64
import json
import shlex
from pathlib import Path

import pytest

from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.unit.ingest.readers.cda.documents import document
from tests.unit.ingest.readers.hl7v2.messages import PERSON, message, result, segment

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

FORMER = "4699^^^KH&1.2.276.0.99999.1&ISO^MR"


async def test_legacy_formats_are_imported_and_an_hl7_merge_leads_to_a_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", "a sentence of several words")
    files = {
        "summary.xml": document(),
        "day.hl7": result() + result(person={**PERSON, 3: FORMER}),
        "merge.hl7": message("ADT^A40", segment("MRG", {1: FORMER})),
    }
    for name, text in files.items():
        (tmp_path / name).write_bytes(text.encode())
    async with LocalCluster(2) as cluster:
        desk = Desk(cluster, tmp_path)
        place = ("--node", desk.node(0), "--patients", desk.file("patients"))
        summary, *day = await desk.run(
            "records", "import", desk.file("summary.xml"), desk.file("day.hl7"), *place
        )
        assert len({summary["patient"], *(one["patient"] for one in day)}) == 3
        (merged,) = await desk.run("records", "import", desk.file("merge.hl7"), *place)
        (claim,) = merged["claims"]
        assert sorted(one for side in claim["accounts"] for one in side) == sorted(
            one["patient"] for one in day
        )
        # The message alone has linked nothing; what it told the clerk to type does, with a second institution.
        wallet = ("--wallet", desk.file("patients") + "/" + merged["patient"])
        assert await desk.run("patients", "links", "--node", desk.node(0), *wallet) == []
        _, *words = shlex.split(claim["command"])
        begun = await desk.run(*words[:-1], desk.file("link"))
        assert begun["lacks"]
        await desk.run("patients", "link-accept", desk.file("link"), "--node", desk.node(1))
        both = [f"{desk.file('patients')}/{account}" for (account,) in claim["accounts"]]
        kept = ("--kept-wallet", both[0], "--kept-wallet", both[1])
        await desk.run("patients", "link-accept", desk.file("link"), "--node", desk.node(0), *kept)
        (linked,) = await desk.run("patients", "links", "--node", desk.node(0), *wallet)
        assert linked["standing"] == "linked"

        own = [
            (await desk.run("keys", "show", str(path)), path)
            for path in (tmp_path / "patients").glob("*.wallet")
        ]
        (path,) = (path for shown, path in own if shown["identity"] == merged["patient"])
        reader = (await cluster.clients[1].status())["institution"]
        grant = ("--grantee", reader, "--until", "30d", "--class", "all")
        await desk.run("consent", "grant", "--node", desk.node(0), "--wallet", str(path), *grant)
        read = ("records", "read", "--node", desk.node(1), "--custodian", str(cluster.folder))
        opened = await desk.run(*read, "--patient", merged["patient"], "--out", desk.file("chart"))
    values = [json.loads(path.read_bytes()) for path in map(Path, (one["file"] for one in opened["records"]))]
    kept = [
        one["content"][0]["attachment"]["data"]
        for one in values
        if one.get("resourceType") == "DocumentReference"
    ]
    assert sorted(map(base64.b64decode, kept)) == sorted(
        text.encode() for text in (result(), files["merge.hl7"])
    )
