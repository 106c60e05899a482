"""The `consilium federation` commands."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

from consilium.appkit import (
    Answer,
    Made,
    Whole,
    anybody,
    argument,
    committed,
    example,
    group,
    identity_id,
    institution,
    option,
    options,
    person,
    signed,
    table,
    unsigned,
    when,
)
from consilium.applications.federation import client, contract
from consilium.applications.federation.contract import links
from consilium.applications.federation.formats import description
from consilium.applications.federation.workflows import follower
from consilium.applications.federation.workflows.readers import Readers
from consilium.client import RpcClient, Session, read_given, write_new
from consilium.ledger.api import RECEIPT_BYTES_MAX, Refused, genesis_to_json

app = group()

Network = Annotated[str, argument("NETWORK", "The other network's name or chain id.")]
Practitioner = Annotated[bytes, argument("PRACTITIONER", "The practitioner's id.", parser=identity_id)]


def _description(
    file: Annotated[Path, argument("FILE", "The other network's description.")],
) -> contract.Recognise:
    return description.read(file)


async def _chain_id(session: Session, typed: str) -> bytes:
    networks = [one.network for one in await client.current_links(session)]
    found = [one for one in networks if one.chain_id.hex() == typed.lower()]
    found = found or [one for one in networks if one.name.casefold() == typed.casefold()]
    if len(found) != 1:
        raise links.UNKNOWN_NETWORK(
            f"{len(found)} recognised networks have the name or chain id {typed[:100]!r}"
        )
    return found[0].chain_id


def _tally(tally: contract.LinkTally, decision: str, **more: str) -> Answer:
    value = {"chain_id": tally.chain_id.hex(), "agreeing": tally.agreeing, "needed": tally.needed}
    words = decision if tally.is_decided else f"{tally.agreeing} of the {tally.needed} votes that are needed"
    return Answer(
        {**value, "decided": tally.is_decided, **more},
        Whole("; ".join((words, *(f"{name} {text}" for name, text in more.items())))),
    )


@app.command(
    "describe",
    epilog=example(
        "consilium federation describe --node demo/node-0 --name 'Alpine Health' --country AT "
        "--address https://portal.alpine.example --out alpine.json"
    ),
)
@unsigned
async def describe(
    session: Session,
    name: Annotated[
        str, option("--name TEXT", "This network's name, as the other network's patients see it.")
    ],
    country: Annotated[str, option("--country CODE", "This network's country, such as AT.")],
    addresses: Annotated[
        list[str], option("--address URL", "A portal listener of this network. Repeatable.")
    ],
    out: options.OutFile,
) -> Answer:
    """Write this network's description, on which another network's members vote.

    It lists the institutions that run a validator. You can edit that list before you send the file.
    """
    body = await client.describe(session, name, country.upper(), addresses)
    description.write(out, body)
    fingerprint = contract.terms_digest(body).hex()
    return Answer(
        {"file": str(out), "fingerprint": fingerprint}, Whole(f"{out} has the fingerprint {fingerprint}")
    )


@app.command("recognise", epilog=example("consilium federation recognise alpine.json --node demo/node-0"))
@signed(by=institution)
async def recognise(session: Session, body: Annotated[contract.Recognise, Made(_description)]) -> Answer:
    """Vote to trust another network, or to update or revive its link. Every voter needs the same file.

    Read the file first, and confirm with that network's operators that it is theirs.
    """
    tally = await client.recognise(session, body)
    return _tally(tally, f"{body.network.name} is recognised", fingerprint=contract.terms_digest(body).hex())


@app.command("end", epilog=example("consilium federation end 'Alpine Health' --node demo/node-0"))
@signed(by=institution)
async def end(session: Session, network: Network) -> Answer:
    """Vote to end a link. With the deciding vote, that network's readers lose all access."""
    return _tally(await client.end(session, await _chain_id(session, network)), "the link has ended")


@app.command("list", epilog=example("consilium federation list --node demo/node-0"))
@unsigned
async def list_(session: Session) -> Answer:
    """List the linked networks with their status, addresses and institutions."""
    values: list[dict[str, Any]] = []
    for link in await client.current_links(session):
        network, status = link.network, "active"
        try:
            follower.require_lasting(link, session.clock_ms)
        except Refused as problem:
            status = problem.code.partition(".")[2]
        values.append(
            {
                "name": network.name,
                "country": network.country,
                "chain_id": network.chain_id.hex(),
                "status": status,
                "height": link.height,
                "expires_ms": link.expires_ms,
                "addresses": network.addresses,
                "institutions": [
                    {"id": who.hex(), "name": one.name} for who, one in network.local_institutions().items()
                ],
            }
        )
    rows = [
        (
            f"{one['name']} ({one['country']})",
            one["status"],
            when(one["expires_ms"]),
            ", ".join(one["addresses"]),
            ", ".join(each["name"] for each in one["institutions"]),
        )
        for one in values
    ]
    columns = ("network", "status", "trusted until", "addresses", "institutions")
    return Answer(values, table(f"{len(values)} links", columns, rows))


