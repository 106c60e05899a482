"""The chain's items contain every row exactly once, and a second backup does not read old blocks again."""

import pytest

from consilium.node.backup.stores import save_chain
from consilium.storage import schema
from consilium.storage.kv import MemoryKV


class Writer:
    """A pack writer that keeps its items in memory."""

    def __init__(self):
        self.stored, self.used, self.added = {}, [], []

    def begin(self, section):
        self.used, self.added = [], []

    def keep(self, name, version):
        self.used.append((name, version))
        return self.used[-1] in self.stored

    def add(self, rows):
        self.stored[self.used[-1]] = rows
        self.added += rows

    def rows(self):
        return sorted(row for item in self.used for row in self.stored[item])


def append_block(chain, height):
    keys = [schema.at_height(kind, height) for kind in (schema.BLOCK, schema.LEAVES, schema.CERTIFICATE)]
    keys += [
        schema.batch_key(height, 0),
        schema.batch_key(height, 1),
        schema.event_key(height, 0),
        schema.TIP,
    ]
    chain.write([(key, b"block %d" % height) for key in keys], sync=False)


@pytest.mark.parametrize("base", [0, 2, 5])
def test_backup_items_track_a_chain_as_it_grows_and_is_pruned(base):
    chain, writer = MemoryKV(), Writer()
    chain.write([(schema.BASE, base.to_bytes(8, "big"))], sync=False)
    for height in range(12):
        append_block(chain, height)
        if height == 9:
            pruned = [(schema.batch_key(old, 0), None) for old in range(1, 7)]
            chain.write([*pruned, (schema.LOWEST, (7).to_bytes(8, "big"))], sync=False)
        save_chain(writer, chain, height)
        assert writer.rows() == list(chain.iterate(b""))
    assert {value for _, value in writer.added} == {b"block 10", b"block 11"}
