"""A sole founder's folder, whose stores the tests open as a start does, without running the node."""

import asyncio
from contextlib import ExitStack, contextmanager, suppress

from consilium.client.wallet.file import LOCAL_COST
from consilium.config.layout import PASSPHRASE_FILE, node_config
from consilium.consensus.context import make_block
from consilium.consensus.generations import first_view
from consilium.consensus.promise import no_promise
from consilium.ledger.block import CommitCertificate, Seal, sign_seal
from consilium.node.app.startup import open_parts
from consilium.node.consensus.decided_blocks import no_known_batch
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.invitations.joining_node import install_genesis
from consilium.node.stores.disk import open_stores
from consilium.node.stores.milestone import milestone_job
from consilium.node.stores.promises import VoteLogWriter
from consilium.runtime.files import create_secret
from consilium.runtime.jobs import JobRunner
from consilium.testkit.memory.chain import BLOCK_MS, START_MS

PASSPHRASE = "a passphrase for tests"


def prepare_founder(folder):
    """Create a folder that has not joined yet, and return a genesis that names it as the only validator."""
    endpoints = ceremony.NodeEndpoints("127.0.0.1:7100", ("127.0.0.1", 7100), ("127.0.0.1", 0))
    card = ceremony.make_folder(
        folder, "alder", endpoints, PASSPHRASE, passphrase_file=PASSPHRASE_FILE, cost=LOCAL_COST
    )
    create_secret(folder / PASSPHRASE_FILE, PASSPHRASE)
    return ceremony.build_genesis("forest", [card], START_MS)


def joined_founder(folder):
    """Create a founder's stores as `apply` and invitations do, and return its configuration."""
    genesis = prepare_founder(folder)
    install_genesis(node_config(folder), genesis, [])
    return node_config(folder)


@contextmanager
def opened(config):
    with ExitStack() as stack:
        yield open_parts(config, open_stores, stack)


def vote_log_at_start(config):
    with opened(config) as resources:
        return resources.promise


def grow(config, block_count, generation=0):
    """Commit empty blocks, and move the vote log to the last one."""
    with opened(config) as resources:
        executor, view = resources.executor, first_view(generation)
        for _ in range(block_count):
            context = executor.context
            block = make_block(context, [], context.parent.time_ms + BLOCK_MS, context.primary(0))
            seal = Seal(0, sign_seal(resources.key, context.chain_id, block.height, view, block.hash))
            executor.commit(block, CommitCertificate(block.height, view, block.hash, [seal]), [])
        VoteLogWriter(resources.stores.promises).keep(no_promise(block.height, generation), no_known_batch)


async def update_milestone(folder, executor):
    with suppress(TimeoutError):
        await asyncio.wait_for(JobRunner([milestone_job(folder, executor)]).run(), 2.5)
