"""The gateway's side of the exchange between providers: it finds patients, links them and attests their treatments.

`worker` brings one account up to date whenever something about it changes. Each of its steps compares the wanted state
with the ledger and the store (`database.exchange`), so a step can be repeated after any failure (docs/adr/0247).
"""
