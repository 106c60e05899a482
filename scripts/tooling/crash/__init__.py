"""The crash suite that `scripts/crash` runs: killed nodes, damaged disks, and the invariants that must survive them."""
