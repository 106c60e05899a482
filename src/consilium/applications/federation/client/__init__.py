"""Link two networks, and read a patient's records in the other one.

body = await describe(abroad, "Alpine Health", "AT", ["https://portal.alpine.example"])
await recognise(member, body)  # a quorum of the patient's network, and the same in the other direction
await consent(patient, institution, not_after_ms=next_week)
async with Readers(hospital) as readers:  # the clinician's institution
    session = await readers.session(chain_id, practitioner)
    chart = await charts.read_chart(session, session.rpc, "TREAT", patient_id)
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, TypeAlias, cast

from msgspec.structs import replace

from consilium.applications.federation import contract
from consilium.applications.federation.client import proofs
from consilium.applications.federation.contract import Admitted, LinkTally, Recognise, links
from consilium.applications.federation.contract.links import Link
from consilium.applications.federation.formats import description
from consilium.client import (
    CertifiedState,
    Committed,
    RpcClient,
    Session,
    boxes,
    carried,
    carry,
    consent as consents,
    letter_digest,
    private_data,
)
from consilium.contracts.api import LICENCES, credentials, protocol_version
from consilium.formats import clean_name
from consilium.ledger.api import (
    RESULT_BYTES_MAX,
    Genesis,
    Refused,
    SigningKey,
    StateReader,
    codec,
    decode_receipt,
    light_client,
    open_transaction,
)

NAME_BYTES: Final = 256
"""A reader's name is padded to this length before it is encrypted."""
RELAY_MS: Final = 10 * 60 * 1000

_Submission: TypeAlias = contract.Admit | contract.Follow
_OPERATIONS_WITH_HEADER: Final[Mapping[str, type[codec.Wire]]] = {
    "federation.admit": contract.Admit,
    "federation.follow": contract.Follow,
}


async def describe(
    session: Session,
    name: str,
    country: str,
    addresses: Sequence[str],
    institutions: Mapping[bytes, str] | None = None,
) -> Recognise:
    """Describe the session's network, for another network's vote.

    Args:
        name: The network's name, as the other network's patients see it.
        country: The ISO 3166-1 code of the country in which its clinicians work.
        addresses: The URLs of its portal listeners.
        institutions: The names of the institutions whose practitioners may read, by id. The default is all that run a
            validator.

    Returns:
        The description, with the newest header and its signers.

    Raises:
        Refused: `federation.bad_description`.
    """
    if institutions is None:
        validators = (await session.rpc.status())["validators"]
        institutions = {
            bytes.fromhex(validator["institution"]): validator["name"] for validator in validators
        }
    remote_institutions = [
        links.RemoteInstitution(institution_id, clean_name(institution_name) or institution_id.hex())
        for institution_id, institution_name in sorted(institutions.items())
    ]
    time_ms = await session.tip_ms()
    proof = await proofs.prove(session.rpc, lambda state: protocol_version(state, time_ms), 1)
    signers = links.verify(proof, session.chain_id, session.genesis.validators)[-1]
    network = links.RemoteNetwork(session.chain_id, name, country, list(addresses), remote_institutions)
    checkpoint = codec.encode(replace(proof, changes=[]))
    return description.validated(Recognise(network, list(signers.validators), checkpoint))


async def recognise(session: Session, body: Recognise) -> LinkTally:
    """Vote to trust another network, or to update or revive the link. Repeating a vote changes nothing.

    Args:
        session: The session of an institution that runs a validator.
        body: The other network's description.

    Returns:
        The count of the votes for this description.
    """
    return _decode_result(await session.act("federation.recognise", body), LinkTally)


async def end(session: Session, chain_id: bytes) -> LinkTally:
    """Vote to end a link.

    Args:
        chain_id: The other network's id.

    Returns:
        The count of the votes to end it.
    """
    return _decode_result(await session.act("federation.end", contract.End(chain_id)), LinkTally)


async def current_links(session: Session) -> list[Link]:
    """Return the links that no vote has ended.

    Returns:
        The links, including frozen and lapsed ones.
    """
    return await CertifiedState(session.rpc).judge(links.current_links)


async def trusted_link(session: Session, chain_id: bytes) -> Link:
    """Return an active link.

    Args:
        chain_id: The other network's id, or a unique prefix of it.

    Returns:
        The link.

    Raises:
        Refused: `federation.unknown_network`, `federation.frozen` or `federation.lapsed`.
    """
    matching_links = [
        link for link in await current_links(session) if link.network.chain_id.startswith(chain_id)
    ]
    return links.require_trusted(matching_links[0] if len(matching_links) == 1 else None, session.clock_ms)


