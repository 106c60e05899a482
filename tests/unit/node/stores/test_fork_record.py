"""A node that has stopped on a fork starts again only after its operator has chosen a chain."""

from unittest.mock import Mock

import pytest

from consilium.consensus.promise import STALE_LOG, no_promise
from consilium.ledger.errors import Refused
from consilium.node.consensus.forks import Forked
from consilium.node.stores import fork_record
from consilium.node.stores.disk import CHAIN_FOLDER, CONTRADICTED_FILE, open_chain
from consilium.storage.events import EVENT_INDEX_LAST, Place
from tests.unit.cli.node.database_fixtures import run
from tests.unit.node.stores.start_fixtures import grow, joined_founder, opened, vote_log_at_start


@pytest.fixture
def config(tmp_path):
    """Provide a node with three blocks."""
    config = joined_founder(tmp_path / "node")
    grow(config, 3)
    return config


def stop_on_fork(config):
    with open_chain(config) as chain:
        fork_record.note_fork(config, chain, Forked("birch has another block 2", common_height=1))


def require_stopped(config):
    with pytest.raises(Forked, match="birch has another block 2"):
        vote_log_at_start(config)


def require_keep_chain_refused(config, *options):
    answer = run("node", "resync", config.folder, "--keep-chain", *options, status=2)
    assert answer["error"]["code"] == "cli.bad_value"


def test_a_forked_node_stays_stopped(config):
    stop_on_fork(config)
    require_stopped(config)
    marker_path = config.data_dir / CHAIN_FOLDER / CONTRADICTED_FILE
    marker_path.unlink()
    require_stopped(config)
    assert marker_path.exists()


@pytest.mark.parametrize("options", [(), ("--even-if-sound",), ("--snapshot",)])
def test_giving_up_the_chain_makes_the_log_stale(config, options):
    stop_on_fork(config)
    run("node", "resync", config.folder, *options)
    with opened(config) as resources:
        assert (resources.executor.store.tip.height, resources.promise) == (0, STALE_LOG)
    assert fork_record.open_fork(config) is None


def test_the_indexes_are_rewound_until_that_has_succeeded_once(config):
    stop_on_fork(config)
    run("node", "resync", config.folder)
    rewind = Mock()
    with open_chain(config) as chain:
        with pytest.raises(OSError, match="full"):
            fork_record.require_settled_fork(config, chain, Mock(), Mock(side_effect=OSError("full")), 10)
        for now_ms in (20, 30):
            assert fork_record.require_settled_fork(config, chain, Mock(), rewind, now_ms) == 20
    rewind.assert_called_once_with(Place(1, EVENT_INDEX_LAST))


def test_keeping_the_chain_settles_only_that_fork(config):
    stop_on_fork(config)
    for _ in range(2):
        run("node", "resync", config.folder, "--keep-chain")
    with opened(config) as resources:
        assert (resources.executor.store.tip.height, resources.promise) == (3, no_promise(3))
        assert resources.fork_settled_ms > 0
    stop_on_fork(config)
    require_stopped(config)


def test_keep_chain_needs_a_fork_and_no_other_option(config):
    require_keep_chain_refused(config)
    stop_on_fork(config)
    for option in ("--snapshot", "--even-if-sound"):
        require_keep_chain_refused(config, option)
    require_stopped(config)


@pytest.mark.parametrize("was_kept_before", [False, True])
def test_a_chain_that_was_set_aside_cannot_be_kept(config, was_kept_before):
    stop_on_fork(config)
    if was_kept_before:
        run("node", "resync", config.folder, "--keep-chain")
    run("node", "resync", config.folder, "--even-if-sound")
    require_keep_chain_refused(config)


def test_a_damaged_record_prevents_the_start(config):
    (config.data_dir / fork_record.FILE).write_text("{")
    with pytest.raises(Refused, match=r"store\.corrupt.*fork\.json"):
        vote_log_at_start(config)


def test_lost_changes_start_after_the_last_common_block(config):
    stop_on_fork(config)
    assert run("network", "lost-changes", config.folder)["blocks"] == 2


def test_lost_changes_of_a_node_that_only_raised_an_alarm_start_at_the_given_height(config):
    command = ("network", "lost-changes", config.folder, "--from-height")
    assert run(*command, 2)["blocks"] == 2
    assert run(*command, 4, status=2)["error"]["code"] == "cli.bad_value"
