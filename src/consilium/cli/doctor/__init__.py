"""The checks of `consilium doctor`, which cover the files, machine and network that a node depends on.

A check is a small function in one of the modules that `examination` lists. Its docstring states what is true if the
check passes, and it yields a `Finding` for each problem:

    @check(after=(configuration,))
    def syncing(node: Examined) -> Iterator[Finding]:
        \"\"\"The disk syncs a vote within 100 ms.\"\"\"
        if (took_ms := node.machine.sync_ms(node.config.data_dir)) > SYNC_SLOW_MS:
            yield Finding("disk.slow", f"{took_ms:.0f} ms to sync 4 KiB")

The error code refers to the catalogue, which has the cause and remedy. An optional third argument is a command that
fixes this particular case.

A check may let a `Refused` from the node's own start-up code propagate; `remedies` then suggests a command. List the
checks that must pass first in `check(after=…)`, so that each fault is reported once.
"""