async def follow(session: Session, chain_id: bytes) -> int:
    """Submit a linked network's newest header. Nodes do this automatically.

    Args:
        chain_id: The other network's id.

    Returns:
        The height that is now trusted.
    """
    link = await trusted_link(session, chain_id)
    async with RpcClient(link.network.addresses) as remote:
        proof = await proofs.newer_header(remote, link, session.clock_ms)
    for step in proofs.follow_steps(proof):
        try:
            await session.act("federation.follow", step)
        except Refused as refusal:
            if refusal.code != links.STALE_HEADER.code:  # A node has submitted this header or a newer one.
                raise
    return max(link.height, proof.header.height)


async def freeze(session: Session, first: bytes, second: bytes) -> Committed:
    """Freeze a link with the evidence of a fork.

    Args:
        first: A receipt of the other network, or this network's receipt for a transaction that submitted a header.
        second: Such a receipt whose header conflicts with the first one.

    Returns:
        The committed transaction.
    """
    evidence = [evidence_in(receipt_bytes, session.chain_id) for receipt_bytes in (first, second)]
    link = await trusted_link(session, evidence[0].header.chain_id)
    time_ms = await session.tip_ms()

    def shortest_proof(proof: light_client.ChainProof, state: StateReader) -> bytes:
        """Encode the proof without the validator set changes that precede the newest set that the link knows."""
        for start in reversed(range(len(proof.changes) + 1)):
            shortened_proof = replace(proof, changes=proof.changes[start:])
            if links.known_signers(state, link, shortened_proof.first.validators_hash, time_ms) is not None:
                return codec.encode(shortened_proof)
        raise links.FORGED_PROOF("no validator set that this network has trusted leads to the header")

    first_proof, second_proof = [
        await CertifiedState(session.rpc).judge(partial(shortest_proof, proof)) for proof in evidence
    ]
    return await session.act(
        "federation.freeze", contract.Freeze(link.network.chain_id, first_proof, second_proof)
    )


def evidence_in(raw: bytes, chain_id: bytes) -> light_client.ChainProof:
    """Return the other network's signed header in a receipt, unverified.

    A forger issues no receipts, so a forged header exists only in the transaction that submitted it to this network.

    Args:
        raw: A receipt of the other network, or this network's receipt for `federation.admit` or `federation.follow`.
        chain_id: This network's id.

    Returns:
        The header, with its signatures and the validator set changes that lead to it.

    Raises:
        Refused: `federation.wrong_chain`, `receipt.*` or `codec.*`.
    """
    receipt = decode_receipt(raw)
    if receipt.header.chain_id != chain_id:
        return light_client.proof_of(receipt)
    if raw_transaction := getattr(receipt.statement, "transaction", None):
        for operation in open_transaction(raw_transaction, chain_id).value.operations:
            if (body_type := _OPERATIONS_WITH_HEADER.get(operation.name)) is not None:
                body = cast(_Submission, codec.decode(operation.body, body_type, len(operation.body)))
                proof = codec.decode(body.proof, light_client.ChainProof, contract.PROOF_BYTES_MAX)
                return replace(proof, entries=[])
    raise links.WRONG_CHAIN("the receipt belongs to this network, and contains no header of another network")


async def genesis_of(rpc: RpcClient, link: Link) -> Genesis:
    """Fetch a linked network's genesis document, with which its receipts and certificates can be verified.

    Args:
        rpc: A client for one of the link's addresses.
        link: The link.

    Returns:
        The document whose hash is the recognised chain id.
    """
    genesis = await rpc.genesis()
    if genesis.chain_id != link.network.chain_id:
        raise links.WRONG_CHAIN(f"an address of {link.network.name} serves another network")
    return genesis


async def admit(employer: Session, practitioner: bytes, visitor: Session) -> Admitted:
    """Request a practitioner's admission as a reader in another network, for at most an hour.

    Args:
        employer: The session of the practitioner's institution, in its own network.
        practitioner: The practitioner's id in that network.
        visitor: A session in the other network, with a new wallet whose key will sign for the reader.

    Returns:
        The reader's id in the other network, and the expiry of the key.

    Raises:
        Refused: `federation.not_licensed`, and the errors of the other network's ledger.
    """
    time_ms = employer.clock_ms
    licence_id = await CertifiedState(employer.rpc).judge(partial(_find_valid_licence, practitioner, time_ms))
    link = links.require_trusted(await visitor.state(links.LINKS, employer.chain_id), time_ms)
    proof = await proofs.prove(
        employer.rpc,
        lambda state: links.require_licensed(state, practitioner, licence_id, time_ms),
        link.height,
    )
    body = admission(
        visitor.chain_id, proof, practitioner, licence_id, visitor.wallet.signing, employer.wallet.signing
    )
    signed_operation = carried.sign(
        employer.wallet.signing, visitor.chain_id, "federation.admit", body, not_after_ms=time_ms + RELAY_MS
    )
    return _decode_result(await carry(visitor.rpc, [signed_operation]), Admitted)


