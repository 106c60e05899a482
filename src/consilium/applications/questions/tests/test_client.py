"""Institutions answer together: exactly or with noise, with whoever withdrew left out, and nobody departs unseen."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from consilium.applications.questions import client, contract
from consilium.applications.questions.client import queries
from consilium.applications.questions.model import design
from consilium.applications.questions.model.privacy_budget import scales
from consilium.applications.questions.tests.study import COLUMNS, LIST, asthma, raw, study
from consilium.client.operations.network import governance
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of

pytestmark = [pytest.mark.integration, pytest.mark.extended]

COST = 2_000_000
FREE = {"columns": COLUMNS}
HOW_MANY = raw([{"count": {"diagnoses": "ASTHMA"}}, {"mean": "age"}])


async def test_exact_answers_of_two_hospitals_are_combined(tmp_path: Path) -> None:
    async with study(tmp_path) as there:
        north, south, west = there.care.north, there.care.south, there.care.west
        tables = [(await there.open(one)).id for one in (north, south)]
        inquiry = await client.ask(west, tables)
        counting = await there.commit(north, inquiry)
        assert counting is not None
        assert (counting.persons, counting.left_out, counting.withheld) == (7, 0, [])
        assert await code_of(there.reveal(north, inquiry)) == contract.NOT_NOW.code
        await there.commit(south, inquiry)
        for one in (north, south):
            await there.reveal(one, inquiry)
        found = await queries.inquiry(west, inquiry)
        count, sexes, mean = found.told
        assert (count.label, count.bars[0].count, count.bars[0].of) == ("how many: diagnoses asthma", 15, 2)
        assert [(one.label, one.count, one.margin) for one in sexes.bars] == [
            ("sex female", 7, 0),
            ("sex male", 8, 0),
        ]
        assert mean.mean == pytest.approx((sum(range(40, 47)) + sum(range(60, 68))) / 15)
        assert [one.standing for one in found.sites] == ["answered", "answered"]


async def test_a_patient_who_withdraws_is_excluded_and_not_revealed_by_differencing(tmp_path: Path) -> None:
    async with study(tmp_path) as there:
        north, west = there.care.north, there.care.west
        table = await there.open(north)
        first = await client.ask(west, [table.id])
        await there.commit(north, first)
        await there.reveal(north, first)
        await there.withdraw(there.rows(north)[0].patient)
        second = await client.ask(west, [table.id])
        counting = await there.commit(north, second)
        assert counting is not None
        assert (counting.persons, counting.left_out) == (6, 1)
        await there.reveal(north, second)
        count, (women, men), _ = [one.bars for one in (await queries.inquiry(west, second)).told]
        assert (count[0].of, women.of, men.count) == (0, 0, 3)  # of the women one is missing, of the men none
        assert "earlier answer" in count[0].withheld[0]
        for said in (LIST, {**LIST, "questions": [{"count": {"sex": "male"}}, {"count": {"sex": "female"}}]}):
            with pytest.raises(Refused, match="earlier answer"):
                await there.open(north, "The same persons by another name", said)


async def test_a_table_whose_answers_could_identify_a_patient_needs_leave_out(tmp_path: Path) -> None:
    async with study(tmp_path, north=(4, 1)) as there:
        with pytest.raises(Refused) as refused:
            await there.open(there.care.north)
        assert refused.value.code == "questions.singles_out"
        assert "question 2: too small" in refused.value.detail
        assert "from 3 on are answered" in refused.value.detail
        table = await there.open(there.care.north, leave_out=True)
        inquiry = await client.ask(there.care.west, [table.id])
        await there.commit(there.care.north, inquiry)
        await there.reveal(there.care.north, inquiry)
        _, sexes, _ = (await queries.inquiry(there.care.west, inquiry)).told
        assert [(one.of, one.withheld) for one in sexes.bars] == [(1, ()), (0, ("too small",))]


async def test_all_requesters_share_the_privacy_budget_of_a_noisy_table(tmp_path: Path) -> None:
    async with study(tmp_path) as there:
        north, south, west = there.care.north, there.care.south, there.care.west
        tables = [(await there.open(one, said=FREE, budget=COST)).id for one in (north, south)]
        inquiry = await client.ask(west, tables, HOW_MANY, COST - 100)
        for one in (north, south):
            await there.commit(one, inquiry)
        for one in (north, south):
            await there.reveal(one, inquiry)
        count, mean = (await queries.inquiry(west, inquiry)).told
        assert 0 < count.bars[0].margin < 5
        assert abs(count.bars[0].count - 15) <= 4 * count.bars[0].margin
        assert mean.mean_margin > 0 or mean.mean is None
        with pytest.raises(Refused, match="100 left"):
            await client.ask(south, tables, HOW_MANY, 101)
        await client.ask(south, tables, HOW_MANY, 100)
        assert [one.about.left for one in await client.tables(west)] == [0, 0]


async def test_the_same_patients_cannot_be_in_both_an_exact_and_a_noisy_table(tmp_path: Path) -> None:
    async with study(tmp_path) as there:
        exact = await there.open(there.care.north)
        with pytest.raises(Refused, match="7 persons are in table") as refused:
            await there.open(there.care.north, "By another name", FREE, budget=COST)
        assert refused.value.code == contract.BOTH_WAYS.code
        assert (
            await code_of(there.open(there.care.north, said=FREE, budget=COST)) == contract.DONE_ALREADY.code
        )
        noisy = await there.open(there.care.south, said=FREE, budget=COST)
        asking = client.ask(there.care.west, [exact.id, noisy.id])
        assert await code_of(asking) == contract.BOTH_WAYS.code


async def test_sites_that_break_a_commitment_or_do_not_answer_are_reported(tmp_path: Path) -> None:
    async with study(tmp_path) as there:
        north, south, west = there.care.north, there.care.south, there.care.west
        tables = [(await there.open(one)).id for one in (north, south)]
        inquiry = await client.ask(west, tables, commit_ms=DAY_MS, open_ms=DAY_MS)
        await there.commit(north, inquiry)
        kept = there.shelf(north).answer(inquiry, tables[0])
        assert kept is not None
        await there.care.pass_time(DAY_MS + 60_000)
        other = kept.content.replace("7", "9", 1).encode()
        await north.act(
            "questions.reveal", contract.Reveal(inquiry, tables[0], bytes.fromhex(kept.salt), other)
        )
        await there.care.tick()
        found = await queries.inquiry(west, inquiry)
        assert [one.standing for one in found.sites] == ["departed", "silent"]
        assert found.told[0].bars[0].of == 0
        assert await code_of(there.reveal(north, inquiry)) == contract.DONE_ALREADY.code


async def test_a_repeated_commit_keeps_the_saved_answer(tmp_path: Path) -> None:
    async with study(tmp_path) as there:
        north = there.care.north
        table = await there.open(north)
        inquiry = await client.ask(there.care.west, [table.id])
        counting = await client.check(north, table.design, there.rows(north))
        assert counting.counted.cells[0].count == 7
        await there.commit(north, inquiry)
        kept = there.shelf(north).answer(inquiry, table.id)
        assert await code_of(there.commit(north, inquiry)) == contract.DONE_ALREADY.code
        assert there.shelf(north).answer(inquiry, table.id) == kept
        assert (
            await code_of(client.reveal(north, inquiry, there.shelf(there.care.south)))
            == "questions.not_on_shelf"
        )


async def test_an_extract_is_rejected_once_a_withdrawal_breaks_k_anonymity(tmp_path: Path) -> None:
    async with study(tmp_path, north=(3, 3), south=(0, 0)) as there:
        north = there.care.north
        promised = design.design_of({"columns": COLUMNS, "anonymous": {"k": 3, "by": ["sex"]}})
        assert len(await client.extract(north, promised, there.rows(north))) == 6
        await there.withdraw(there.rows(north)[0].patient)
        with pytest.raises(Refused, match="2 could be promised, or 3 persons used") as refused:
            await client.extract(north, promised, there.rows(north))
        assert refused.value.code == "questions.not_anonymous"
        with pytest.raises(Refused, match="no anonymity requirement"):
            await client.extract(north, design.design_of(FREE), there.rows(north))


async def test_tables_with_different_histogram_bins_cannot_be_queried_together(tmp_path: Path) -> None:
    async with study(tmp_path, north=(0, 0), south=(0, 0)) as there:
        adults = {"columns": {**COLUMNS, "age": {"from": 18, "to": 120}}}
        north = await there.open(there.care.north, said=FREE, budget=COST)
        south = await there.open(there.care.south, said=adults, budget=COST)
        with pytest.raises(Refused, match="cannot be added up"):
            await client.ask(
                there.care.west, [north.id, south.id], raw([{"histogram": "age", "step": 10}]), 1
            )
        await client.ask(there.care.west, [north.id, south.id], HOW_MANY, COST)


def test_the_privacy_loss_of_the_noise_does_not_exceed_the_charged_cost() -> None:
    import opendp.prelude as dp

    dp.enable_features("contrib")
    asked = design.design_of({**LIST, "questions": [{"mean": "age"}]})
    for cost in (1, 777, COST):
        (spread,) = scales(asked, cost)
        spent = [
            dp.m.make_gaussian(dp.atom_domain(T=int), dp.absolute_distance(T=int), scale=scale).map(change)
            for scale, change in ((spread.count, 1), (spread.sum, 60))
        ]
        assert cost * 0.999 <= sum(spent) * 1_000_000 <= cost * (1 + 1e-9)


def test_the_sample_generator_creates_the_requested_women_and_men() -> None:
    assert [one["sex"] for one in asthma(1, 1)] == ["Female", "male"]


async def test_questions_of_overlapping_tables_are_audited_together(tmp_path: Path) -> None:
    async with study(tmp_path, north=(6, 1), south=(0, 0)) as there:
        north = there.care.north
        everybody = {**LIST, "questions": [{"count": {}}]}
        women = {**LIST, "questions": [{"count": {"sex": "female"}}]}
        await there.open(north, "Everybody", everybody)
        with pytest.raises(Refused, match="with another table's answers it gives away a small group"):
            await there.open(north, "Women", women)
        await there.open(north, "Women", women, leave_out=True)
        other = {"columns": {"age": COLUMNS["age"]}, "questions": [{"count": {}}], "smallest": 3}
        with pytest.raises(Refused, match="sex") as refused:
            await there.open(north, "Without sex", other)
        assert refused.value.code == "questions.other_list"


async def test_a_mean_is_withheld_if_only_a_few_values_changed_since_an_earlier_answer(
    tmp_path: Path,
) -> None:
    async with study(tmp_path) as there:
        north, rows = there.care.north, there.rows(there.care.north)
        tables = [await there.open(north), await there.open(north, "The same patients")]

        async def has_mean_after(older: int, table: int = 0) -> bool:
            for place in range(older):
                sex, age, diagnoses = rows[place].values
                rows[place] = replace(rows[place], values=(sex, age + 1, diagnoses))
            counting = await there.commit(north, await client.ask(there.care.west, [tables[table].id]))
            assert counting.counted.cells[0].count == 7
            return counting.counted.sums[2] is not None

        assert await has_mean_after(0)
        assert await has_mean_after(0)
        assert not await has_mean_after(1)
        assert not await has_mean_after(0, table=1)
        assert await has_mean_after(7)


async def test_a_persons_budget_covers_all_their_tables(tmp_path: Path) -> None:
    async with study(tmp_path) as there:
        north, west = there.care.north, there.care.west
        await governance.propose_research(north, person_budget=COST + COST // 2)
        everybody = list(there.rows(north))

        async def answer(name: str, count: int) -> client.Counting | None:
            there.people[north.identity] = everybody[:count]
            table = await there.open(north, name, FREE, budget=COST)
            return await there.commit(north, await client.ask(west, [table.id], HOW_MANY, COST))

        assert (await answer("First", 3)).over_budget == 0
        second = await answer("Second", 7)
        assert (second.persons, second.over_budget) == (4, 3)
        assert await code_of(answer("Third", 7)) == contract.BUDGET_SPENT.code
