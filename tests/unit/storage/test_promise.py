"""The promise: what was saved comes back, a cut-off save is forgotten, and any other damage is refused."""

from __future__ import annotations

import errno
import fcntl
import hashlib
import itertools
import os
import struct
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

import pytest
from hypothesis import HealthCheck, given, settings, strategies as st

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.storage import promise
from consilium.storage.promise import (
    PROPOSAL_SLOTS,
    RING_SLOTS,
    SLOT_BYTES,
    MemoryVoteLog,
    Promises,
    PromiseStore,
    SavedVotes,
)

OWNER = b"o" * 32


def name_of(number: int) -> bytes:
    return number.to_bytes(32, "big")


def proposal_of(number: int) -> bytes:
    return b"proposal %d " % number * 300


def reopened(store: PromiseStore) -> PromiseStore:
    store.close()
    return PromiseStore(store.folder, OWNER)


def read_back(folder: Path) -> SavedVotes:
    store = PromiseStore(folder, OWNER)
    try:
        return store.load()
    finally:
        store.close()


def refusal(act: Callable[[], object]) -> str:
    with pytest.raises(Refused) as refused:
        act()
    return refused.value.code


@pytest.fixture
def store(tmp_path: Path) -> PromiseStore:
    return PromiseStore(tmp_path / "promise", OWNER, create=True)


def flip(file: Path, at: int) -> None:
    raw = bytearray(file.read_bytes())
    raw[at] ^= 0x40
    file.write_bytes(raw)


def vote_record(sequence: int, votes: bytes, names: bytes = b"", magic: bytes = b"cnslvot1") -> bytes:
    record = struct.pack(">8s32sQIB", magic, OWNER, sequence, len(votes), len(names) // 32) + names + votes
    return record + hashlib.sha256(record).digest()


def proposal_file(sequence: int, proposal: bytes, length: int, owner: bytes = OWNER) -> bytes:
    head = struct.pack(">8s32sQI32s", b"cnslprp1", owner, sequence, length, name_of(sequence))
    return head + hashlib.sha256(head + proposal).digest() + proposal


def overwrite_slot(folder: Path, slot: int, *copies: bytes) -> None:
    """Overwrite the start of the slot's first copy, and of its second copy if two are given."""
    with (folder / "votes").open("r+b") as file:
        for half, copy in enumerate(copies):
            file.seek((half * RING_SLOTS + slot) * SLOT_BYTES)
            file.write(copy)


def failing_with(error_number: int) -> Callable[..., NoReturn]:
    def fail(*_: object) -> NoReturn:
        raise OSError(error_number, os.strerror(error_number))

    return fail


def test_a_new_vote_log_is_empty(store: PromiseStore) -> None:
    assert store.load() == SavedVotes(None, {})
    assert reopened(store).load() == SavedVotes(None, {})


def test_loading_the_vote_log_returns_the_last_saved_votes(store: PromiseStore) -> None:
    for number in range(3 * RING_SLOTS):
        store.save(b"votes %d" % number)
        store = reopened(store)
        assert store.load() == SavedVotes(b"votes %d" % number, {})


steps = st.lists(
    st.one_of(
        st.tuples(st.just("keep"), st.integers(0, 6), st.just(0)),
        st.tuples(st.just("save"), st.integers(0, 6), st.integers(0, 6)),
        st.tuples(st.just("reopen"), st.just(0), st.just(0)),
    ),
    max_size=30,
)


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=60, deadline=None)
@given(steps)
def test_the_vote_log_file_behaves_like_the_in_memory_log(
    tmp_path_factory: pytest.TempPathFactory, taken: list[tuple[str, int, int]]
) -> None:
    store = PromiseStore(tmp_path_factory.mktemp("p") / "promise", OWNER, create=True)
    twin = MemoryVoteLog()
    both: list[Promises] = [twin, store]
    for count, (act, first, second) in enumerate(taken):
        if act == "keep":
            for kept in both:
                kept.keep(name_of(first), proposal_of(first))
        elif act == "save":
            named = [name_of(number) for number in {first: 0, second: 0} if twin.holds(name_of(number))]
            # The file may have let go of what no votes named; a named one it must hold.
            for name in named:
                if not store.holds(name):
                    store.keep(name, proposal_of(int.from_bytes(name, "big")))
            for kept in both:
                kept.save(b"votes %d" % count, named)
        else:
            store = reopened(store)
            both[1] = store
        votes, proposals = twin.votes, store.load().proposals
        assert store.load().votes == votes
        assert all(twin.proposals[name] == raw for name, raw in proposals.items())
    store.close()


