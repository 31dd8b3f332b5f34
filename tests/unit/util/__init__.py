"""Unit tests of the util package."""
