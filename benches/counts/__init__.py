"""Counts the work that a node does for one message, and compares it with ceilings. README.md describes the method."""