def test_saved_votes_are_loaded_with_the_proposals_that_they_name(store: PromiseStore) -> None:
    for number in range(9):
        store.keep(name_of(number), proposal_of(number))
        store.save(b"votes", [name_of(number), *([name_of(number - 1)] if number else [])])
    store = reopened(store)
    assert store.load() == SavedVotes(b"votes", {name_of(n): proposal_of(n) for n in (7, 8)})
    assert store.holds(name_of(8))
    assert not store.holds(name_of(1))
    # Two more may be kept ahead of their votes, and displace nothing that the votes name.
    for number in (20, 21, 22):
        store.keep(name_of(number), proposal_of(number))
    assert reopened(store).load().proposals == {name_of(n): proposal_of(n) for n in (7, 8)}


def test_saving_votes_fails_if_they_refer_to_an_unstored_proposal_or_to_too_many(store: PromiseStore) -> None:
    with pytest.raises(InvariantBroken):
        store.save(b"votes", [name_of(1)])
    with pytest.raises(InvariantBroken):
        MemoryVoteLog().save(b"votes", [name_of(1)])
    for number in (1, 2, 3):
        store.keep(name_of(number), b"x")
    with pytest.raises(InvariantBroken):
        store.save(b"votes", [name_of(1), name_of(2), name_of(3)])


WAYS = ["old", "new", "cut", "garbage"]


@pytest.mark.parametrize("saves", [0, 1, RING_SLOTS - 1, RING_SLOTS, 2 * RING_SLOTS + 3])
@pytest.mark.parametrize(("first", "second"), list(itertools.product(WAYS, WAYS)))
def test_a_crash_while_saving_leaves_either_the_new_or_the_previous_votes(
    tmp_path: Path, saves: int, first: str, second: str
) -> None:
    store = PromiseStore(tmp_path / "promise", OWNER, create=True)
    for number in range(saves):
        store.save(b"votes %d" % number)
    file = store.folder / "votes"
    before = file.read_bytes()
    store.save(b"the last votes")
    after = file.read_bytes()
    store.close()
    at = (saves + 1) % RING_SLOTS * SLOT_BYTES
    crashed = bytearray(after)
    for way, offset in ((first, at), (second, at + RING_SLOTS * SLOT_BYTES)):
        piece = {
            "old": before[offset : offset + 200],
            "new": after[offset : offset + 200],
            "cut": after[offset : offset + 30] + before[offset + 30 : offset + 200],
            "garbage": b"\xa5" * 200,
        }[way]
        crashed[offset : offset + 200] = piece
    file.write_bytes(crashed)
    store = PromiseStore(store.folder, OWNER)
    last = b"votes %d" % (saves - 1) if saves else None
    assert store.load().votes == (b"the last votes" if "new" in (first, second) else last)
    store.save(b"and on")
    assert reopened(store).load().votes == b"and on"


def test_a_flipped_bit_in_the_last_save_loses_no_votes(store: PromiseStore) -> None:
    for number in range(RING_SLOTS + 2):
        store.save(b"votes %d" % number)
    store.close()
    file = store.folder / "votes"
    whole = file.read_bytes()
    at = whole.index(b"votes %d" % (RING_SLOTS + 1))
    for offset in range(at - 60, at + 40):
        flip(file, offset)
        store = PromiseStore(store.folder, OWNER)
        assert store.load().votes == b"votes %d" % (RING_SLOTS + 1)
        store.close()
        file.write_bytes(whole)


@pytest.mark.parametrize("age", range(RING_SLOTS - 1))
def test_damage_to_both_copies_of_a_vote_log_entry_is_corruption_unless_it_is_the_newest(
    store: PromiseStore, age: int
) -> None:
    saves = 2 * RING_SLOTS + 3
    for number in range(1, saves + 1):
        store.save(b"votes %d" % number)
    store.close()
    file = store.folder / "votes"
    at = (saves - age) % RING_SLOTS * SLOT_BYTES
    for offset in (at, at + RING_SLOTS * SLOT_BYTES):
        flip(file, offset + 50)
    if age == 0:  # looks exactly like a save that was cut off: the restart rule of consensus covers it
        assert read_back(store.folder).votes == b"votes %d" % (saves - 1)
    else:
        assert refusal(lambda: PromiseStore(store.folder, OWNER)) == "promise.corrupt"