def admission(
    chain_id: bytes,
    proof: light_client.ChainProof,
    practitioner: bytes,
    licence: bytes,
    key: SigningKey,
    employer: SigningKey,
) -> contract.Admit:
    """Build the body of `federation.admit`, which the employer has yet to sign.

    Args:
        chain_id: The id of the admitting network.
        proof: The proof of the practitioner's licence.
        practitioner: The practitioner's id in their own network.
        licence: The licence's id.
        key: The reader's new key.
        employer: The key of the practitioner's institution.

    Returns:
        The body.
    """
    remote_chain_id = proof.header.chain_id
    possession = key.sign(contract.admission_digest(chain_id, remote_chain_id, practitioner))
    encoded_proof = codec.encode(proof)
    return contract.Admit(
        remote_chain_id,
        practitioner,
        licence,
        encoded_proof,
        key.public,
        possession,
        employer.public,
        carried.UNSIGNED,
    )


async def introduce(reader: Session, patient: bytes, name: str) -> None:
    """Give a patient the reader's name for the access log. Only the patient can decrypt it.

    Args:
        reader: The session of an admitted reader whom the patient has permitted.
        patient: The patient's id.
        name: The reader's name.
    """
    recipient_key = (await reader.identity_of(patient)).encryption_key
    encrypted_name = boxes.seal_to(recipient_key, clean_name(name).encode().ljust(NAME_BYTES))
    await reader.act(
        "federation.introduce", contract.Introduce(patient, letter_digest(encrypted_name)), certified=True
    )
    state_key = patient + reader.identity
    await private_data.leave(
        reader, (), contract.READER_NAME, state_key, encrypted_name, reader.wallet.signing
    )


async def reader_name(patient: Session, reader: bytes) -> str:
    """Return the name that a reader from another network has given the session's patient.

    Args:
        patient: The patient's session.
        reader: The reader's id in this network.

    Returns:
        The name, or an empty string if there is none or it cannot be decrypted.
    """
    with suppress(Refused):
        if (
            introduction := await patient.state(contract.INTRODUCTIONS, patient.identity, reader)
        ) is not None:
            state_key = patient.identity + reader
            encrypted_name = await private_data.fetch(
                patient, (), contract.READER_NAME, state_key, digest=introduction.sealed
            )
            return clean_name(
                boxes.open_sealed(patient.wallet.encryption, encrypted_name).decode(errors="replace")
            )
    return ""


async def consent(patient: Session, institution: bytes, *, not_after_ms: int) -> tuple[bytes, Committed]:
    """Let the licensed practitioners of a foreign institution read the patient's general records for treatment.

    Args:
        patient: The patient's session.
        institution: The institution's id in this network, from `RemoteNetwork.local_institutions`.
        not_after_ms: The end of the consent.

    Returns:
        The consent's id and the committed transaction.
    """
    return await consents.grant(patient, institution, ["TREAT"], not_after_ms=not_after_ms)


def patient_reference(chain_id: bytes, patient: bytes) -> str:
    """Return the id under which the FHIR endpoints of other networks serve a patient.

    Args:
        chain_id: The id of the patient's network.
        patient: The patient's id in that network.

    Returns:
        64 hexadecimal digits.
    """
    return (chain_id[: len(patient)] + patient).hex()


def _find_valid_licence(practitioner: bytes, time_ms: int, state: StateReader) -> bytes:
    licence_index = LICENCES.get(state, practitioner)
    for licence_entry in () if licence_index is None else licence_index.unrevoked:
        if (
            credentials.problem_of(
                state, licence_entry.credential, practitioner, credentials.LICENCE, time_ms
            )
            is None
        ):
            return licence_entry.credential
    raise links.NOT_LICENSED("the practitioner has no valid licence")


def _decode_result[W: codec.Wire](committed: Committed, result_type: type[W]) -> W:
    if not committed.leaf.results:
        raise Refused("rpc.remote_error", "the node reported a transaction without a result")
    return codec.decode(committed.leaf.results[0], result_type, RESULT_BYTES_MAX)
