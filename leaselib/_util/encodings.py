"""Recognize the encoding of a text file."""

from __future__ import annotations

import codecs


def detect_encoding(start: bytes) -> str:
    """Recognize what PowerShell and Notepad write: UTF-16, also without a byte order mark, and UTF-32 with one."""
    if start.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):
        return "utf-32"
    if start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    if len(start) >= 2 and start[:2].count(0) == 1:
        return "utf-16-be" if start[0] == 0 else "utf-16-le"
    return "utf-8"
