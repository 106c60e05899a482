"""What stands in the file of logins is answered from memory, also while another process changes the file."""

from __future__ import annotations

from pathlib import Path

from consilium.gateway.smart.store import ACCESS, Grant, Person, Store

UNTIL_MS = 1_000


def test_a_token_stands_while_a_command_changes_the_file(tmp_path: Path) -> None:
    store = Store(tmp_path, lambda: 0)
    grant = Grant(b"grant", "app", b"lee", "user/*.rs", None, UNTIL_MS, subject="lee")
    store.add_tokens(grant, {ACCESS: ("token", grant.scope, UNTIL_MS)}, None)
    store.sweep()
    known: list[bool] = []
    store._disk.set_trace_callback(lambda statement: known.append(store.token("token") is not None))

    command = Store(tmp_path, lambda: 0)
    command.put_person(Person("kim", b"kim", "Kim"))
    store.sweep()
    assert len(known) > 3
    assert all(known)

    command.put_person(Person("lee", b"lee", "Lee"))
    store.sweep()
    assert store.token("token") is None