@pytest.mark.parametrize("saved", [1, 2])
def test_a_zeroed_vote_log_entry_is_reported_as_corruption(store: PromiseStore, saved: int) -> None:
    for number in range(1, 4):
        store.save(b"votes %d" % number)
    store.close()
    raw = bytearray((store.folder / "votes").read_bytes())
    for at in (saved * SLOT_BYTES, (RING_SLOTS + saved) * SLOT_BYTES):
        raw[at : at + SLOT_BYTES] = bytes(SLOT_BYTES)
    (store.folder / "votes").write_bytes(raw)
    assert refusal(lambda: PromiseStore(store.folder, OWNER)) == "promise.corrupt"


def test_unexpected_bytes_in_an_unused_slot_are_reported_as_corruption(store: PromiseStore) -> None:
    store.save(b"votes")
    store.close()
    flip(store.folder / "votes", 5 * SLOT_BYTES + 9)
    assert refusal(lambda: PromiseStore(store.folder, OWNER)) == "promise.corrupt"


def test_a_damaged_proposal_is_corruption_only_if_the_votes_name_it(store: PromiseStore) -> None:
    store.keep(name_of(1), proposal_of(1))
    store.keep(name_of(2), proposal_of(2))
    store.save(b"votes", [name_of(1)])
    store.close()
    files = {
        number: next(f for f in store.folder.iterdir() if proposal_of(number) in f.read_bytes())
        for number in (1, 2)
    }
    whole = files[1].read_bytes()
    flip(files[2], 200)  # kept ahead, not named: no matter
    assert read_back(store.folder) == SavedVotes(b"votes", {name_of(1): proposal_of(1)})
    for at in (0, 10, 45, 60, 100, len(whole) - 1):
        flip(files[1], at)
        assert refusal(lambda: read_back(store.folder)) == "promise.corrupt"
        files[1].write_bytes(whole)
    files[1].write_bytes(whole[:-1])
    assert refusal(lambda: read_back(store.folder)) == "promise.corrupt"


def test_files_of_another_format_are_not_read(store: PromiseStore) -> None:
    """Whole, checksum and all, but written by a program that means something else by its fields."""
    store.keep(name_of(1), proposal_of(1))
    store.save(b"votes")
    store.close()
    file = store.folder / "proposal-0"
    head, rest = file.read_bytes()[:84], file.read_bytes()[84 + 32 :]
    assert rest == proposal_of(1)
    other = head[:7] + b"9" + head[8:]
    file.write_bytes(other + hashlib.sha256(other + rest).digest() + rest)
    opened = PromiseStore(store.folder, OWNER)
    assert not opened.holds(name_of(1))
    opened.close()
    raw = bytearray((store.folder / "votes").read_bytes())
    record = bytes(raw[SLOT_BYTES : SLOT_BYTES + 53 + len(b"votes")])
    other = record[:7] + b"9" + record[8:]
    for at in (SLOT_BYTES, (RING_SLOTS + 1) * SLOT_BYTES):
        assert raw[at : at + len(record) + 32] == record + hashlib.sha256(record).digest()
        raw[at : at + len(record) + 32] = other + hashlib.sha256(other).digest()
    (store.folder / "votes").write_bytes(raw)
    # A newer program's word is called that: whoever took it for nothing, or for damage, would break it.
    assert refusal(lambda: read_back(store.folder)) == "store.newer_format"


def test_a_truncated_proposal_is_written_again(store: PromiseStore) -> None:
    store.save(b"votes")
    store.keep(name_of(1), proposal_of(1))
    file = next(f for f in store.folder.iterdir() if proposal_of(1) in f.read_bytes())
    file.write_bytes(file.read_bytes()[:-100])
    store = reopened(store)
    assert not store.holds(name_of(1))
    store.keep(name_of(1), proposal_of(1))
    store.save(b"more", [name_of(1)])
    assert reopened(store).load() == SavedVotes(b"more", {name_of(1): proposal_of(1)})


def test_the_oldest_proposal_is_evicted_first_after_a_restart(store: PromiseStore) -> None:
    for number in range(PROPOSAL_SLOTS):
        store.keep(name_of(number), proposal_of(number))
    store = reopened(store)
    for number in range(PROPOSAL_SLOTS, PROPOSAL_SLOTS + 2):
        store.keep(name_of(number), proposal_of(number))
    held = [number for number in range(PROPOSAL_SLOTS + 2) if store.holds(name_of(number))]
    assert held == list(range(2, PROPOSAL_SLOTS + 2))


