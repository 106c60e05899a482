"""Rewards for healthy activities, spent at places that the fund approves."""
