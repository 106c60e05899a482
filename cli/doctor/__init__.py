"""What `consilium doctor` looks at: everything outside a node that can keep it from working.

A check is one small function in one of the modules that `examination` lists. Its docstring is the sentence that holds
where nothing is wrong; it gives a `Finding` where that does not hold:

    @check(after=(configuration,))
    def syncing(node: Examined) -> Iterator[Finding]:
        \"\"\"The disk makes a vote durable within 100 ms.\"\"\"
        if (took_ms := node.machine.sync_ms(node.config.data_dir)) > SYNC_SLOW_MS:
            yield Finding("disk.slow", f"{took_ms:.0f} ms to sync 4 KiB")

The code is the catalogue's, with cause and remedy for people. A third text is the command line that mends this very
case, ready to be typed, where there is one.

What the node itself refuses at its start is told in its own words: a check may just let a `Refused` pass, and
`remedies` knows what to type. A check that makes no sense while another finds something names that one in
`check(after=…)`: one fault is told once.
"""
