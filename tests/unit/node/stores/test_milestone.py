"""The milestone exposes an old copy of a sole validator's data, and leaves current data alone."""

import shutil
from types import SimpleNamespace

import pytest

from consilium.consensus.generations import first_view
from consilium.consensus.promise import NEW_LOG, STALE_LOG, no_promise
from consilium.node.stores.milestone import FILE, predates_milestone
from consilium.testkit.memory.chain import ChainHarness
from tests.unit.cli.node.database_fixtures import run
from tests.unit.node.stores.start_fixtures import (
    grow,
    joined_founder,
    opened,
    update_milestone,
    vote_log_at_start,
)

FOUNDER = ChainHarness(1)
KEY = FOUNDER.keys[0].public


def chain_at(height, *, validator_count=1, generation=0, chain_id=FOUNDER.chain_id):
    """Return a fake executor with the part of its context that the milestone reads."""
    validators, parent = ChainHarness(validator_count).validators, SimpleNamespace(height=height)
    return SimpleNamespace(
        context=SimpleNamespace(
            chain_id=chain_id, generation=generation, parent=parent, validators=validators
        )
    )


async def test_a_copy_from_before_the_growth_is_stale(tmp_path):
    old_copy, grown_chain = chain_at(3), chain_at(9, validator_count=2)
    await update_milestone(tmp_path, old_copy)
    assert not predates_milestone(tmp_path, old_copy, KEY, no_promise(3))
    await update_milestone(tmp_path, grown_chain)
    await update_milestone(tmp_path, old_copy)
    assert predates_milestone(tmp_path, old_copy, KEY, no_promise(3))
    assert not predates_milestone(tmp_path, grown_chain, KEY, no_promise(3))


async def test_a_recovery_from_an_older_block_supersedes_the_milestone(tmp_path):
    await update_milestone(tmp_path, chain_at(9, validator_count=2))
    recovered_chain = chain_at(3, generation=7)
    assert not predates_milestone(tmp_path, recovered_chain, KEY, no_promise(4, 7))
    await update_milestone(tmp_path, recovered_chain)
    assert predates_milestone(tmp_path, chain_at(5), KEY, no_promise(5))


async def test_a_sole_validator_can_switch_its_key_after_a_recovery(tmp_path):
    """A key switch starts the new vote log in generation 0, whatever the chain's generation is."""
    executor = FOUNDER.executor()
    block = FOUNDER.decide(executor.context).block
    executor.commit(block, FOUNDER.certificate(block, first_view(7)), [])
    await update_milestone(tmp_path, executor)
    assert not predates_milestone(tmp_path, executor, KEY, no_promise(2))


@pytest.mark.parametrize(
    ("height", "chain_id"), [(0, FOUNDER.chain_id), (5, bytes(32))], ids=["own", "other"]
)
async def test_only_a_block_of_the_same_network_prevents_founding(tmp_path, height, chain_id):
    await update_milestone(tmp_path, chain_at(height, chain_id=chain_id))
    assert not predates_milestone(tmp_path, chain_at(0), KEY, NEW_LOG)


@pytest.mark.parametrize("content", [b"", b"{}", b"\xff", b" " * 2_000], ids=len)
async def test_a_damaged_milestone_is_replaced(tmp_path, content):
    (tmp_path / FILE).write_bytes(content)
    await update_milestone(tmp_path, chain_at(1))
    assert predates_milestone(tmp_path, chain_at(0), KEY, NEW_LOG)


async def test_a_folder_that_lost_its_genesis_and_data_does_not_found_again(tmp_path):
    config = joined_founder(tmp_path / "node")
    grow(config, 1)
    with opened(config) as resources:
        await update_milestone(config.folder, resources.executor)
    shutil.rmtree(config.data_dir)
    run("node", "join", config.folder, "--genesis", shutil.move(config.genesis_path, tmp_path))
    assert vote_log_at_start(config) == STALE_LOG
    (config.folder / FILE).unlink()
    assert vote_log_at_start(config) == STALE_LOG
