"""What somebody learns of a person who reads all of the chain, and knows their name, number and birthday."""

from __future__ import annotations

from pathlib import Path

from consilium.applications.trials import client
from consilium.applications.trials.client import data_entry, emergency, queries
from consilium.applications.trials.contract.trial import Apart
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.tests.client_fixtures import begun, enrolled, known_as
from consilium.testkit.memory.network import DAY_MS, later, network

SAID = ("Ada Example", "visit 1/pain", "sixty-two", "Dr Lee", "digits swapped", "overdose", "ada")


async def test_the_chain_has_no_personal_data_and_does_not_link_two_trials(
    tmp_path: Path,
) -> None:
    async with network() as care:
        care.share_writes()
        first = await begun(care, numbered=True)
        second = await begun(care, numbered=True, apart=[Apart(first, 0)])
        chains, sent, submit = [], [], care.rpc.submit

        async def handed_in(transactions):
            sent.extend(transactions)
            return await submit(transactions)

        care.rpc.submit = handed_in
        for place, made in enumerate((first, second)):
            sent.clear()
            own = await enrolled(care, made, known_as("ada"))
            await client.randomise(care.south, own.participant)
            await client.assign(care.west, made)
            async with SiteLog(tmp_path / f"{place}.book") as book:
                await book.save_person(
                    Person(participant=own.participant, name=SAID[0], of_age_ms=later(care, DAY_MS))
                )
                await data_entry.enter(care.south, book, own.participant, SAID[1], SAID[2], by=SAID[3])
                await data_entry.correct(care.south, book, 1, "26", by=SAID[3], reason=SAID[4])
                await client.record(care.south, made, book)
            folder = tmp_path / f"desk {place}"
            await emergency.stock(care.west, made, folder)
            emergency.open_now(folder, care.west.wallet, own.participant, SAID[5], care.west.clock_ms)
            await client.unblind(care.west, folder)
            await client.leave(care.west, own.leave(care.north.chain_id, until_ms=later(care)))
            chains.append(b"".join(sent))
        for chain in chains:
            assert not [one for one in SAID if one.encode() in chain]
        # What the participant's acts left there in one trial stands nowhere in the other.
        people = [next(iter(await queries.people(care.north, made))) for made in (first, second)]
        tags = [await known_as("ada")(made) for made in (first, second)]
        for here, there in ((0, 1), (1, 0)):
            assert people[here] in chains[here]
            assert tags[here] in chains[here]
            assert people[here] not in chains[there]
            assert tags[here] not in chains[there]
