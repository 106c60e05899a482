"""`consilium documents`: public documents that institutions publish. Reading them needs no token or wallet."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import hooks
from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import digits, identity_id, when
from consilium.appkit.cli.listing import plain
from consilium.appkit.cli.output import Answer, example, one_line, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import anybody, committed, institution, signed, unsigned
from consilium.client.operations.network import documents
from consilium.client.session import Session
from consilium.client.user_files import write_new
from consilium.contracts.network.documents import DOCUMENT_BYTES_MAX, NAME_CHARS_MAX, NAME_PATTERN, MediaType
from consilium.ledger.crypto import DIGEST_BYTES
from consilium.ledger.errors import Refused

app = group()

MEDIA_TYPES: Final[dict[str, MediaType]] = {
    ".csv": "text/csv",
    ".json": "application/json",
    ".md": "text/markdown",
    ".pdf": "application/pdf",
    ".txt": "text/plain",
}
"""The media type for each file extension."""
FHIR: Final[MediaType] = "application/fhir+json"

DigestArgument = Annotated[
    bytes, argument("DIGEST", "The document's digest.", parser=digits(DIGEST_BYTES, "a digest"))
]


def _parse_name(text: str) -> str:
    if len(text) > NAME_CHARS_MAX or not re.match(NAME_PATTERN, text):
        raise Refused(
            "cli.bad_value",
            f"{text!r} is not a valid name: use at most {NAME_CHARS_MAX} lowercase letters, digits, dots and "
            "hyphens",
        )
    return text


def _media_type(file: Path, is_fhir: bool) -> MediaType:
    media_type = FHIR if is_fhir else MEDIA_TYPES.get(file.suffix.lower())
    if media_type is None:
        raise Refused("cli.bad_value", f"{file}: the file extension must be one of {', '.join(MEDIA_TYPES)}")
    return media_type


def _read_content(file: Path) -> bytes:
    """Read a file, up to one byte more than the size limit."""
    try:
        with file.open("rb") as stream:
            return stream.read(DOCUMENT_BYTES_MAX + 1)
    except OSError as error:
        raise Refused("cli.unreadable", f"{file}: {error.strerror}") from None


@app.command(
    "publish",
    epilog=example(
        "consilium documents publish rules.json --node demo/node-0 --name claims.rules --version 3"
    ),
)
@signed(by=institution)
async def publish(
    session: Session,
    file: Annotated[
        Path, argument("FILE", f"At most {DOCUMENT_BYTES_MAX:,} bytes: {', '.join(MEDIA_TYPES)}.")
    ],
    name: Annotated[
        str,
        option(
            "--name NAME",
            "The name that all its versions share: lowercase letters, digits, dots and hyphens.",
            parser=_parse_name,
        ),
    ],
    version: Annotated[
        int, option("--version", "The version number, which must be higher than the latest one.", min=1)
    ],
    is_fhir: Annotated[bool, option("--fhir", "The file is a FHIR resource in JSON.")] = False,
) -> Answer:
    """Publish a public document as the node's institution. Every node serves it without a token.

    Never publish patient data: withdrawing a document does not remove the copies that others have made.
    """
    media_type = _media_type(file, is_fhir)
    content, description = _read_content(file), list[str]()
    for find_reviewer in hooks.DOCUMENT_REVIEWER.providers():
        if (review := find_reviewer(name)) is not None:
            content, sentences = review(content)
            description += map(one_line, sentences)
    digest, commit_result = await documents.publish(session, content, name, version, media_type)
    path = f"/documents/{digest.hex()}"
    json_output = {
        "digest": digest.hex(),
        "name": name,
        "version": version,
        "path": path,
        **committed(commit_result),
    }
    return Answer(
        json_output, "\n".join([*description, f"{name}, version {version}: every node serves it at {path}"])
    )


@app.command("list", epilog=example("consilium documents list --node demo/node-1"))
@unsigned
async def list_(
    session: Session,
    publisher: Annotated[
        bytes | None,
        option("--by ID", "Only documents from this institution.", parser=identity_id, show_default="all"),
    ] = None,
    name: Annotated[
        str | None, option("--name NAME", "Only documents with this name.", show_default="all")
    ] = None,
) -> Answer:
    """List the latest version of each published document."""
    published_documents = await documents.find(session.rpc, publisher, name)
    json_output = [
        {"digest": document.digest.hex(), **plain(document.about)} for document in published_documents
    ]
    rows = [
        (
            document.about.name,
            document.about.version,
            document.about.publisher.hex(),
            when(document.about.published_ms) if document.about.withdrawn_ms is None else "withdrawn",
            document.digest.hex(),
        )
        for document in published_documents
    ]
    columns = ("name", "version", "institution", "published", "digest")
    return Answer(json_output, table(f"{len(published_documents)} documents", columns, rows))


@app.command("get", epilog=example("consilium documents get 3f9a… --node demo/node-1 --out rules.json"))
@unsigned
async def get(
    session: Session,
    digest: DigestArgument,
    out: options.OutFile,
) -> Answer:
    """Download a document from any node, and verify it against its digest."""
    metadata, content = await documents.fetch(session.rpc, digest)
    write_new(out, content)
    json_output = {"file": str(out), "digest": digest.hex(), **plain(metadata)}
    return Answer(
        json_output, f"{out}: {metadata.name}, version {metadata.version}, by {metadata.publisher.hex()}"
    )


@app.command("withdraw", epilog=example("consilium documents withdraw 3f9a… --node demo/node-0"))
@signed(by=institution)
async def withdraw(session: Session, digest: DigestArgument) -> Answer:
    """Withdraw a document of the node's institution, so that nodes stop serving it.

    Its name and version cannot be reused.
    """
    commit_result = await documents.withdraw(session, digest)
    return Answer({"digest": digest.hex(), **committed(commit_result)}, f"{digest.hex()} is withdrawn")


@app.command("adopt", epilog=example("consilium documents adopt prescription.de 3f9a… --node demo/node-0"))
@signed(by=anybody)
async def adopt(
    session: Session,
    name: Annotated[
        str,
        argument(
            "NAME",
            "The name under which applications look it up: lowercase letters, digits, dots and hyphens.",
            parser=_parse_name,
        ),
    ],
    digest: Annotated[
        bytes | None,
        argument(
            "[DIGEST]",
            "The document's digest.",
            parser=digits(DIGEST_BYTES, "a digest"),
            show_default="adopt no document",
        ),
    ] = None,
) -> Answer:
    """Vote for the network to adopt a published document as its standard under the given name.

    It takes effect once a quorum of the institutions that run validators has voted for the same document.
    """
    tally = await documents.adopt(session, name, digest)
    is_agreed = tally.wanting >= tally.needed
    json_output = {**plain(tally), "is_agreed": is_agreed}
    outcome = "agreed" if is_agreed else "not agreed yet"
    return Answer(json_output, f"{name}: {tally.wanting} in favour, {tally.needed} required: {outcome}")


@app.command("adopted", epilog=example("consilium documents adopted --node demo/node-1"))
@unsigned
async def adopted(session: Session) -> Answer:
    """List the documents that the network has adopted, by name."""
    adoptions = await documents.adopted(session.rpc)
    rows = [(adoption.name, when(adoption.since_ms), adoption.document.hex()) for adoption in adoptions]
    return Answer(
        [plain(adoption) for adoption in adoptions],
        table(f"{len(adoptions)} adopted", ("name", "since", "digest"), rows),
    )
