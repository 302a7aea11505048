"""Unit tests of the harness. They need neither Skein nor the peers."""