@app.command("follow", epilog=example("consilium federation follow 'Alpine Health' --node demo/node-0"))
@signed(by=anybody)
async def follow(session: Session, network: Network) -> Answer:
    """Submit a linked network's newest header now. Nodes also do this automatically."""
    height = await client.follow(session, await _chain_id(session, network))
    return Answer({"height": height}, f"the header at height {height} is trusted")


@app.command(
    "freeze", epilog=example("consilium federation freeze one.receipt other.receipt --node demo/node-0")
)
@signed(by=anybody)
async def freeze(
    session: Session,
    first: Annotated[Path, argument("FIRST", "A receipt that contains a header of the other network.")],
    second: Annotated[Path, argument("SECOND", "A receipt with a header that conflicts with it.")],
) -> Answer:
    """Freeze a link with the evidence of a fork. That network's readers lose all access until the members vote."""
    done = await client.freeze(
        session, read_given(first, RECEIPT_BYTES_MAX), read_given(second, RECEIPT_BYTES_MAX)
    )
    return Answer(committed(done), "the link is frozen")


@app.command(
    "consent",
    epilog=example(
        "consilium federation consent 'Lakeside Hospital' --country AT --until 14d --node demo/node-0 "
        "--wallet ada.wallet"
    ),
)
@signed(by=person)
async def consent(
    session: Session,
    typed: Annotated[str, argument("INSTITUTION", "The foreign institution's name or id.")],
    country: Annotated[str, option("--country CODE", "The country to which you agree that your records go.")],
    until: options.Until,
) -> Answer:
    """Let a foreign institution's licensed clinicians read your general records for treatment.

    The records leave this network, and an erasure does not reach copies there. `consilium consent revoke` ends the
    consent.
    """
    found = [
        (who, one.name, link.network)
        for link in await client.current_links(session)
        for who, one in link.network.local_institutions().items()
        if link.network.country == country.upper() and typed.casefold() in (one.name.casefold(), who.hex())
    ]
    if len(found) != 1:
        raise contract.UNKNOWN_INSTITUTION(
            f"{len(found)} institutions in {country[:8]} match {typed[:100]!r}"
        )
    who, name, network = found[0]
    await client.trusted_link(session, network.chain_id)
    granted, done = await client.consent(session, who, not_after_ms=until)
    reference = client.patient_reference(session.chain_id, session.identity)
    return Answer(
        {
            "consent": granted.hex(),
            "country": network.country,
            "patient_reference": reference,
            **committed(done),
        },
        f"{name} may read your general records until {when(until)}. They then leave this network for {network.name} "
        f"({network.country}), where an erasure does not reach them. Give the clinician this id: Patient/{reference}",
    )


@app.command("admit", epilog=example("consilium federation admit 'Coast Care' 7f3a… --node demo/node-0"))
@signed(by=institution)
async def admit(session: Session, network: Network, practitioner: Practitioner) -> Answer:
    """Check that a linked network admits one of your practitioners. The FHIR endpoint does this before it reads."""
    async with Readers(session) as readers:
        reader = await readers.session(await _chain_id(session, network), practitioner)
    return Answer({"reader": reader.identity.hex()}, Whole(f"admitted as the reader {reader.identity.hex()}"))


@app.command(
    "introduce",
    epilog=example(
        "consilium federation introduce 'Coast Care' 7f3a… --patient 5b0c… --name 'Dr Lee' --node demo/node-0"
    ),
)
@signed(by=institution)
async def introduce(
    session: Session,
    network: Network,
    practitioner: Practitioner,
    patient: options.Patient,
    name: Annotated[str, option("--name TEXT", "The practitioner's name.")],
) -> Answer:
    """Set a practitioner's name in the access log of another network's patient. The FHIR endpoint also does this."""
    async with Readers(session) as readers:
        reader = await readers.session(await _chain_id(session, network), practitioner)
        await readers.introduce(reader, patient, name)
    return Answer({"reader": reader.identity.hex()}, "the patient's access log shows the name")


@app.command(
    "genesis",
    epilog=example(
        "consilium federation genesis 'Alpine Health' --node demo/node-0 --out alpine-genesis.json"
    ),
)
@unsigned
async def genesis(session: Session, network: Network, out: options.OutFile) -> Answer:
    """Save a linked network's genesis file, with which you can verify its receipts and vaccination certificates."""
    link = await client.trusted_link(session, await _chain_id(session, network))
    async with RpcClient(link.network.addresses) as remote:
        write_new(out, genesis_to_json(await client.genesis_of(remote, link)))
    return Answer({"file": str(out)}, f"{out} is the genesis file of {link.network.name}")
