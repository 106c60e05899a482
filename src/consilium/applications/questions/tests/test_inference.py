"""What another member can infer from the chain about the patients in a table, if it knows their accounts."""

from __future__ import annotations

import pytest

from consilium.applications.questions import client
from consilium.applications.questions.client import queries
from consilium.applications.questions.tests.study import study
from consilium.client.operations.network.history import accesses_of
from tests.support.chain_observer import mentioning


@pytest.mark.integration
async def test_a_bystander_sees_the_totals_but_neither_the_cohort_nor_a_row(tmp_path):
    async with study(tmp_path, north=(3, 3), south=(0, 0)) as there:
        care, before = there.care, there.care.node.height
        inquiry = await client.ask(care.west, [(await there.open(care.north)).id])
        await there.commit(care.north, inquiry)
        await there.reveal(care.north, inquiry)
        await care.catch_up()

        count, _, mean = (await queries.inquiry(care.south, inquiry)).told
        assert (count.bars[0].count, mean.mean) == (6, 42.5)
        assert not mentioning(care, b"hay fever", before)
        for row in there.rows(care.north):
            assert not mentioning(care, row.patient, before)
            assert not await accesses_of(care.lagging_rpc, row.patient)
            (logged,) = care.disclosures.by_patient[row.patient]
            assert (logged.reference, logged.recipient) == (inquiry, care.west.identity)
