"""Recomputes a trial's randomisation with nothing but Python's own hashes: `python recompute.py randomisation.json`.

It shares no line with the program that drew the arms, and is slow on purpose: one rule after the other, as `how` in the
file says. It prints each participant's arm, and fails where seeds, commitments, lists or root do not fit.
"""

import hashlib
import json
import sys


def sha(data):
    return hashlib.sha256(data).digest()


def arms_of_stratum(secret, stratum, blocks, shares, places):
    found, b = "", 0
    while len(found) < places:
        choice = int.from_bytes(sha(secret + f"|{stratum}|{b}|length".encode()), "big")
        length = blocks[choice % len(blocks)]
        ranked = sorted((sha(secret + f"|{stratum}|{b}|{j}".encode()), j) for j in range(length))
        deck = "".join(chr(65 + arm) * (share * length // sum(shares)) for arm, share in enumerate(shares))
        given = {j: deck[rank] for rank, (_, j) in enumerate(ranked)}
        found += "".join(given[j] for j in range(length))
        b += 1
    return found[:places]


def root_of(leaves):
    """RFC 6962, section 2.1, as it stands there."""
    if len(leaves) == 1:
        return sha(b"\x00" + leaves[0])
    k = 1
    while k * 2 < len(leaves):
        k *= 2
    return sha(b"\x01" + root_of(leaves[:k]) + root_of(leaves[k:]))


def main(path):
    with open(path, encoding="utf-8") as file:
        said = json.load(file)
    seeds = [bytes.fromhex(one) for one in said["revealed_seeds"]]
    if [sha(one).hex() for one in seeds] != said["commitments"]:
        sys.exit("a seed is not the one that was committed")
    secret = sha(seeds[0] + b"|" + seeds[1])
    lists = {
        stratum: arms_of_stratum(secret, stratum, said["blocks"], said["shares"], said["places"])
        for stratum in said["lists"]
    }
    leaves = []
    for stratum, arms in lists.items():
        if not arms.startswith(said["lists"][stratum]):
            sys.exit(f"the list of stratum {stratum} is another one")
        for place, arm in enumerate(arms):
            salt = sha(secret + f"|{stratum}|{place}|salt".encode())
            leaves.append(salt + f"|{stratum}|{place}|{ord(arm) - 65}".encode())
    if root_of(leaves).hex() != said["root"]:
        sys.exit("the list is not the one that was committed to")
    for who, (stratum, place) in said["participants"].items():
        print(who, lists[str(stratum)][place])


if __name__ == "__main__":
    main(sys.argv[1])
