"""`consilium demo timestamps`: files are timestamped, a witness cosigns the chain, and the witness then rejects a
forked chain.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

import msgspec

from consilium.appkit import DemoWitness, Retry, Stage, when
from consilium.applications.timestamps import client
from consilium.applications.timestamps.formats.proofs import Batch, Proof, Verifier

INSTITUTIONS: Final = ("North Hospital", "South Clinic", "Harbour Laboratory", "Health Authority")
WITNESSED: Final = True
"""The demo network starts with a witness."""
FILES: Final = 10_000
YEAR_MS: Final = 365 * 86_400_000
NEXT_CHECKPOINT: Final = Retry(first_s=0.2, within_s=60)


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    hospital, narrator = stage.sessions[0], stage.teller
    reports = [f"Laboratory report {number}: potassium 4.1 mmol/L".encode() for number in range(FILES)]
    digests = [sha256(report).digest() for report in reports]

    narrator.heading("Many files need one transaction")
    batch = Batch(digests)
    transaction, receipt = await client.create(hospital, batch)
    proof = batch.proof(42, receipt)
    narrator.tell(
        f"{INSTITUTIONS[0]} timestamps {FILES:,} invented reports. Block {transaction.height} receives one hash of "
        f"{len(batch.root)} bytes. The files stay at the hospital, and each gets a proof of about "
        f"{len(proof.encode()):,} bytes."
    )

    narrator.heading("Anyone can verify a file offline")
    verifier = Verifier(hospital.genesis)
    narrator.tell("A court receives one report, its proof and the network's genesis file:")
    narrator.answer(
        f"The report existed no later than {when(verifier.verify(digests[42], proof).time_ms)}.", True
    )
    narrator.tell("Someone changes the potassium value from 4.1 to 6.1:")
    with stage.refusal("timestamps"):
        verifier.verify(sha256(reports[42].replace(b"4.1", b"6.1")).digest(), proof)

    if stage.witness is not None:
        await _tell_of_witness(stage, stage.witness, proof)


async def _tell_of_witness(stage: Stage, witness: DemoWitness, proof: Proof) -> None:
    hospital, narrator = stage.sessions[0], stage.teller

    narrator.heading("An outside witness cosigns the chain")
    proof = await NEXT_CHECKPOINT.call(lambda: client.extend(hospital, proof), "witness.not_published")
    policy_verifier = Verifier(policy=witness.policy)
    witnessed_ms = policy_verifier.verify(proof.sha256, proof).witnessed_ms or 0
    narrator.tell(
        "The hospital's node sends checkpoints to a witness, which in this demo runs on this computer. The witness "
        "sees only a number and a hash. The court now needs the witness policy, and no validator's key:"
    )
    narrator.answer(f"The witness saw it no later than {when(witnessed_ms)}.", True)

    narrator.heading("A thief with all keys writes a second history")
    forged_proof = msgspec.structs.replace(proof, receipt=witness.backdate(proof.receipt, YEAR_MS))
    claimed_ms = Verifier(hospital.genesis).verify(proof.sha256, forged_proof).time_ms
    narrator.tell(
        f"The thief backdates the block to {when(claimed_ms)}, and signs it with the validators' keys. The genesis "
        "file alone accepts this forgery. Does the witness policy accept it?"
    )
    with stage.refusal("receipt"):
        policy_verifier.verify(proof.sha256, forged_proof)
    narrator.tell(
        "The thief also has the key of the hospital's log. Does the witness cosign the second history?"
    )
    await stage.refused(witness.submit_history(forged_proof.receipt), "witness")
