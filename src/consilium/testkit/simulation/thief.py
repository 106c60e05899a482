"""What a thief tries with one of an institution's online keys, and what the operators' guide says that he can do."""

from __future__ import annotations

from typing import Final

from nacl.utils import random

from consilium.client.operations.records import records
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.access.access import AccessRequest
from consilium.contracts.access.death import AttestDeath
from consilium.contracts.custody.resharing import Leave
from consilium.contracts.erasure.retention import PlaceHold
from consilium.contracts.erasure.retention_rules import DeclareRetention
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.network import ballot, offline_key, quotas, renewal
from consilium.contracts.people import identity, online_keys, sessions
from consilium.contracts.records import records as record_types
from consilium.contracts.registry import operation
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation, sign_transaction
from consilium.testkit.simulation.declarations import require

POWERS: Final = {
    "recording": ("write to charts", "request records"),
    "custody": ("place and lift legal holds", "change retention rules"),
    "enrolment": ("enrol staff", "open staff sessions", "suspend staff"),
    "managed": ("change the record keys", "attest or reverse deaths"),
    "voting": ("vote", "announce your departure"),
}
"""The attempts that succeed with each key, in the words of docs/guides/operators/keys.md. All others must fail."""
KEY_ERRORS: Final = (
    "identity.key_expired",
    "identity.key_not_authorised",
    "identity.offline_key_needed",
    "identity.wrong_key_use",
    "offline_key.bad_signature",
)
"""The errors that an attempt may fail with. Any other error would mean that the attempt itself is invalid."""
VALIDITY_MS: Final = 60_000

_UNDO: Final = Operation("simulation.undo", b"")
"""An unknown operation that ends each transaction, so that the ledger executes the attempt and then undoes it."""


async def build_attempts(
    session: Session, stolen_key: SigningKey, patient: bytes, practitioner: bytes
) -> dict[str, Operation]:
    """Return the thief's operations by description. The ledger can reject them only because of the key that signs.

    The session's institution must manage the patient and employ the practitioner.
    """
    chain_id, institution, now_ms = session.chain_id, session.identity, await session.tip_ms()
    compartment = require(await session.state(record_types.PATIENTS, patient)).compartments[0]
    epoch_number = require(await session.state(record_types.COMPARTMENTS, compartment)).epoch
    epoch = require(
        await session.state(record_types.EPOCHS, compartment, record_types.epoch_bytes(epoch_number))
    )
    key_set = require(await session.state(online_keys.KEY_SETS, institution))
    accomplice = Wallet.create("accomplice", "practitioner")
    own_key = accomplice.signing
    until_ms = now_ms + VALIDITY_MS

    session_digest = sessions.session_digest(
        chain_id=chain_id,
        institution=institution,
        practitioner=practitioner,
        key=own_key.public,
        not_after=until_ms,
    )
    addition_digest = identity.addition_digest(chain_id=chain_id, identity=institution, key=own_key.public)
    key_digest = offline_key.online_key_digest(chain_id=chain_id, institution=institution, key=own_key.public)
    new_key = offline_key.NewKey(own_key.public, sorted(POWERS), until_ms, own_key.sign(key_digest))

    def statement(signer: SigningKey, sequence: int) -> offline_key.Statement:
        change = offline_key.ChangeKeys([], [new_key], until_ms)
        digest = offline_key.statement_digest(
            chain_id=chain_id, institution=institution, sequence=sequence, change=change
        )
        return offline_key.Statement(institution, sequence, change, signer.sign(digest))

    own_offline_key = SigningKey(random(32))
    own_points = [SigningKey(random(32)).public for _ in epoch.commitments]
    other_key = next(online_key.key for online_key in key_set.online if online_key.key != stolen_key.public)
    anchor = record_types.AnchorRecord(
        new_id(), compartment, [], epoch_number, new_id(), 0, 1, random(32), random(32)
    )
    return {
        "write to charts": operation("records.anchor", anchor),
        "request records": operation(
            "access.request", AccessRequest(None, [compartment], "TREAT", random(32))
        ),
        "change retention rules": operation("retention.declare", DeclareRetention("claims", "archiving", 0)),
        "suspend staff": operation("identity.suspend", identity.Suspend(practitioner)),
        "place and lift legal holds": operation(
            "retention.hold", PlaceHold(new_id(), patient, None, False, "legal-obligation", now_ms + DAY_MS)
        ),
        "enrol staff": records.enrolment(session, "practitioner", accomplice),
        "open staff sessions": operation(
            "session.begin",
            sessions.BeginSession(practitioner, own_key.public, until_ms, own_key.sign(session_digest)),
        ),
        "change the record keys": operation(
            "records.begin_epoch", record_types.BeginEpoch(compartment, own_points, epoch.custodians)
        ),
        "attest or reverse deaths": operation("death.attest", AttestDeath(patient)),
        "vote": operation(
            "governance.propose", ballot.Propose(new_id(), ballot.ChangeQuotas(quotas.DEFAULTS))
        ),
        "announce your departure": operation("custody.leave", Leave(True)),
        "add a key": operation(
            "identity.add_key", identity.AddKey(own_key.public, own_key.sign(addition_digest))
        ),
        "revoke another key": operation("identity.revoke_key", identity.RevokeKey(other_key)),
        "replace the decryption keys": operation(
            "keys.replace", renewal.ReplaceKeys(random(32), own_points[0])
        ),
        "sign a statement": operation(offline_key.APPLY, statement(stolen_key, key_set.sequence + 1)),
        "register his own offline key": operation(
            offline_key.REGISTER,
            offline_key.Register(own_offline_key.public, statement(own_offline_key, 1), 0),
        ),
    }


async def try_attempts(
    session: Session, stolen_key: SigningKey, attempts: dict[str, Operation]
) -> dict[str, str]:
    """Send each attempt with the stolen key, and return its error code, or `ok` if the ledger executed it."""
    codes = {}
    for description, attempt in attempts.items():
        transaction = sign_transaction(
            stolen_key,
            chain_id=session.chain_id,
            sender=session.identity,
            nonce=new_id(),
            valid_until=await session.tip_ms() + VALIDITY_MS,
            operations=[attempt, _UNDO],
        )
        try:
            leaf = (await session.send(transaction)).leaf
        except Refused as refusal:
            codes[description] = refusal.code
        else:
            codes[description] = "ok" if leaf.failed == 1 else leaf.code
    return codes