def test_the_folder_itself_is_locked_while_a_store_is_open(store: PromiseStore) -> None:
    descriptor = os.open(store.folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with pytest.raises(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        store.close()
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    finally:
        os.close(descriptor)


def test_opening_a_locked_missing_or_damaged_log_gives_a_specific_error(
    store: PromiseStore, tmp_path: Path
) -> None:
    assert refusal(lambda: PromiseStore(store.folder, OWNER)) == "store.locked"
    assert refusal(lambda: PromiseStore(store.folder, OWNER, create=True)) == "store.exists"
    assert refusal(lambda: PromiseStore(tmp_path / "none", OWNER)) == "promise.missing"
    store.save(b"votes")
    store.close()
    assert refusal(lambda: PromiseStore(store.folder, b"p" * 32)) == "promise.wrong_key"
    file = store.folder / "votes"
    os.truncate(file, 1000)
    assert refusal(lambda: PromiseStore(store.folder, OWNER)) == "promise.corrupt"
    (store.folder / "proposal-2").unlink()
    assert refusal(lambda: PromiseStore(store.folder, OWNER)) == "promise.corrupt"


def test_oversized_votes_and_proposals_are_rejected(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.keep(name_of(1), b"x")
    store.keep(name_of(2), b"x")
    longest = os.urandom(promise.VOTES_BYTES_MAX)
    store.save(longest, [name_of(1), name_of(2)])
    assert reopened(store).load().votes == longest
    assert refusal(lambda: store.save(longest + b"x")) == "promise.oversized"
    monkeypatch.setattr(promise, "PROPOSAL_BYTES_MAX", 10)
    assert refusal(lambda: store.keep(name_of(3), bytes(11))) == "promise.oversized"


def test_a_failed_sync_is_fatal_and_never_retried(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.save(b"before")
    asked: list[int] = []

    def failing(descriptor: int) -> None:
        asked.append(descriptor)
        raise OSError(5, "Input/output error")

    monkeypatch.setattr("os.fdatasync", failing)
    for _ in range(2):
        with pytest.raises(InvariantBroken):
            store.save(b"votes")
    with pytest.raises(InvariantBroken):
        store.keep(name_of(1), b"x")
    assert len(asked) == 1


@pytest.mark.parametrize("ring_slots", [RING_SLOTS, 1], ids=["as released", "smaller than the write buffer"])
def test_a_new_folder_is_durable_before_any_vote_is_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ring_slots: int
) -> None:
    """What is synced when it is synced: each file at its full size, then the folder and the one above it."""
    synced: list[tuple[str, int]] = []
    fsync = os.fsync

    def watching(descriptor: int) -> None:
        path = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
        synced.append((path.name, path.stat().st_size if path.is_file() else -1))
        fsync(descriptor)

    if not Path("/proc/self/fd").is_dir():
        pytest.skip("this system does not name the files that are open")
    monkeypatch.setattr("os.fsync", watching)
    monkeypatch.setattr(promise, "RING_SLOTS", ring_slots)
    store = PromiseStore(tmp_path / "promise", OWNER, create=True)
    store.close()
    files = [("votes", 2 * ring_slots * SLOT_BYTES), *((f"proposal-{slot}", 0) for slot in range(4))]
    assert synced[:7] == [*files, ("promise", -1), (tmp_path.name, -1)]


def test_files_left_by_a_killed_process_are_synced_before_they_are_read(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else it would be said again, and a power cut could take it back afterwards."""
    store.save(b"votes")
    store.close()
    done: list[str] = []
    fsync, pread = os.fsync, os.pread

    def syncing(descriptor: int) -> None:
        done.append("sync")
        fsync(descriptor)

    def reading(descriptor: int, size: int, offset: int) -> bytes:
        done.append("read")
        return pread(descriptor, size, offset)

    monkeypatch.setattr("os.fsync", syncing)
    monkeypatch.setattr("os.pread", reading)
    assert read_back(store.folder).votes == b"votes"
    assert done[:6] == ["sync"] * 6
    assert "sync" not in done[6:]

    def failing(descriptor: int) -> None:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr("os.fsync", failing)
    assert refusal(lambda: PromiseStore(store.folder, OWNER)) == "store.io_error"


def test_create_makes_a_private_folder_with_parents_or_uses_an_empty_one(
    tmp_path: Path,
) -> None:
    deep = tmp_path / "a" / "b" / "promise"
    PromiseStore(deep, OWNER, create=True).close()
    assert deep.stat().st_mode & 0o777 == 0o700
    empty = tmp_path / "empty"
    empty.mkdir()
    PromiseStore(empty, OWNER, create=True).close()
    assert read_back(empty) == SavedVotes(None, {})


def test_only_the_names_of_proposals_are_held_in_memory(store: PromiseStore) -> None:
    """Four of them may have 80 MiB each: memory holds their names."""
    for number in range(4):
        store.keep(name_of(number), proposal_of(number))
    for opened in (store, reopened(store)):
        assert [kept[1:] if kept else None for kept in opened._proposals] == [
            (name_of(number), b"") for number in range(4)
        ]


@pytest.mark.parametrize("length", [31, 33])
def test_the_owner_id_and_proposal_hashes_must_have_32_bytes(store: PromiseStore, length: int) -> None:
    with pytest.raises(ValueError, match="32 bytes"):
        PromiseStore(store.folder.with_name("other"), bytes(length), create=True)
    assert refusal(lambda: store.keep(bytes(length), b"x")) == "promise.oversized"


def test_proposal_files_are_numbered_consecutively_from_one(store: PromiseStore) -> None:
    store.keep(name_of(1), b"first")
    store.keep(name_of(2), b"second")
    assert (store.folder / "proposal-0").read_bytes() == proposal_file(1, b"first", 5)
    assert (store.folder / "proposal-1").read_bytes() == proposal_file(2, b"second", 6)


def test_the_longest_votes_with_two_references_fill_their_slot_exactly(store: PromiseStore) -> None:
    store.keep(name_of(1), b"x")
    store.keep(name_of(2), b"x")
    longest = b"v" * promise.VOTES_BYTES_MAX
    store.save(longest, [name_of(1), name_of(2)])
    slot_bytes = (store.folder / "votes").read_bytes()[SLOT_BYTES : 2 * SLOT_BYTES]
    assert slot_bytes == vote_record(1, longest, name_of(1) + name_of(2))


def test_a_proposal_of_the_maximum_size_is_stored_and_loaded(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(promise, "PROPOSAL_BYTES_MAX", 10)
    store.keep(name_of(1), bytes(10))
    store.save(b"votes", [name_of(1)])
    assert reopened(store).load().proposals == {name_of(1): bytes(10)}


@pytest.mark.parametrize(
    ("content", "is_held"),
    [
        pytest.param(proposal_file(1, bytes(10), 10), True, id="valid"),
        pytest.param(proposal_file(1, bytes(10), 10, owner=b"p" * 32), False, id="another owner"),
        pytest.param(proposal_file(1, bytes(11), 11), False, id="oversized"),
        pytest.param(proposal_file(1, bytes(9), 10), False, id="shorter than its stated length"),
        pytest.param(proposal_file(1, bytes(10), 10)[:60], False, id="truncated in its header"),
    ],
)
def test_an_invalid_proposal_file_is_ignored(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch, content: bytes, is_held: bool
) -> None:
    monkeypatch.setattr(promise, "PROPOSAL_BYTES_MAX", 10)
    (store.folder / "proposal-0").write_bytes(content)
    assert reopened(store).holds(name_of(1)) == is_held


@pytest.mark.parametrize(
    ("record", "expected_votes"),
    [
        pytest.param(vote_record(2, b"second"), b"second", id="valid"),
        pytest.param(vote_record(2, b"second", magic=b"cnslprp1"), b"first", id="another magic"),
        pytest.param(vote_record(2, b"second", name_of(1) * 3), b"first", id="three references"),
        pytest.param(vote_record(2, bytes(promise.VOTES_BYTES_MAX + 1)), b"first", id="oversized"),
        pytest.param(vote_record(3, b"third"), b"first", id="in the wrong slot"),
    ],
)
def test_an_invalid_vote_record_is_ignored_even_if_its_checksum_matches(
    store: PromiseStore, record: bytes, expected_votes: bytes
) -> None:
    store.save(b"first")
    overwrite_slot(store.folder, 2, record, record)
    assert reopened(store).load().votes == expected_votes


def test_a_slot_that_reverted_to_an_older_record_is_reported_as_corruption(store: PromiseStore) -> None:
    """The disk acknowledged the second write to slot 1, and then lost it."""
    for _ in range(RING_SLOTS + 2):
        store.save(b"votes")
    overwrite_slot(store.folder, 1, vote_record(1, b"votes"), vote_record(1, b"votes"))
    assert refusal(lambda: reopened(store)) == "promise.corrupt"


@pytest.mark.parametrize(("magics", "version"), [([b"cnslvot2"], 2), ([b"cnslvot3", b"cnslvot2"], 3)])
def test_a_log_in_a_newer_format_is_rejected_with_its_highest_version(
    store: PromiseStore, magics: list[bytes], version: int
) -> None:
    overwrite_slot(store.folder, 1, *magics)
    with pytest.raises(Refused, match=f"have format {version}") as refused:
        reopened(store)
    assert refused.value.code == "store.newer_format"


def test_a_flipped_bit_in_the_version_is_not_mistaken_for_a_newer_format(store: PromiseStore) -> None:
    store.save(b"votes")
    overwrite_slot(store.folder, 1, b"cnslvot3")
    assert reopened(store).load().votes == b"votes"


@pytest.mark.parametrize("garbage", [b"99999999", b"cnslvo?9", b"cnslvot?"])
def test_a_torn_first_save_is_not_mistaken_for_a_newer_format(store: PromiseStore, garbage: bytes) -> None:
    overwrite_slot(store.folder, 1, garbage, garbage)
    assert reopened(store).load() == SavedVotes(None, {})


def test_an_overlong_vote_file_is_rejected_at_its_first_extra_byte(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = store.folder / "votes"
    valid_size = file.stat().st_size
    os.truncate(file, 2 * valid_size)
    read_sizes: list[int] = []
    pread = os.pread

    def reading(descriptor: int, size: int, offset: int) -> bytes:
        read_sizes.append(size)
        return pread(descriptor, size, offset)

    monkeypatch.setattr("os.pread", reading)
    assert refusal(lambda: reopened(store)) == "promise.corrupt"
    assert max(read_sizes) == valid_size + 1


def test_a_short_write_is_continued_where_it_ended(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    pwrite = os.pwrite
    monkeypatch.setattr("os.pwrite", lambda descriptor, piece, offset: pwrite(descriptor, piece[:50], offset))
    store.keep(name_of(1), proposal_of(1))
    store.save(b"votes", [name_of(1)])
    assert reopened(store).load() == SavedVotes(b"votes", {name_of(1): proposal_of(1)})


def test_after_a_failed_write_neither_the_evicted_nor_the_new_proposal_is_held(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(PROPOSAL_SLOTS):
        store.keep(name_of(number), proposal_of(number))
    monkeypatch.setattr("os.fdatasync", failing_with(errno.EIO))
    with pytest.raises(InvariantBroken):
        store.keep(name_of(9), proposal_of(9))
    assert not store.holds(name_of(0))
    assert not store.holds(name_of(9))


@pytest.mark.parametrize("system_call", ["os.open", "os.pread"])
@pytest.mark.parametrize(
    ("error_number", "code"), [(errno.EIO, "store.io_error"), (errno.EISDIR, "promise.corrupt")]
)
def test_a_failure_to_open_or_read_is_reported_as_corruption_unless_it_is_a_disk_error(
    store: PromiseStore, monkeypatch: pytest.MonkeyPatch, system_call: str, error_number: int, code: str
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(system_call, failing_with(error_number))
        assert refusal(lambda: reopened(store)) == code


def test_every_descriptor_is_closed_exactly_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """This covers creating a log, failing to open it because it is locked, and closing it twice."""
    opened: list[int] = []
    closed: list[int] = []
    os_open, os_close = os.open, os.close

    def opening(path: Path, flags: int) -> int:
        opened.append(os_open(path, flags))
        return opened[-1]

    def closing(descriptor: int) -> None:
        closed.append(descriptor)
        os_close(descriptor)

    with monkeypatch.context() as patch:
        patch.setattr("os.open", opening)
        patch.setattr("os.close", closing)
        store = PromiseStore(tmp_path / "promise", OWNER, create=True)
        assert refusal(lambda: PromiseStore(store.folder, OWNER)) == "store.locked"
        store.close()
        store.close()
    assert opened
    assert sorted(closed) == sorted(opened)
