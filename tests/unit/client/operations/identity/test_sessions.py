"""Session keys: an employer lets a fresh wallet speak for a practitioner, for a shift, and no longer."""

from __future__ import annotations

from consilium.client.operations.charts import access
from consilium.client.operations.identity import sessions
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.testkit.memory.network import code_of, later, network, staff

HOUR_MS = 3_600_000


async def test_a_session_key_signs_for_its_practitioner_until_it_ends() -> None:
    async with network() as care:
        doctor, shift = await staff(care.south, "dora"), Wallet.create("shift")
        await sessions.begin(care.south, doctor.identity, shift, later(care, 8 * HOUR_MS))
        imported = await care.import_notes(1)

        def speaking() -> Session:
            return Session(
                care.rpc,  # type: ignore[arg-type]
                care.harness.genesis,
                shift,
                sender=doctor.identity,
                clock_ms=care.node.clock.now_ms,
            )

        asked = await access.request(speaking(), "TREAT", record_ids=imported.records)
        assert [one.allow for one in asked.decision.verdicts] == [False]
        assert asked.decision.reader == doctor.identity
        await sessions.end(care.south, doctor.identity, shift.signing.public)
        await care.tick()
        again = access.request(speaking(), "TREAT", record_ids=imported.records)
        assert await code_of(again) == "identity.key_not_authorised"


async def test_only_the_employer_issues_a_session_key_for_at_most_twelve_hours() -> None:
    async with network() as care:
        doctor, shift = await staff(care.south, "dora"), Wallet.create("shift")
        for session, ends_ms in (
            (care.south, later(care, 13 * HOUR_MS)),
            (care.north, later(care, HOUR_MS)),
        ):
            assert await code_of(sessions.begin(session, doctor.identity, shift, ends_ms)) != "ok"
        unknown = sessions.end(care.south, doctor.identity, shift.signing.public)
        assert await code_of(unknown) == "session.unknown"
