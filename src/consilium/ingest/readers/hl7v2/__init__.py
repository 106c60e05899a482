"""The reader for HL7 v2 messages.

`framing` splits a file into messages, and `messages` parses one with the `syntax` package. `builder` converts it with
the mappings in `resources`, and `leftovers` lists every value that they did not use. Each original message is stored
with its converted resources.
"""
