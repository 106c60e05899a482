"""The actions, faults and invariants that every network has. The simulator loads each module in this folder."""
