"""A copy of a claim is held against what the ledger says of it, years after the ledger let go of it, without a node."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from consilium.applications.claims import client
from consilium.applications.claims.model import archive
from consilium.applications.claims.model.archive import Copy
from consilium.applications.claims.tests.moving_fixtures import Move, bill, move as move, response
from consilium.applications.claims.tests.resources import adjudication, item
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of


async def test_an_archive_verifies_only_if_it_matches_the_final_ledger_state(
    move: Move, tmp_path: Path
) -> None:
    paid = {"itemSequence": 1, "adjudication": adjudication(submitted=120, eligible=100, benefit=80)}
    sent = await move.answered(bill("visit", item()), response("visit", paid))
    cover = await move.clinic.book.cover(sent.look)
    assert cover is not None
    clinic, view, genesis = move.clinic.session, cover.view, move.clinic.session.genesis
    early = await archive.keep(clinic, view, sent.id)
    await client.appeal(clinic, view, sent.id, "It took an hour.")
    assert sent.reply is not None
    await client.answer(move.old.session, view, sent.id, sent.reply, "upheld")
    await move.old.pay_due(await move.old.due())
    copy = await archive.keep(clinic, view, sent.id)
    proofs = [await archive.proof(clinic, sent.id)]
    await move.network.pass_time(seconds=401 * 86_400)
    await client.clear(move.new.session, [sent.id])
    await move.network.pass_time(seconds=60)
    assert await code_of(archive.keep(clinic, view, sent.id)) == "claims.unknown"
    proofs.append(await archive.proof(clinic, sent.id))
    for receipt in proofs:
        known = archive.checked(copy, receipt, genesis)
        assert (known.bill, known.reply) == (sent.text, sent.reply)
        assert known.appeal is not None
        assert known.appeal.reason == "It took an hour."
        said = codec.decode(copy, Copy, archive.COPY_BYTES_MAX)
        for other in (
            early,
            codec.encode(replace(said, state=replace(said.state, state="denied"))),
            codec.encode(replace(said, reply=said.appeal)),
            codec.encode(replace(said, key=bytes(32))),
            codec.encode(replace(said, claim=bytes(16))),
        ):
            with pytest.raises(Refused) as refused:
                archive.checked(other, receipt, genesis)
            assert refused.value.code == "claims.other_copy"
