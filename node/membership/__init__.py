"""Joining a network and staying in it: genesis, invitations and key rotation."""
