"""Feed mutations of the project's generated files to the file readers, and print each finding.

    python -m tests.fuzzing.files SEED CPU_SECONDS [READER...]

Every input must give a result or a refusal with a catalogued code, within CPU_S_MAX. A finding names its reader and the
seed of its input, from which `mutation` builds that input again.
"""

import asyncio
import io
import itertools
import os
import re
import sys
import traceback
from contextlib import suppress
from functools import cache
from random import Random

import pydicom

from consilium.applications.claims.formats.x12 import reader as x12
from consilium.applications.claims.tests import x12_messages
from consilium.formats.dicom import transcoding
from consilium.formats.dicom.instances import InstanceReader
from consilium.formats.dicom.pixels import Frame, Rendering, render
from consilium.gateway.protocols.dicomweb.media import MultipartReader
from consilium.ingest.classification import file_text, imaging
from consilium.ingest.classification.letter_search import letter_categories
from consilium.ingest.classification.table import network_table
from consilium.ingest.payloads import prepare
from consilium.ingest.readers.input_files import read_chart
from consilium.ledger.catalogue import entry_of
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.studies import STOW_TYPE, generate_study, stow_body
from tests.support.dicom_samples import rejection_note
from tests.unit.ingest.readers.cda import documents

CPU_S_MAX = 12
"""A reader in a process of its own may use ten seconds before it is ended."""
PATIENT = {"identifier": [{"system": "urn:oid:2.999.1", "value": "1"}], "name": [{"family": "Gale"}]}
RTF = (
    rb"{\rtf1\ansi\ansicpg1252{\fonttbl{\f0\fcharset0 Arial;}}{\header Ward 3}\f0 Psychiatric: alert.\par "
    rb"No family history of gout. Gr\'f6\u223?e 10{\super 5}{\field{\*\fldinst HYPERLINK \"a\"}{\fldrslt a}}"
    rb"{\*\shppict{\pict\pngblip 8950}}}"
)
EXTREMES = (
    *(b"", b"0", b"-1", b"1e400", b"NaN", b"9" * 5_000, b"99991231235959", b"00000000", b"\0", b"\xff" * 4),
    *(
        b"\xff\xff\xff\x7f",
        b"\xfe\xff\x00\xe0",
        b"SQ",
        b"UN",
        "\u00b2\u0663\U0001f600".encode(),
        b" ",
        b"\r\n",
    ),
)
_TOKEN = re.compile(rb"[\w.+-]+")
_ELEMENT = re.compile(rb"<\w[^<>]*/>|\w{1,99}=\"[^\"]*\"|[^~]{0,300}~|\{[^{}]*\}")


def read_cda(content):
    prepare(read_chart(content), network_table().with_screening(True))


def read_rtf(content):
    letter_categories(file_text.read_file("application/rtf", content).text)
    file_text.plain_text(content.decode("latin-1"))


def read_multipart(content):
    async def pieces():
        for start in range(0, len(content), 97):
            yield content[start : start + 97]

    async def read():
        boundary = STOW_TYPE.rpartition("boundary=")[2].strip('"')
        async for part in MultipartReader(pieces(), boundary).parts():
            async for _ in part:
                pass

    asyncio.run(read())


def read_dicom(content):
    entry, details, inflated = InstanceReader().read(io.BytesIO(content), len(content))
    imaging.categories_of(details.attributes, network_table())
    if transcoding.can_convert(entry):
        with suppress(Refused):
            transcoding.to_default_syntax(content)
    if entry.frames and (
        span := details.fragments[0][0] if details.fragments else details.bulk.get("7FE00010")
    ):
        pixels = (content + inflated)[span[0] :][: span[1]]
        render(Frame(details, entry.transfer_syntax, 0, pixels), Rendering("image/png", 90))


def dicom_files():
    (file,) = generate_study(PATIENT, 1, 8)
    implicit, compressed = (pydicom.dcmread(io.BytesIO(file)) for _ in range(2))
    implicit.file_meta.TransferSyntaxUID = pydicom.uid.ImplicitVRLittleEndian
    compressed.compress(pydicom.uid.RLELossless, generate_instance_uid=False)
    outputs = io.BytesIO(), io.BytesIO()
    for dataset, output in zip((implicit, compressed), outputs, strict=True):
        dataset.save_as(output)
    return [file, *(output.getvalue() for output in outputs), rejection_note(file, "1.2.3")]


def x12_files():
    person = x12_messages.Person("M100", "Nora")
    inquiries = (x12_messages.eligibility(person), x12_messages.review(person, "T1"))
    return [*inquiries, x12_messages.claims(x12_messages.Billed("C1", person))]


READERS = {
    "cda": (read_cda, lambda: [documents.document().encode()]),
    "rtf": (read_rtf, lambda: [RTF]),
    "x12": (x12.read, x12_files),
    "multipart": (read_multipart, lambda: [b"".join(stow_body([b"one", b"two" * 50]))]),
    "dicom": (read_dicom, dicom_files),
}


@cache
def samples(name):
    return READERS[name][1]()


def mutation(name, seed):
    """Return a sample in which up to three tokens, elements or runs of bytes are replaced, repeated or removed."""
    rng = Random(seed)
    content = rng.choice(samples(name))
    for _ in range(rng.randint(1, 3)):
        spans = [match.span() for match in rng.choice((_TOKEN, _ELEMENT)).finditer(content)]
        start = rng.randint(0, len(content))
        start, end = (
            rng.choice(spans) if spans and rng.random() < 0.7 else (start, start + rng.choice((1, 2, 4, 40)))
        )
        old, other_start = content[start:end], rng.randint(0, len(content))
        choices = (
            rng.choice(EXTREMES),
            old * rng.choice((2, 300)),
            content[other_start:][: len(old)],
            rng.randbytes(len(old)),
        )
        new = rng.choice(choices)
        # A binary format survives only a change that keeps its lengths.
        new = new.ljust(len(old))[: len(old)] if name == "dicom" and rng.random() < 0.9 else new[:1_000_000]
        content = content[:start] + new + content[end:]
    return content


def cpu_s():
    return sum(os.times()[:4])


def finding(name, seed):
    """Return what is wrong with a reader's answer to one input, or an empty text."""
    content, started_s = mutation(name, seed), cpu_s()
    try:
        try:
            READERS[name][0](content)
        except Refused as refusal:
            entry_of(refusal.code)
    except Exception:  # noqa: BLE001 - Any other error is the finding.
        return traceback.format_exc(limit=-2)
    return f"it took {cpu_s() - started_s:.0f} s" if cpu_s() - started_s > CPU_S_MAX else ""


def fuzz(name, seed, cpu_s_max):
    """Return the number of inputs, and one seed for each distinct finding."""
    until_s, seeds_by_finding = cpu_s() + cpu_s_max, {}
    for count in itertools.count(1):
        if problem := finding(name, f"{seed} {count}"):
            seeds_by_finding.setdefault(problem.partition("Error")[0], (f"{seed} {count}", problem))
        if cpu_s() > until_s:
            break
    return count, list(seeds_by_finding.values())


if __name__ == "__main__":
    for reader_name in sys.argv[3:] or READERS:
        input_count, findings = fuzz(reader_name, sys.argv[1], float(sys.argv[2]))
        print(f"{reader_name}: {input_count} inputs, {len(findings)} findings", flush=True)
        print(*(f"seed {seed!r}: {problem}" for seed, problem in findings), sep="\n")
