import asyncio
import gc

import pytest

from consilium.runtime.shared_lookups import wait_shared


async def cancelled_caller(lookup):
    caller = asyncio.create_task(wait_shared(lookup))
    await asyncio.sleep(0)
    caller.cancel()
    await asyncio.wait([caller])


async def test_the_remaining_caller_gets_the_failure():
    lookup = asyncio.get_running_loop().create_future()
    await cancelled_caller(lookup)
    lookup.set_exception(OSError("The node is down."))
    with pytest.raises(OSError, match="down"):
        await wait_shared(lookup)


async def test_a_failure_is_not_logged_after_every_caller_has_left(monkeypatch):
    loop, messages = asyncio.get_running_loop(), []
    monkeypatch.setattr(loop, "call_exception_handler", lambda context: messages.append(str(context)))
    lookup = loop.create_future()
    await cancelled_caller(lookup)
    lookup.set_exception(OSError("The node is down."))
    await asyncio.sleep(0)
    del lookup
    gc.collect()
    assert [message for message in messages if "The node is down." in message] == []
