"""Export a store to a string, and import that string."""

import io

from leaselib._operations.transfer.codec import encode_line
from leaselib._operations.transfer.exporting import ExportResult, export_lines
from leaselib._operations.transfer.importing import Importer
from leaselib._operations.transfer.reading import read_export


def export(store):
    return "".join(f"{encode_line(line)}\n" for line in export_lines(store._bind(10), ExportResult()))


def load(store, text, **options):
    with read_export(io.BufferedReader(io.BytesIO(text.encode()))) as checked:
        return Importer(store._bind(10), actor="ann", reason="").run(checked, **options)
