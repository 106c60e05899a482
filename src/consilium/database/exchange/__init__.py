"""The store of the exchange between providers: registrations, matches, choices and the work that remains.

The node answers other providers from it, and the gateway does the work. Values about a patient are encrypted under her
key. The functions of this package block, and raise Refused `database.*`.
"""
