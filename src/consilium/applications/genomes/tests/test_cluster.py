"""The commands and htsget on real nodes, read by bcftools, pysam and the `crypt4gh` command."""

import asyncio
import gzip
import json
import os
import random
import shutil
import subprocess
import sys
from base64 import b64decode
from pathlib import Path

import pytest
from crypt4gh.keys import c4gh

from consilium import sdk
from consilium.applications.genomes.client import importing
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.tests.files import data_lines, line, write_panel
from consilium.client import wallet as wallets
from consilium.client.operations.network.history import events_of
from tests.cluster.application_gateway import gateway_of
from tests.cluster.founded_network import command

pytestmark = pytest.mark.cluster

PASSPHRASE = "a sentence of several words"
GENE_LINES = [one for one in data_lines(sample.vcf()) if one.startswith("chr10")]


@pytest.fixture
def ada(consilium_cluster, tmp_path, monkeypatch):
    """Write the panel and the patient's wallet, and return a function that runs a command at the first node."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
    wallets.save(consilium_cluster.patient.wallet, Path("ada.wallet"), PASSPHRASE, wallets.Cost(1, 8 * 1024))
    write_panel(Path("panel"))

    async def run(*words, node=consilium_cluster.nodes[0].path):
        result = await command(*words, "--node", node)
        await consilium_cluster.wait_level()
        return result

    return run


def bcftools(url, token):
    """Run `bcftools view` as a user would. htslib sends a token over plain HTTP only if it is told to."""
    Path("token").write_text(token)
    environment = {
        "PATH": os.environ["PATH"],
        "HTS_AUTH_LOCATION": "token",
        "HTS_ALLOW_UNENCRYPTED_AUTHORIZATION_HEADER": "I understand the risks",
    }
    return subprocess.run(
        ["bcftools", "view", url], env=environment, capture_output=True, text=True, timeout=60
    )


def decrypted(path):
    program = Path(sys.executable).with_name("crypt4gh")
    done = subprocess.run(
        [program, "decrypt", "--sk", "archive.sec"],
        input=Path(path).read_bytes(),
        capture_output=True,
        check=True,
    )
    return gzip.decompress(done.stdout).decode()


@pytest.mark.skipif(not shutil.which("bcftools"), reason="bcftools is not installed; see .ci/install-tools")
async def test_bcftools_reads_exactly_the_permitted_gene_and_nothing_after_revocation(consilium_cluster, ada):
    cluster, patient = consilium_cluster, consilium_cluster.patient.identity
    await asyncio.to_thread(Path("ada.vcf").write_text, sample.vcf())
    imported = await ada(
        "genomes",
        "import",
        "ada.vcf",
        "--patient",
        patient.hex(),
        "--panel",
        "panel",
        "--patient-wallet",
        "ada.wallet",
    )
    assert (imported["lines"], imported["unsorted"]) == ({"TPMT": 2, "CYP2C19": 3, "APOE": 1}, False)

    async def decisions():
        await cluster.wait_level()
        return len([one async for one in events_of(cluster.clients[0], ["access.decided"], patient)])

    async with gateway_of(cluster, 3) as gateway:
        doctor = await gateway.person("Genome Reader", "genomes.reader", licensed=True)
        path, reader = f"/apps/genomes/variants/{patient.hex()}", doctor.wallet.identity.hex()
        unknown = await doctor.get(f"/apps/genomes/variants/{'0' * 32}")
        assert (unknown.status, unknown.json["htsget"]["error"]) == (404, "NotFound")
        assert (await doctor.get(path)).body == unknown.body

        # The patient needs only a node's address, and no token.
        own = {"node": cluster.nodes[3].url()}
        terms = ("--to", reader, "--until", "30d", "--wallet", "ada.wallet")
        permitted = await ada("genomes", "permit", "CYP2C19", *terms, **own)
        (listed,) = await ada("genomes", "permissions", "--wallet", "ada.wallet", **own)
        assert (listed["reader"], listed["genes"], permitted["unreached"]) == (reader, ["CYP2C19"], [])

        before = await decisions()
        read = await asyncio.to_thread(bcftools, gateway.url + path, doctor.token)
        assert (read.returncode, data_lines(read.stdout)) == (0, GENE_LINES), read.stderr
        assert not any(word in read.stdout for word in ("APOE", "TPMT", "EXAMPLE"))
        ranged = f"{gateway.url}{path}?referenceName=10&start=94781858&end=94781859"
        assert data_lines((await asyncio.to_thread(bcftools, ranged, doctor.token)).stdout) == GENE_LINES[2:]
        closed = await doctor.get(f"{path}?referenceName=chr19&start=44905000&end=44910000")
        assert (closed.status, closed.body) == (unknown.status, unknown.body)
        assert (await doctor.get(f"{path}.csi")).status == 404
        assert await decisions() == before + 3

        (block,) = (await doctor.get(f"{path}?class=header")).json["htsget"]["urls"]
        assert b64decode(block["url"].partition(",")[2]).endswith(b"FORMAT\tSAMPLE\n")
        errors = {
            "format=BAM": "UnsupportedFormat",
            "start=5": "InvalidInput",
            "referenceName=10&start=x": "InvalidInput",
            "referenceName=10&start=9&end=5": "InvalidRange",
            "class=header&referenceName=10": "InvalidInput",
        }
        for query, name in errors.items():
            reply = await doctor.get(f"{path}?{query}")
            assert (reply.status, reply.json["htsget"]["error"]) == (400, name), query
        assert (await gateway.anonymous.get(path)).json["htsget"]["error"] == "InvalidAuthentication"
        info = await gateway.anonymous.get("/apps/genomes/variants/service-info")
        assert info.json["type"]["artifact"] == "htsget"
        results = (await doctor.get(f"/fhir/Observation?patient={patient.hex()}")).text
        assert ("Poor Metabolizer" in results, "TPMT" in results) == (True, False)

        await ada("consent", "revoke", permitted["consent"], "--wallet", "ada.wallet")
        read = await asyncio.to_thread(bcftools, gateway.url + path, doctor.token)
        assert (read.returncode != 0, read.stdout) == (True, "")
        assert (await doctor.get(path)).body == unknown.body


async def test_crypt4gh_opens_the_export_of_a_large_genome(consilium_cluster, ada):
    cluster, patient, noise = consilium_cluster, consilium_cluster.patient.identity.hex(), random.Random(1)
    rest = [line(f"{at} A C 0/1 GT PASS X={noise.randbytes(4_000).hex()}", "chr20") for at in range(1, 1_100)]
    text = sample.vcf() + "".join(rest)
    assert len(rest) * 4_000 > importing.RECORD_BYTES_MAX
    await asyncio.to_thread(Path("ada.vcf").write_text, text)
    await asyncio.to_thread(c4gh.generate, "archive.sec", "archive.pub", None, None)

    published = await ada("genomes", "publish", "panel", "--version", "1")
    for index in range(3):
        await sdk.documents.adopt(cluster.session(index), "genomes.panel", bytes.fromhex(published["digest"]))
    await cluster.wait_level()
    results = [await ada("genomes", "import", "ada.vcf", "--patient", patient) for _ in range(2)]
    assert [(one["imported"], one["unsorted"]) for one in results] == [(True, True), (False, False)]

    await ada("genomes", "export", "--to", "archive.pub", "--out", "all.c4gh", "--wallet", "ada.wallet")
    assert sorted(data_lines(await asyncio.to_thread(decrypted, "all.c4gh"))) == sorted(data_lines(text))

    other = cluster.nodes[1].path
    terms = ("--to", cluster.institution(1).identity.hex(), "--until", "30d", "--wallet", "ada.wallet")
    await ada("genomes", "permit", "CYP2C19", *terms)
    exported = await ada(
        "genomes", "export", "--patient", patient, "--to", "archive.pub", "--out", "one.c4gh", node=other
    )
    assert (exported["genes"], exported["remainder"]) == (["CYP2C19"], False)
    assert data_lines(await asyncio.to_thread(decrypted, "one.c4gh")) == GENE_LINES
    refused = {
        "genomes.not_found": ("--to", "archive.pub", "--gene", "APOE"),
        "genomes.bad_key": ("--to", "archive.sec"),
    }
    for code, words in refused.items():
        with pytest.raises(AssertionError, match=json.dumps(code)):
            await ada("genomes", "export", "--patient", patient, "--out", "no.c4gh", *words, node=other)
    assert not await asyncio.to_thread(Path("no.c4gh").exists)
